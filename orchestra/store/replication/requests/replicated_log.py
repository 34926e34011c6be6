"""The store's entry to Raft: `LocalStore` calls it for each write, read barrier and lease renewal.

A request waits in one of the queues of this package, and `Wakeup` makes the driver take it. `Batching` delays
that for concurrent writers. One write to disk costs much the same for one command as for fifty, so a batch
waits until most of the callers that were seen at once have sent their next command. One or two callers never
wait.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.mvcc.commands import Command
from orchestra.store.mvcc.machine import CommandResult
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Configuration
from orchestra.store.replication.network.messages import PeerMessage
from orchestra.store.replication.requests.leader_client import LeaderClient
from orchestra.store.replication.requests.proposals import LIFE_BITS, Proposals
from orchestra.store.replication.requests.read_index import Reads
from orchestra.store.replication.settings import MemberSettings

# Fewer callers than this never wait for each other.
_CALLERS_MIN = 4
# The share of the callers that a batch waits for: the slowest ones would hold up the rest.
_SHARE = 0.9
# Beyond this size a batch waits for half of the callers only: they are read while the other half is written.
_MANY = 32
# A batch is written after a pause without a new command, and after this long in any case.
_PAUSE_SECONDS = 0.003
_LONGEST_SECONDS = 0.010
# A batch of this size is written at once.
_ENOUGH_BYTES = 64 * 1024


class Wakeup:
    """An event with one waiter, the driver. `wake` ends the current `wait`, or else the next one."""

    __slots__ = ("_due", "_waiter")

    def __init__(self) -> None:
        self._due = False
        self._waiter: asyncio.Future[None] | None = None

    def wake(self) -> None:
        """May be called many times between two waits."""
        self._due = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self) -> None:
        """Returns at once if `wake` was called since the last return."""
        if not self._due:
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        self._due = False


class Batching:
    """Decides whether the unsent commands wait for more, so that they share one write to disk.

    Bound: a batch waits at most _LONGEST_SECONDS and one pause.
    """

    __slots__ = ("_callers", "_due", "_loop", "_since", "_size", "_timer", "_wake", "wanted")

    def __init__(self, wake: Callable[[], None]) -> None:
        # The size that the current batch waits for. Until it is reached, a new command need not wake the loop
        # that calls `should_wait`.
        self.wanted = 0
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        # The most callers seen at once.
        self._callers = 0
        self._since = 0.0
        # The size of the batch at the last look.
        self._size = 0
        self._due = False
        self._timer: asyncio.TimerHandle | None = None

    def seen(self, callers: int) -> None:
        """Takes the number of callers that were waiting at one moment."""
        if callers > self._callers:
            self._callers = callers

    def should_wait(self, unsent: int, waiting: int, waiting_bytes: int) -> bool:
        """Whether to hold the unsent commands back. waiting: all callers, those of written commands too."""
        self.seen(waiting)
        wanted = min(int(self._callers * _SHARE), max(_MANY, self._callers // 2))
        if self._callers < _CALLERS_MIN or unsent >= wanted or waiting_bytes >= _ENOUGH_BYTES:
            self.end()
            return False
        now = self._loop.time()
        if self._timer is None:
            self._since = now
        elif not self._due:
            return True
        elif unsent <= self._size or now - self._since >= _LONGEST_SECONDS:
            # The others did not come back: expect only these from now on.
            self._callers = waiting
            self.end()
            return False
        self.wanted = wanted
        self._size = unsent
        self._due = False
        self._timer = self._loop.call_at(now + _PAUSE_SECONDS, self._look)
        return True

    def end(self) -> None:
        """Ends the wait."""
        self.wanted = 0
        self._due = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _look(self) -> None:
        self.wanted = 0
        self._due = True
        self._wake()


class ReplicatedLog:
    """The Proposer of a member's store.

    proposals, reads, leader: the requests that wait. The driver serves them, and is woken by `wakeup`.
    """

    def __init__(
        self,
        core: RaftCore,
        settings: MemberSettings,
        rng: random.Random,
        applied_index: int,
        answer: Callable[[pb.Ask], Awaitable[pb.Answer]],
        renew: Callable[[int], Awaitable[int]],
        send: Callable[[Sequence[PeerMessage]], None],
    ) -> None:
        """Creates the queues of requests. `answer` and `renew` are passed on to the LeaderClient."""
        timeout = settings.propose_timeout_ms / 1000
        resend = settings.resend_ms / 1000
        ask_again = 2 * settings.heartbeat_ticks * settings.tick_ms / 1000
        self.proposals = Proposals(core.node, rng.randrange(1 << LIFE_BITS), timeout, resend)
        self.reads = Reads(rng.randrange(1 << 48), timeout, ask_again, applied_index)
        self.leader = LeaderClient(core.node, rng.randrange(1 << 62), answer, renew, send, timeout, resend)
        self.wakeup = Wakeup()
        self.batching = Batching(self.wakeup.wake)
        self._core = core
        self._restored_index = core.last_index
        # The configuration in which `_is_current` was true: it stays so until the next one.
        self._current_in: Configuration | None = None
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def propose(self, command: bytes, decoded: Command | None = None) -> Awaitable[CommandResult]:
        """Done when the command is durable and applied. Raises: Refused, StoreUnavailable, NoSpace."""
        answer = self.proposals.add(command, decoded)
        if self.proposals.unsent >= self.batching.wanted:
            self.wakeup.wake()
        if self._timer is None:
            self._expire()
        return answer

    async def propose_once(self, command: bytes) -> CommandResult:
        """Proposes it in the current term of this leader, and not again in a later term.

        Raises: StoreUnavailable.
        """
        answer = self.proposals.add(command, once=True)
        self.wakeup.wake()
        self._expire()
        return await answer

    async def read_barrier(self) -> None:
        """Returns when this member has applied every write answered before the call.

        Raises: StoreUnavailable.
        """
        self.proposals.check_open()
        if self._is_current():
            return
        answer = self.reads.add()
        if self.reads.to_ask:
            self.wakeup.wake()
        if self._timer is None:
            self._expire()
        await answer

    def _is_current(self) -> bool:
        """Whether this member has certainly applied every answered write.

        True for the only member, once it has applied the entries that it started with. With a learner it is
        not certain: that one may apply and answer a write first.
        """
        core = self._core
        applied = self.reads.applied_index
        configuration = core.configuration
        if configuration is self._current_in:
            return True
        is_current = (
            len(configuration.all_members) == 1
            and core.node in configuration.voters
            and not configuration.outgoing
            and applied >= self._restored_index
            and core.configuration_at(applied) is configuration
        )
        self._current_in = configuration if is_current else None
        return is_current

    def keep_alive(self, lease: int) -> Awaitable[int]:
        """Renews a lease; its time to live in seconds. Raises: LeaseNotFound, StoreUnavailable."""
        self.proposals.check_open()
        return self.leader.keep_alive(lease)

    async def lease_remaining(self, lease: int) -> int:
        """The seconds left of a lease. Raises: LeaseNotFound, StoreUnavailable."""
        self.proposals.check_open()
        return (await self.leader.ask(pb.Ask(remaining=lease))).number

    def _expire(self) -> None:
        """Fails requests whose deadline has passed, and sets a timer for the next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        now = self._loop.time()
        self.proposals.expire(now)
        self.reads.expire(now)
        deadlines = [
            each for each in (self.proposals.next_deadline, self.reads.next_deadline) if each is not None
        ]
        if deadlines:
            # A timer may fire slightly early: the extra millisecond avoids a busy loop.
            self._timer = self._loop.call_at(max(min(deadlines), now + 0.001), self._expire)

    def fail(self, reason: str) -> None:
        """Fails all requests, and every later one."""
        self.proposals.fail(reason)
        self.reads.fail(reason)
        self.leader.fail(reason)
