"""Follows the Raft role of a member, and runs Housekeeping while it leads."""

import random

from orchestra.base.clock import Clock
from orchestra.store.mvcc.retention import Retention
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.model import Role
from orchestra.store.replication.leader.housekeeping import Housekeeping
from orchestra.store.replication.raft_loop.applier import Applier
from orchestra.store.replication.requests.replicated_log import ReplicatedLog
from orchestra.store.replication.tasks import MemberTasks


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
        self._seen: tuple[int, Role, int] | None = None

    def update(self) -> bool:
        """Returns whether the role, term or leader has changed.

        It is called whenever one of them may have changed.
        """
        core = self._core
        seen = core.term, core.role, core.leader
        if seen == self._seen:
            return False
        before, self._seen = self._seen, seen
        leads = core.role is Role.LEADER
        if self.housekeeping is not None and not (leads and core.term == self.housekeeping.term):
            self.stop()
        if before is None or (before[0], before[1] is Role.LEADER) != (core.term, leads):
            self._requests.proposals.leading(leads)
        if before is None or before[2] != core.leader:
            self._requests.leader.leader_is(core.leader)
        return True

    def applied(self) -> bool:
        """Called when entries were applied; whether Housekeeping has started.

        It starts with the first applied entry of this leader's term, as all earlier entries are applied then.
        """
        core = self._core
        if self.housekeeping is None and core.role is Role.LEADER and self._applier.term == core.term:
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
