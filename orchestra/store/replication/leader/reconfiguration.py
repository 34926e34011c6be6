"""Membership changes and leadership transfer, which the leader does on request."""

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
    changes,
    decode_member,
    plan_add,
    plan_promote,
    plan_remove,
    plan_update,
)
from orchestra.store.replication.raft_loop.driver import Driver
from orchestra.store.replication.settings import MemberSettings

# The leader may not have heard from a new member yet, and a busy one may take over slowly.
_TRIES = 3

Plan = Callable[[Configuration, frozenset[int]], MembershipChange]


class Reconfiguration:
    """Makes one membership change at a time.

    Every call raises NotLeader when this member does not lead, or loses its leadership before the change is
    committed.
    """

    def __init__(self, driver: Driver, settings: MemberSettings) -> None:
        self._driver = driver
        self._core = driver.core
        self._retry_seconds = 2 * settings.heartbeat_ticks * settings.tick_ms / 1000
        self._election_seconds = 2 * settings.election_ticks * settings.tick_ms / 1000
        self._lock = asyncio.Lock()
        self._loop = asyncio.get_running_loop()
        self._changed: asyncio.Future[None] = self._loop.create_future()
        self._waiters = 0

    async def add(self, request: pb.MemberAdd) -> pb.Answer:
        """Adds a member, as a voter or as a learner. Raises: MembershipRefused."""
        member = decode_member(request.member)
        return await self._change(
            lambda now, active: plan_add(now, member, learner=request.learner, active=active)
        )

    async def remove(self, member: int) -> pb.Answer:
        """A leader that is to remove itself first transfers its leadership, if another member can lead.

        Raises: MembershipRefused.
        """
        if member == self._core.node and await self.step_down():
            raise NotLeader(self._core.leader)
        return await self._change(lambda now, active: plan_remove(now, member, active=active))

    async def update(self, request: pb.MemberInfo) -> pb.Answer:
        """Replaces a member's name and addresses. Raises: MembershipRefused."""
        member = decode_member(request)
        return await self._change(lambda now, active: plan_update(now, member))

    async def promote(self, member: int) -> pb.Answer:
        """Makes a learner a voter. Raises: MembershipRefused."""
        return await self._change(
            lambda now, active: plan_promote(now, member, caught_up=member in active, active=active)
        )

    async def transfer_leadership(self, to: int) -> pb.Answer:
        """Transfers the leadership to the member `to`, or with 0 to the one that has the newest log.

        Raises: CannotLead; StoreUnavailable on timeout.
        """
        tries = 1
        while to != self._core.node:
            try:
                await self._driver.request(lambda core: core.transfer_leadership(to))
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
        """Tries once to transfer leadership to any member. Whether this one does not lead afterwards."""
        try:
            await self._driver.request(lambda core: core.transfer_leadership())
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

    async def _change(self, plan: Plan) -> pb.Answer:
        async with self._lock:
            tries = 1
            while True:
                try:
                    term, index = await self._driver.request(lambda core: _begin(core, plan))
                    break
                except (UnhealthyCluster, LearnerNotReady, NotCaughtUp) as error:
                    if tries == _TRIES:
                        raise (
                            LearnerNotReady(str(error)) if isinstance(error, NotCaughtUp) else error
                        ) from None
                    tries += 1
                except ChangePending:
                    # An earlier leader's change, or the first entry of this term, is not committed yet.
                    pass
                await asyncio.sleep(self._retry_seconds)
            await self._wait_applied(term, index)
            return self._answer()

    async def _wait_applied(self, term: int, index: int) -> None:
        """Waits until the entry is applied, and the configuration is no longer joint."""
        core = self._core
        driver = self._driver
        while True:
            mark, _ = driver.state()
            if (
                mark.index >= index
                and mark.configuration == core.configuration
                and not mark.configuration.is_joint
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
        """Called after a change of role, term or leader, and when entries were applied."""
        if self._waiters:
            changed, self._changed = self._changed, self._loop.create_future()
            changed.set_result(None)


def _begin(core: RaftCore, plan: Plan) -> tuple[int, int]:
    """Proposes the planned change; its term and the index of its entry."""
    if core.role is not RaftRole.LEADER:
        raise NotLeader(core.leader)
    active = frozenset((core.node, *(each.node for each in core.progress() if each.is_healthy)))
    change = plan(core.configuration, active)
    if not changes(core.configuration, change):
        return core.term, core.last_index
    return core.term, core.change_membership(change.voters, change.learners, change.context)
