"""Carries out membership changes and leadership transfers on the Raft leader, and waits until they are
done.
"""

import asyncio
from collections.abc import Callable

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.encoding import configuration_to_wire
from orchestra.store.raft.errors import ChangePending, NotCaughtUp, NotLeader
from orchestra.store.raft.model import Configuration, RaftRole
from orchestra.store.replication.membership import (
    CannotLead,
    LearnerNotReady,
    MembershipChange,
    UnhealthyCluster,
    decode_member,
    has_effect,
    plan_add,
    plan_promote,
    plan_remove,
    plan_update,
)
from orchestra.store.replication.raft_loop.driver import RaftDriver
from orchestra.store.replication.settings import MemberSettings

# The most attempts at one change or transfer. A failure may be temporary: a new member may not have responded
# to the leader yet, or an overloaded successor may be slow to take over.
_TRIES = 3

# Takes the current configuration and the ids of the healthy members, including the leader.
MembershipPlanner = Callable[[Configuration, frozenset[int]], MembershipChange]


class Reconfiguration:
    """Makes one membership change at a time.

    `add`, `remove`, `update` and `promote` raise NotLeader when this member does not lead, or loses its
    leadership before the change is committed.
    """

    def __init__(self, driver: RaftDriver, settings: MemberSettings) -> None:
        self._driver = driver
        self._core = driver.core
        # Two heartbeat intervals.
        self._retry_seconds = 2 * settings.heartbeat_ticks * settings.tick_ms / 1000
        # The longest election timeout.
        self._election_seconds = 2 * settings.election_ticks * settings.tick_ms / 1000
        self._lock = asyncio.Lock()
        self._loop = asyncio.get_running_loop()
        # `_wait` awaits this future, and `notify` completes and replaces it. `_waiters` counts those waits.
        self._changed: asyncio.Future[None] = self._loop.create_future()
        self._waiters = 0

    async def add(self, request: pb.MemberAdd) -> pb.Answer:
        """Adds a member, as a voter or as a learner. Raises: MembershipRefused."""
        member = decode_member(request.member)
        return await self._change(
            lambda current, active: plan_add(current, member, learner=request.learner, active=active)
        )

    async def remove(self, member: int) -> pb.Answer:
        """Removes a member.

        A leader that is asked to remove itself first transfers its leadership, if another member can lead. It
        then raises NotLeader, so that the client sends the request to the new leader.

        Raises: MembershipRefused.
        """
        if member == self._core.node and await self.step_down():
            raise NotLeader(self._core.leader)
        return await self._change(lambda current, active: plan_remove(current, member, active=active))

    async def update(self, request: pb.MemberInfo) -> pb.Answer:
        """Replaces a member's name and addresses. Raises: MembershipRefused."""
        member = decode_member(request)
        return await self._change(lambda current, active: plan_update(current, member))

    async def promote(self, member: int) -> pb.Answer:
        """Makes a learner a voter. Raises: MembershipRefused."""
        # `caught_up` is true for any healthy learner, because the core checks how far its log is behind.
        return await self._change(
            lambda current, active: plan_promote(current, member, caught_up=member in active, active=active)
        )

    async def transfer_leadership(self, to: int) -> pb.Answer:
        """Transfers the leadership to member `to`, or with 0 to a healthy voter that the core chooses.

        Raises: NotLeader; CannotLead; StoreUnavailable on timeout.
        """
        tries = 1
        while to != self._core.node:
            try:
                await self._driver.call_core(lambda core: core.transfer_leadership(to))
                await self._wait_for_new_leader()
                break
            except NotCaughtUp as error:
                if tries == _TRIES or to not in {0, *self._core.configuration.voters}:
                    raise CannotLead(str(error)) from None
                await asyncio.sleep(self._retry_seconds)
            except StoreUnavailable:
                if tries == _TRIES:
                    raise
            tries += 1
        return self._answer()

    async def step_down(self) -> bool:
        """Tries once to transfer the leadership to any member. Returns whether this one no longer leads."""
        try:
            await self._driver.call_core(lambda core: core.transfer_leadership())
            await self._wait_for_new_leader()
        except (NotCaughtUp, NotLeader, StoreUnavailable):
            pass
        return self._core.role is not RaftRole.LEADER

    async def _wait_for_new_leader(self) -> None:
        try:
            async with asyncio.timeout(self._election_seconds):
                while self._core.role is RaftRole.LEADER:
                    await self._wait()
        except TimeoutError:
            raise StoreUnavailable("no other member took over in time: this one still leads") from None

    async def _change(self, plan: MembershipPlanner) -> pb.Answer:
        async with self._lock:
            tries = 1
            while True:
                try:
                    term, index = await self._driver.call_core(lambda core: _propose_change(core, plan))
                    break
                except (UnhealthyCluster, LearnerNotReady, NotCaughtUp) as error:
                    if tries == _TRIES:
                        if isinstance(error, NotCaughtUp):
                            raise LearnerNotReady(str(error)) from None
                        raise
                    tries += 1
                except ChangePending:
                    # An earlier leader's change, or the first entry of this term, is not committed yet.
                    pass
                await asyncio.sleep(self._retry_seconds)
            await self._wait_applied(term, index)
            return self._answer()

    async def _wait_applied(self, term: int, index: int) -> None:
        """Waits until the entry at `index` is applied, and so is the final configuration of the change.

        A change of the voters first goes through a joint configuration, which has both old and new voters.
        """
        core = self._core
        driver = self._driver
        while True:
            applied, _state_machine = driver.applied_state()
            if (
                applied.index >= index
                and applied.configuration == core.configuration
                and not applied.configuration.is_joint
            ):
                return
            if core.term != term or core.role is not RaftRole.LEADER:
                raise NotLeader(core.leader)
            await self._wait()

    def _answer(self) -> pb.Answer:
        return pb.Answer(configuration=configuration_to_wire(self._core.configuration))

    async def _wait(self) -> None:
        self._waiters += 1
        try:
            await asyncio.shield(self._changed)
        finally:
            self._waiters -= 1

    def notify(self) -> None:
        """Wakes the waiting requests, after a change of role, term or leader, or newly applied entries."""
        if self._waiters:
            changed, self._changed = self._changed, self._loop.create_future()
            changed.set_result(None)


def _propose_change(core: RaftCore, plan: MembershipPlanner) -> tuple[int, int]:
    """Proposes the planned change, and returns the term and the index of the entry to wait for."""
    if core.role is not RaftRole.LEADER:
        raise NotLeader(core.leader)
    active = frozenset((core.node, *(each.node for each in core.progress() if each.is_healthy)))
    change = plan(core.configuration, active)
    if not has_effect(core.configuration, change):
        # The configuration is already as requested, but may not be applied yet: wait for the log's end.
        return core.term, core.last_index
    return core.term, core.change_membership(change.voters, change.learners, change.context)
