"""Limits the rate at which the leader sends changes of shared objects, such as Services, to all agents.

Changes collect in a `SharedTable`. A *round* first seals them into a chunk. It then wakes the outbox of each
agent, which fetches the chunks that its agent lacks.

In a small cluster a round finishes at once. In a large cluster it takes AGENT_SECONDS for each agent, and all
changes that arrive meanwhile share the next round. So the leader sends a bounded number of messages a second.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.control.agents.delivery.shared_chunks import SharedEntry
from orchestra.control.agents.delivery.shared_table import SharedTable
from orchestra.informers import Informers
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, SERVICE
from orchestra.store.kv.contract import Store

# How many outboxes a round wakes together. With no more agents than this, rounds are not rate-limited.
AT_ONCE: Final = 32
# How long a rate-limited round takes for each agent.
AGENT_SECONDS: Final = 0.001
# While many pods are being created, a round takes this many times as long, unless a change is urgent.
BURST_FACTOR: Final = 4
# How many outboxes of a large cluster are woken in one event loop iteration. The limit covers all calls of
# `wake`: those of a round, and those for an update that concerns only one agent.
_WAKES_MAX: Final = 64
# A change waits for the current round to end, and is sent in the next. A third round is a safety margin.
_ROUNDS_TO_ARRIVE: Final = 3
# While no agent is connected, the table is sealed after this many changes. The table forgets old deletions
# only when it is sealed, so they would otherwise pile up without limit.
_UNSEALED_MAX: Final = 256


class Rounds:
    """Records changes in `table`, seals them, and wakes the outboxes. Its task runs only while it has work.

    A terminating pod keeps running until all agents have stopped routing connections to it. So its removal
    from the ready endpoints is urgent. `drain_version` returns a number that rises with each such removal.
    """

    def __init__(
        self,
        store: Store,
        informers: Informers,
        drain_version: Callable[[], int],
        on_failure: Callable[[], None],
    ) -> None:
        self._on_failure = on_failure
        self.table = SharedTable()
        self._store = store
        self._drain_version = drain_version
        self._nodes = informers.of(NODE)
        # The informers whose revisions determine up to which store revision the table is complete.
        self._informers = self._nodes, informers.of(SERVICE), informers.of(ENDPOINT_SLICE)
        # The wake-up events of all outboxes, as an ordered set.
        self._outbox_events: dict[asyncio.Event, None] = {}
        # The events that wait to be set in a later event loop iteration, as an ordered set.
        self._waking: OrderedDict[asyncio.Event, None] = OrderedDict()
        self._task: asyncio.Task[None] | None = None
        # Whether a rate-limited round is in progress. Nothing is sealed meanwhile.
        self._is_pacing = False
        # Returns whether controllers are creating many pods at once. The control plane sets it.
        self.is_burst: Callable[[], bool] = lambda: False
        # The table's position in the last completed round.
        self._last_round_position = self.table.position
        # The number of the newest position that a caller of expedite() waits for.
        self._awaited_number = 0

    @property
    def is_large(self) -> bool:
        """Whether there are too many agents to serve them all in one event loop iteration."""
        return len(self._outbox_events) > AT_ONCE

    @property
    def next_revision(self) -> int:
        """A revision that is newer than every bookmark so far."""
        return self._store.revision + 1

    def delay_ms(self) -> int:
        """Returns the longest delay that the rate limit adds before a change reaches the last agent.

        It is 0 in a small cluster, which has no rate limit. Code that waits until all agents have a change
        extends its timeout by this delay.
        """
        # Use the number of Nodes if it is larger: after a change of leader, most agents have yet to connect.
        agents = max(len(self._nodes), len(self._outbox_events))
        return round(max(0, agents - AT_ONCE) * AGENT_SECONDS * _ROUNDS_TO_ARRIVE * 1000)

    def put(self, key: Hashable, update: bytes, revision: int, precedes: str | None = None) -> bool:
        """Records an object's new state, and returns whether it is a change.

        `update` is the encoded message for the agents, and `revision` the store revision of the change.
        `precedes` is a namespace, or "" for all. No pod of that namespace is sent to an agent ahead of this
        change. For example, a new pod's node must already know the Services of the pod's namespace.
        """
        return self._change(key, SharedEntry(update, revision), precedes)

    def remove(self, key: Hashable, update: bytes, precedes: str | None = None) -> bool:
        """Records an object's removal, which `update` tells agents. Returns whether it was in the table."""
        return self._change(key, SharedEntry(update, self._store.revision, is_removal=True), precedes)

    def resend(self, keys: Iterable[Hashable]) -> None:
        """Makes these objects count as changed for the agents that connect with a bookmark."""
        self.table.set_revisions(keys, self.next_revision)

    def _change(self, key: Hashable, entry: SharedEntry, precedes: str | None) -> bool:
        if not self.table.put(key, entry, precedes):
            return False
        if not self._outbox_events:
            if self.table.unsealed_count >= _UNSEALED_MAX:
                # Pass 0 so that the table's revision does not advance: one store revision can change several
                # objects, and the informer that is calling may not have delivered all of them yet.
                self.table.seal(revision=0, drain_version=self._drain_version())
        elif self._task is None:
            self._task = spawn(self._run(), "rounds", on_failure=self._on_failure)
        return True

    def record_subscription(self) -> None:
        """Records that the table knows only the deletions after the informers' current revisions.

        Call it once the handlers that call `put` and `remove` have subscribed to the informers. They are not
        told of objects that were deleted before that.
        """
        self.table.record_list(max(source.revision for source in self._informers))

    def join(self, wake: asyncio.Event) -> None:
        """Adds an outbox, whose event each round will set. The informers must be up to date."""
        if not self._outbox_events:
            self._seal()
        self._outbox_events[wake] = None

    def leave(self, wake: asyncio.Event) -> None:
        self._outbox_events.pop(wake, None)
        if not self._outbox_events and self._task is not None:
            self._task.cancel()
            self._task = None
            self._is_pacing = False

    def wake(self, wake: asyncio.Event) -> None:
        """Sets an outbox's event: at once in a small cluster, and otherwise through a rate-limited queue."""
        if not self.is_large:
            wake.set()
        elif not wake.is_set():
            if not self._waking:
                asyncio.get_running_loop().call_soon(self._wake_some)
            self._waking[wake] = None

    def _wake_some(self) -> None:
        for _ in range(min(_WAKES_MAX, len(self._waking))):
            wake, _ = self._waking.popitem(last=False)
            wake.set()
        if self._waking:
            asyncio.get_running_loop().call_soon(self._wake_some)

    def expedite(self) -> None:
        """Suspends the slowdown by BURST_FACTOR until all changes so far have been through a round.

        Call it for an urgent change. An example is the first endpoint of a Service that was scaled to zero,
        for which client connections are waiting.
        """
        self._awaited_number = self.table.next_position_number()

    def _agent_seconds(self) -> float:
        has_urgent_change = (
            self._last_round_position.number < self._awaited_number
            or self._last_round_position.drain_version != self._drain_version()
        )
        return AGENT_SECONDS * (BURST_FACTOR if not has_urgent_change and self.is_burst() else 1)

    def refresh(self) -> None:
        """Seals the changes so far, unless they have to wait for the end of a round."""
        if self.table.unsealed_count and not self._is_pacing:
            self._seal()

    def _seal(self) -> None:
        """Seals the table, with the newest revision up to which all informers have delivered changes."""
        store_revision = self._store.revision
        complete_revision = store_revision
        for source in self._informers:
            self.table.record_list(source.listed_revision)
            if not source.has_seen(store_revision):
                complete_revision = min(complete_revision, source.revision)
        self.table.seal(complete_revision, self._drain_version())

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            self.refresh()
            outboxes = list(self._outbox_events)
            self._is_pacing = self.is_large
            position = self.table.position
            for first in range(0, len(outboxes), AT_ONCE):
                batch = outboxes[first : first + AT_ONCE]
                began = loop.time()
                for wake in batch:
                    self.wake(wake)
                if self._is_pacing:
                    # The outboxes send their messages during this pause.
                    await asyncio.sleep(began + len(batch) * self._agent_seconds() - loop.time())
            self._is_pacing = False
            self._last_round_position = position
            if not self.table.unsealed_count:
                self._task = None
                return
