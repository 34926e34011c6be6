"""Offers the changes of the shared objects to all agents, in rounds whose pace follows their number.

In a small cluster a round is over at once. In a large one it takes AGENT_SECONDS for each agent, and the
changes that come meanwhile share the next one. So the leader sends a bounded number of messages a second.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Final

from orchestra.control.agents.delivery.shared_chunks import Entry
from orchestra.control.agents.delivery.shared_table import SharedTable
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, SERVICE
from orchestra.store.informer import Informers
from orchestra.store.kv.contract import Store

# How many agents a round wakes together. A cluster with no more than these is not paced.
AT_ONCE: Final = 32
AGENT_SECONDS: Final = 0.001
# During a burst of pods, a round for which nothing waits takes this many times as long.
BURST_FACTOR: Final = 4
# How many outboxes of a large cluster wake in one turn of the loop, for whatever reason.
_WAKES_MAX: Final = 64
# A change waits for the rest of one round and then for its own. A third one allows for a busy master.
_ROUNDS_TO_ARRIVE: Final = 3
# Without agents, changes are sealed after this many, so that the table can forget removals.
_UNSEALED_MAX: Final = 256


class Rounds:
    """Takes the changes of `table`, seals them, and wakes the outboxes, which fetch what they lack.

    `version` returns `Drains.last_withdrawal`. A task runs only while there are changes.
    """

    def __init__(self, store: Store, informers: Informers, version: Callable[[], int]) -> None:
        self.table = SharedTable()
        self._store = store
        self._version = version
        self._nodes = informers.of(NODE)
        # The informers whose objects have revisions in the table.
        self._sources = self._nodes, informers.of(SERVICE), informers.of(ENDPOINT_SLICE)
        self._readers: dict[asyncio.Event, None] = {}
        self._waking: OrderedDict[asyncio.Event, None] = OrderedDict()
        self._task: asyncio.Task[None] | None = None
        self._is_pacing = False
        self.is_burst: Callable[[], bool] = bool
        # The last mark that all agents were offered, and the number of the last one that is waited for.
        self._offered = self.table.mark
        self._awaited = 0

    @property
    def is_large(self) -> bool:
        """Whether there are too many agents to serve them all in one turn."""
        return len(self._readers) > AT_ONCE

    def delay_ms(self) -> int:
        """Returns how much later than in a small cluster a change may arrive at the last agent."""
        # After a change of leader, most agents are still on their way.
        agents = max(len(self._nodes), len(self._readers))
        return round(max(0, agents - AT_ONCE) * AGENT_SECONDS * _ROUNDS_TO_ARRIVE * 1000)

    def put(self, key: Hashable, order: bytes, revision: int, precedes: str | None = None) -> bool:
        """Notes an object's new state, and returns whether it is a change. See `SharedTable.put`."""
        return self._change(key, Entry(order, revision), precedes)

    def remove(self, key: Hashable, order: bytes, precedes: str | None = None) -> bool:
        """Notes an object's removal, and returns whether it was there."""
        return self._change(key, Entry(order, self._store.revision, is_removal=True), precedes)

    def _change(self, key: Hashable, entry: Entry, precedes: str | None) -> bool:
        if not self.table.put(key, entry, precedes):
            return False
        if not self._readers:
            if self.table.unsealed >= _UNSEALED_MAX:
                # An informer is in the middle of a batch now, so its revision is left alone.
                self.table.seal(0, self._version())
        elif self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run(), name="rounds")
        return True

    def subscribed(self) -> None:
        """Notes that the sources' changes are seen from now on."""
        self.table.listed_at(max(source.revision for source in self._sources))

    def join(self, wake: asyncio.Event) -> None:
        """Sets an outbox's event in each round. The sources must have caught up with the store."""
        if not self._readers:
            self._seal()
        self._readers[wake] = None

    def leave(self, wake: asyncio.Event) -> None:
        """Forgets an outbox."""
        self._readers.pop(wake, None)
        if not self._readers and self._task is not None:
            self._task.cancel()
            self._task = None
            self._is_pacing = False

    def wake(self, wake: asyncio.Event) -> None:
        """Sets an outbox's event. In a large cluster it queues for that, so that no turn has many writes."""
        if not self.is_large:
            wake.set()
        elif not wake.is_set():
            if not self._waking:
                asyncio.get_running_loop().call_soon(self._wake_some)
            self._waking[wake] = None

    def _wake_some(self) -> None:
        for _ in range(min(_WAKES_MAX, len(self._waking))):
            self._waking.popitem(last=False)[0].set()
        if self._waking:
            asyncio.get_running_loop().call_soon(self._wake_some)

    def hurry(self) -> None:
        """Keeps the full pace until all agents have been offered the changes so far."""
        self._awaited = self.table.mark.number + bool(self.table.unsealed)

    def _agent_seconds(self) -> float:
        is_awaited = self._offered.number < self._awaited or self._offered.version != self._version()
        return AGENT_SECONDS * (BURST_FACTOR if not is_awaited and self.is_burst() else 1)

    def refresh(self) -> None:
        """Seals the changes so far, unless they have to wait for the end of a round."""
        if self.table.unsealed and not self._is_pacing:
            self._seal()

    def _seal(self) -> None:
        newest = seen = self._store.revision
        for source in self._sources:
            self.table.listed_at(source.listed_revision)
            if not source.has_seen(newest):
                seen = min(seen, source.revision)
        self.table.seal(seen, self._version())

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            self.refresh()
            readers = list(self._readers)
            self._is_pacing = self.is_large
            mark = self.table.mark
            for first in range(0, len(readers), AT_ONCE):
                batch = readers[first : first + AT_ONCE]
                began = loop.time()
                for wake in batch:
                    self.wake(wake)
                if self._is_pacing:
                    # The outboxes write in the next turns, and that time counts.
                    await asyncio.sleep(began + len(batch) * self._agent_seconds() - loop.time())
            self._is_pacing = False
            self._offered = mark
            if not self.table.unsealed:
                self._task = None
                return
