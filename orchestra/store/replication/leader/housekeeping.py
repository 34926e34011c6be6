"""The writes that only the Raft leader proposes: the expiry of leases, and the compaction of old revisions.

`RoleTracker` starts a `Housekeeping` when this member begins to lead, and stops it when the member no longer
leads.
"""

import asyncio
import random
from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.lessor import Lessor
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.retention import Retention, plan_compaction
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import RaftRole
from orchestra.store.replication.raft_loop.applier import EntryApplier
from orchestra.store.replication.requests.proposals import ProposalQueue
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.tasks import MemberTasks

# For this long, lease renewals can share one confirmation of the leadership; see LeadershipConfirmation.
CONFIRMATION_VALID_NS: Final = 50_000_000

log = get_logger("cluster.housekeeping")


class LeadershipConfirmation:
    """Lets lease renewals that follow each other closely share one confirmation of the leadership.

    A deposed leader must not renew a lease that its successor lets expire, so a renewal normally waits until
    a majority confirms the leadership by answering heartbeats.

    Suppose that a majority has answered heartbeats that were sent after time T. Then no other leader existed
    at T. A new leader restarts each lease's timer with the time to live plus the lessor's `grace_ns`, which
    is CONFIRMATION_VALID_NS. So a renewal that is granted here up to that long after T, without a
    confirmation, still lasts for its full time to live.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The time T, from `now()`: when the last confirmed renewal began. `LeaderService.keep_alive` sets it.
        # It is None until a renewal has been confirmed.
        self.asked_at: tuple[int, int] | None = None

    def now(self) -> tuple[int, int]:
        """Returns the monotonic and the wall-clock time in nanoseconds.

        Both are needed, because the monotonic clock stands still while the host is suspended.
        """
        return self._clock.monotonic_ns(), self._clock.wall_ns()

    def covers(self, now: tuple[int, int]) -> bool:
        """Returns whether a renewal at this time needs no confirmation of its own."""
        if self.asked_at is None:
            return False
        monotonic_ns, wall_ns = now
        asked_monotonic_ns, asked_wall_ns = self.asked_at
        return (
            0 < monotonic_ns - asked_monotonic_ns < CONFIRMATION_VALID_NS
            and 0 < wall_ns - asked_wall_ns < CONFIRMATION_VALID_NS
        )


class Housekeeping:
    """Expires leases and compacts revisions during one term in which this member leads.

    It starts when the first log entry of the term has been applied. It proposes with `once=True`, so that a
    proposal is never forwarded to a later leader, which may have renewed a lease that had expired here.
    """

    def __init__(
        self,
        term: int,
        machine: KvStateMachine,
        clock: Clock,
        proposals: ProposalQueue,
        wake: Callable[[], None],
        report_failure_of: Callable[[asyncio.Task[None]], None],
        retention: Retention,
        rng: random.Random,
    ) -> None:
        """Starts the lessor's task.

        `wake` makes the Raft loop pick up new proposals. `report_failure_of` registers a task, so that the
        `Member` is told if that task later raises an exception.
        """
        self.term = term
        self._machine = machine
        self._proposals = proposals
        self._wake = wake
        self._retention = retention
        # Whether a compaction has been proposed and is not finished yet.
        self._compacting = False
        self.lessor = Lessor(machine, clock, self._propose, rng, grace_ns=CONFIRMATION_VALID_NS)
        self.confirmation = LeadershipConfirmation(clock)
        self._task = asyncio.get_running_loop().create_task(self.lessor.run())
        report_failure_of(self._task)

    async def _propose(self, command: bytes) -> CommandResult:
        answer = self._proposals.add(command, once=True)
        self._wake()
        return await answer

    def compact(self) -> None:
        """Proposes a compaction if one is due."""
        compaction = None if self._compacting else plan_compaction(self._machine, self._retention)
        if compaction is None:
            return
        try:
            answer = self._proposals.add(encode(compaction), decoded=compaction, once=True)
        except StoreUnavailable:
            return
        self._compacting = True
        answer.add_done_callback(self._on_compaction_done)

    def _on_compaction_done(self, answer: asyncio.Future[CommandResult]) -> None:
        self._compacting = False
        if answer.cancelled():
            return
        error = answer.exception()
        if error is not None:
            log.debug("a compaction failed", cause=error)

    def stop(self) -> None:
        """Stops the lessor."""
        self._task.cancel()


class RoleTracker:
    """Notices changes of this member's role, starts and stops its Housekeeping, and informs `requests`."""

    def __init__(
        self,
        core: RaftCore,
        applier: EntryApplier,
        requests: ReplicatedLog,
        tasks: MemberTasks,
        clock: Clock,
        retention: Retention,
        rng: random.Random,
    ) -> None:
        # This is None while the member does not lead, or has not applied all entries of earlier terms.
        self.housekeeping: Housekeeping | None = None
        # How often the member has learned of a new leader, for the metrics.
        self.leader_changes = 0
        self._core = core
        self._applier = applier
        self._requests = requests
        self._tasks = tasks
        self._clock = clock
        self._retention = retention
        self._rng = rng
        # The term, the role and the leader's id at the last `update`; None before the first.
        self._last_state: tuple[int, RaftRole, int] | None = None

    def lessor(self) -> Lessor | None:
        """Returns the lessor of this member's term as the leader, or None if it does not lead."""
        return None if self.housekeeping is None else self.housekeeping.lessor

    def update(self) -> bool:
        """Handles a change of the term, the role or the leader, and returns whether there was one.

        It stops the Housekeeping of a leadership that has ended.
        """
        core = self._core
        current = core.term, core.role, core.leader
        if current == self._last_state:
            return False
        old_term, old_role, old_leader = self._last_state or (None, None, None)
        self._last_state = current
        leads = core.role is RaftRole.LEADER
        was_leading = old_role is RaftRole.LEADER
        if self.housekeeping is not None and not (leads and core.term == self.housekeeping.term):
            self.stop()
        if old_term != core.term or was_leading != leads:
            self._requests.proposals.set_leading(leads)
        if old_leader != core.leader:
            self._requests.leader.set_leader(core.leader)
            if core.leader:
                self.leader_changes += 1
        return True

    def start_housekeeping_if_due(self) -> bool:
        """Starts Housekeeping once this leader has applied an entry of its term. Returns whether it just did.

        All entries of earlier terms are applied by then, so the machine has every lease.
        """
        core = self._core
        if (
            self.housekeeping is None
            and core.role is RaftRole.LEADER
            and self._applier.applied_term == core.term
        ):
            self.housekeeping = Housekeeping(
                core.term,
                self._applier.machine,
                self._clock,
                self._requests.proposals,
                wake=self._requests.wakeup.wake,
                report_failure_of=self._tasks.watch,
                retention=self._retention,
                rng=self._rng,
            )
            return True
        return False

    def stop(self) -> None:
        if self.housekeeping is not None:
            self.housekeeping.stop()
            self.housekeeping = None
