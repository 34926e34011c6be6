"""Lease expiry and history compaction, which only the leader proposes.

The member calls `RoleTracker`, which starts a `Housekeeping` when this member begins to lead, and stops it
when the term ends.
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
from orchestra.store.mvcc.machine import CommandResult, Machine
from orchestra.store.mvcc.retention import Retention, plan_compaction
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import RaftRole
from orchestra.store.replication.raft_loop.applier import Applier
from orchestra.store.replication.requests.proposals import Proposals
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.tasks import MemberTasks

SHARED_NS: Final = 50_000_000

log = get_logger("cluster.housekeeping")


class Confirmation:
    """Lets lease renewals that follow each other closely share one confirmation of the leadership.

    A deposed leader must not renew a lease that its successor lets expire. If a majority confirms the
    leadership after a moment, any successor starts its leases after that moment, and gives each SHARED_NS
    more than its time to live. So a renewal within SHARED_NS of that moment holds under any successor.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The value of `now()` from just before the newest round of heartbeats that a majority has answered.
        self.asked_at: tuple[int, int] | None = None

    def now(self) -> tuple[int, int]:
        """Both clocks: the monotonic one stands still while a machine is suspended."""
        return self._clock.monotonic_ns(), self._clock.wall_ns()

    def covers(self, now: tuple[int, int]) -> bool:
        """Whether a renewal at this time needs no confirmation of its own."""
        asked = self.asked_at
        return asked is not None and 0 < now[0] - asked[0] < SHARED_NS and 0 < now[1] - asked[1] < SHARED_NS


class Housekeeping:
    """Runs for one term: from when its first entry is applied until this member stops leading.

    Its proposals are dropped when the term ends: the next leader may have renewed a lease that this one found
    expired.
    """

    def __init__(
        self,
        term: int,
        machine: Machine,
        clock: Clock,
        proposals: Proposals,
        wake: Callable[[], None],
        watch: Callable[[asyncio.Task[None]], None],
        retention: Retention,
        rng: random.Random,
    ) -> None:
        """Starts the lessor.

        `wake` makes the driver take new proposals. `watch` is given the lessor's task, to notice if that
        fails.
        """
        self.term = term
        self._machine = machine
        self._proposals = proposals
        self._wake = wake
        self._retention = retention
        self._compacting = False
        self.lessor = Lessor(machine, clock, self._propose, rng, SHARED_NS)
        self.confirmation = Confirmation(clock)
        self._task = asyncio.get_running_loop().create_task(self.lessor.run())
        watch(self._task)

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
            answer = self._proposals.add(encode(compaction), compaction, once=True)
        except StoreUnavailable:
            return
        self._compacting = True
        answer.add_done_callback(self._compacted)

    def _compacted(self, answer: asyncio.Future[CommandResult]) -> None:
        self._compacting = False
        if not answer.cancelled() and (error := answer.exception()) is not None:
            log.debug("a compaction failed", cause=error)

    def stop(self) -> None:
        """Cancels its task."""
        self._task.cancel()


class RoleTracker:
    """Notices changes of this member's role, and starts and stops its Housekeeping."""

    def __init__(
        self,
        core: RaftCore,
        applier: Applier,
        requests: ReplicatedLog,
        tasks: MemberTasks,
        clock: Clock,
        retention: Retention,
        rng: random.Random,
    ) -> None:
        # This is None while the member does not lead, or has not applied all entries of earlier terms.
        self.housekeeping: Housekeeping | None = None
        self._core = core
        self._applier = applier
        self._requests = requests
        self._tasks = tasks
        self._clock = clock
        self._retention = retention
        self._rng = rng
        # Term, role and leader.
        self._seen: tuple[int, RaftRole, int] | None = None

    def lessor(self) -> Lessor | None:
        """Returns the lessor of this member's term as the leader, or None if it does not lead."""
        return None if self.housekeeping is None else self.housekeeping.lessor

    def update(self) -> bool:
        """Returns whether the role, term or leader has changed.

        It is called whenever one of them may have changed.
        """
        core = self._core
        seen = core.term, core.role, core.leader
        if seen == self._seen:
            return False
        before, self._seen = self._seen, seen
        leads = core.role is RaftRole.LEADER
        if self.housekeeping is not None and not (leads and core.term == self.housekeeping.term):
            self.stop()
        if before is None or (before[0], before[1] is RaftRole.LEADER) != (core.term, leads):
            self._requests.proposals.leading(leads)
        if before is None or before[2] != core.leader:
            self._requests.leader.leader_is(core.leader)
        return True

    def applied(self) -> bool:
        """Called when entries were applied; whether Housekeeping has started.

        It starts with the first applied entry of this leader's term, as all earlier entries are applied then.
        """
        core = self._core
        if self.housekeeping is None and core.role is RaftRole.LEADER and self._applier.term == core.term:
            self.housekeeping = Housekeeping(
                core.term,
                self._applier.machine,
                self._clock,
                self._requests.proposals,
                self._requests.wakeup.wake,
                self._tasks.watch,
                self._retention,
                self._rng,
            )
            return True
        return False

    def stop(self) -> None:
        """Ends Housekeeping."""
        if self.housekeeping is not None:
            self.housekeeping.stop()
            self.housekeeping = None
