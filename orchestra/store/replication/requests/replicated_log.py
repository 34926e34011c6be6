"""The store's interface to Raft, for writes, linearizable reads and lease renewals.

A request waits in one of the queues of this package, and `Wakeup` makes the driver take it.

`ProposalBatcher` delays writes when there are many concurrent callers (group commit). A write to disk costs
about the same for one command as for fifty. So a batch waits until most of the callers that were recently
active at the same time have sent their next command. Fewer than four callers never wait.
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
from orchestra.store.replication.requests.proposals import INCARNATION_BITS, ProposalQueue
from orchestra.store.replication.requests.read_index import ReadQueue
from orchestra.store.replication.settings import MemberSettings

# With fewer concurrent callers than this, a batch never waits.
_CALLERS_MIN = 4
# The fraction of the callers that a batch waits for. Waiting for all would let the slowest hold up the rest.
_CALLERS_FRACTION = 0.9
# A batch waits for at most this many commands, or for half of the callers if that is more. With many callers,
# one half's commands are thus written to disk while the other half's arrive over the network.
_LARGE_BATCH_COMMANDS = 32
# A batch stops waiting after this long without a new command.
_PAUSE_SECONDS = 0.003
# It also stops at the first check after it has waited this long in total.
_WAIT_SECONDS_MAX = 0.010
# A batch does not wait once the commands that are not applied yet total this many bytes.
_ENOUGH_BYTES = 64 * 1024


class Wakeup:
    """An event with one waiter, the driver. `wake` ends the current `wait`, or else the next one."""

    __slots__ = ("_due", "_waiter")

    def __init__(self) -> None:
        self._due = False
        self._waiter: asyncio.Future[None] | None = None

    def wake(self) -> None:
        """Wakes the waiter. Several calls between two waits count as one."""
        self._due = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self) -> None:
        """Waits for `wake`. It returns at once if `wake` was called since the previous `wait` returned."""
        if not self._due:
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        self._due = False


class ProposalBatcher:
    """Decides whether the leader waits for more commands, so that they share one write to disk.

    A command is "unsent" until the driver has passed it to the core. The unsent commands are the batch.
    """

    __slots__ = (
        "_expected_callers",
        "_is_check_due",
        "_loop",
        "_size_at_last_check",
        "_timer",
        "_waiting_since",
        "_wake",
        "target_size",
    )

    def __init__(self, wake: Callable[[], None]) -> None:
        # The number of commands that the current batch waits for. Until it is reached, a new command need not
        # wake the driver. With 0, every new command does.
        self.target_size = 0
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        # The most callers that have waited at the same time. It is lowered when a batch times out before it
        # has reached its target size.
        self._expected_callers = 0
        # When the current batch began to wait.
        self._waiting_since = 0.0
        # The number of commands in the batch when the timer was last started.
        self._size_at_last_check = 0
        # Whether the timer has fired, so that `should_wait` has to check whether the batch has grown.
        self._is_check_due = False
        # Not None exactly while a batch is waiting.
        self._timer: asyncio.TimerHandle | None = None

    def record_callers(self, callers: int) -> None:
        """Records how many callers are waiting for a write at this moment."""
        if callers > self._expected_callers:
            self._expected_callers = callers

    def should_wait(self, unsent: int, waiting: int, waiting_bytes: int) -> bool:
        """Returns whether to hold back the `unsent` commands. If so, it wakes the driver later.

        `waiting` and `waiting_bytes` count all commands that are not applied yet, sent or unsent.
        """
        self.record_callers(waiting)
        callers = self._expected_callers
        target_size = min(int(callers * _CALLERS_FRACTION), max(_LARGE_BATCH_COMMANDS, callers // 2))
        if callers < _CALLERS_MIN or unsent >= target_size or waiting_bytes >= _ENOUGH_BYTES:
            self.end_wait()
            return False
        now = self._loop.time()
        if self._timer is None:
            self._waiting_since = now
        elif not self._is_check_due:
            return True
        elif unsent <= self._size_at_last_check or now - self._waiting_since >= _WAIT_SECONDS_MAX:
            # The other callers sent no command in time, so later batches do not wait for them.
            self._expected_callers = waiting
            self.end_wait()
            return False
        self.target_size = target_size
        self._size_at_last_check = unsent
        self._is_check_due = False
        self._timer = self._loop.call_at(now + _PAUSE_SECONDS, self._request_check)
        return True

    def end_wait(self) -> None:
        """Ends the wait of the current batch."""
        self.target_size = 0
        self._is_check_due = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _request_check(self) -> None:
        self.target_size = 0
        self._is_check_due = True
        self._wake()


class ReplicatedLog:
    """Implements the store's protocol `CommandProposer` on Raft, and times out the requests that wait.

    Writes wait in `proposals`, and reads in `reads`. `leader` is a client for other requests to the leader.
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
        """Creates the queues of requests.

        If this member is itself the leader, it passes its renewals to `renew`, and its other requests to
        `answer`. `send` sends messages to other members.
        """
        timeout = settings.propose_timeout_ms / 1000
        self._read_timeout = timeout
        timeout_alone = settings.propose_alone_timeout_ms / 1000
        # A request that the leader has not answered is sent again after this many seconds, and a read after
        # two heartbeat intervals.
        resend = settings.resend_ms / 1000
        read_resend = 2 * settings.heartbeat_ticks * settings.tick_ms / 1000
        # Request ids start at random values, so that after a restart, a late answer to a request from before
        # the restart matches no new request. The ids of writes count up from `incarnation`.
        incarnation = rng.randrange(1 << INCARNATION_BITS)
        first_read_id = rng.randrange(1 << 48)
        first_ask_id = rng.randrange(1 << 62)
        self.proposals = ProposalQueue(
            core.node, incarnation, lambda: timeout_alone if core.is_only_member else timeout, resend
        )
        self.reads = ReadQueue(first_read_id, timeout, read_resend, applied_index)
        self.leader = LeaderClient(core.node, first_ask_id, answer, renew, send, timeout, resend)
        self.wakeup = Wakeup()
        self.batcher = ProposalBatcher(self.wakeup.wake)
        self._core = core
        # The index of the last entry that was on disk when this member started.
        self._restored_index = core.last_index
        # Caches a True result of `_is_up_to_date`, which holds as long as this configuration is the newest.
        self._up_to_date_in: Configuration | None = None
        self._loop = asyncio.get_running_loop()
        # Fires at the earliest deadline of a write or read; None if no timer is set.
        self._timer: asyncio.TimerHandle | None = None

    def propose(self, command: bytes, decoded: Command | None = None) -> Awaitable[CommandResult]:
        """Queues a command, and returns an awaitable for its result once it is committed and applied.

        `decoded` is the same command as an object. If the caller has it, it need not be decoded again.

        Raises: CommandRefused, StoreUnavailable, NoSpace.
        """
        answer = self.proposals.add(command, decoded)
        if self.proposals.unsent_count >= self.batcher.target_size:
            self.wakeup.wake()
        if self._timer is None:
            self._expire_and_set_timer()
        return answer

    async def propose_once(self, command: bytes) -> CommandResult:
        """Proposes a command in this leader's current term, and never again in a later term.

        This is for a write that is valid only while this member leads, such as one that names it as leader.

        Raises: StoreUnavailable.
        """
        answer = self.proposals.add(command, once=True)
        self.wakeup.wake()
        self._expire_and_set_timer()
        return await answer

    async def read_barrier(self) -> None:
        """Returns when this member has applied every write that was acknowledged to a client before the call.

        Raises: StoreUnavailable.
        """
        self.proposals.check_open()
        if self._is_up_to_date():
            return
        answer = self.reads.add()
        # While a request for earlier reads is in flight, this read waits for the next one.
        if self.reads.needs_request:
            self.wakeup.wake()
        if self._timer is None:
            self._expire_and_set_timer()
        await answer

    def _is_up_to_date(self) -> bool:
        """Returns whether this member has certainly applied every acknowledged write, without asking Raft.

        That is true for the only member of a cluster, once it has applied the entries that it started with.
        Being the only voter is not enough. A learner serves clients too, and may apply a committed write and
        answer its client before this member has applied that write.
        """
        core = self._core
        applied = self.reads.applied_index
        configuration = core.configuration
        if configuration is self._up_to_date_in:
            return True
        is_up_to_date = (
            len(configuration.all_members) == 1
            and core.node in configuration.voters
            and not configuration.outgoing
            and applied >= self._restored_index
            # The entry that made this the cluster's membership has been applied.
            and core.configuration_at(applied) is configuration
        )
        self._up_to_date_in = configuration if is_up_to_date else None
        return is_up_to_date

    def keep_alive(self, lease: int) -> Awaitable[int]:
        """Renews a lease, and returns its TTL in seconds. Raises: LeaseNotFound, StoreUnavailable."""
        self.proposals.check_open()
        return self.leader.keep_alive(lease)

    async def lease_remaining(self, lease: int) -> int:
        """Returns how many seconds a lease has left. Raises: LeaseNotFound, StoreUnavailable."""
        self.proposals.check_open()
        request = pb.Ask(remaining=lease)  # the field `remaining` takes the id of the lease to ask about
        seconds_left: int = (await self.leader.ask(request)).number
        return seconds_left

    def _expire_and_set_timer(self) -> None:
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
            # A read that begins later may have an earlier deadline than a waiting write.
            deadlines.append(now + self._read_timeout)
            # A timer may fire slightly early. Waiting at least a millisecond avoids a busy loop.
            self._timer = self._loop.call_at(max(min(deadlines), now + 0.001), self._expire_and_set_timer)

    def fail(self, reason: str) -> None:
        """Fails all waiting requests, and every later one."""
        self.proposals.fail(reason)
        self.reads.fail(reason)
        self.leader.fail(reason)
