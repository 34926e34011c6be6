"""Groups of members in one process, on real disks."""

import asyncio
from pathlib import Path

from orchestra.base.clock import Clock
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.persistence.disk import Disk
from orchestra.store.raft.model import Configuration, RaftRole
from orchestra.store.replication.member import Member
from orchestra.store.replication.membership import CannotLead, encode_membership
from orchestra.store.replication.settings import MemberSettings
from orchestra.store.replication.storage.bootstrap import Bootstrap, several_members
from tests.unit.store.replication.links import Network
from tests.unit.store.replication.members import LoopIo, open_member
from tests.waiting import until

WAIT_SECONDS = 60
SETTINGS = MemberSettings(tick_ms=10, resend_ms=60, propose_timeout_ms=8000)
# Short election timeouts, for tests in which the leader is not disturbed.
QUICK = MemberSettings(tick_ms=10, election_ticks=3, heartbeat_ticks=1)


def address(name: str) -> str:
    return f"10.0.0.{name.removeprefix('m')}:7071"


class Group:
    """Members m1, m2 … of one cluster."""

    def __init__(self, path: Path, size: int = 3, settings: MemberSettings = SETTINGS) -> None:
        self.path = path
        self.settings = settings
        self.network = Network()
        self.names = [f"m{number}" for number in range(1, size + 1)]
        self.members: dict[str, Member] = {}
        self.disks: dict[str, Disk] = {}
        self.log_ios: dict[str, LoopIo] = {}
        self.clocks: dict[str, Clock] = {}
        self.bootstraps: dict[str, Bootstrap] = {}

    def bootstrap(self, name: str) -> Bootstrap:
        return several_members({name: [address(name)] for name in self.names}, name)

    async def __aenter__(self) -> "Group":
        await asyncio.gather(*(self.start(name, self.bootstrap(name)) for name in self.names))
        return self

    async def __aexit__(self, *_: object) -> None:
        self.network.heal()
        for name in list(self.members):
            await self.kill(name)

    async def start(self, name: str, bootstrap: Bootstrap | None = None) -> Member:
        """Starts a member; one that has run before needs no bootstrap."""
        if bootstrap is not None:
            self.bootstraps[name] = bootstrap
        bootstrap = self.bootstraps[name]
        member = await open_member(
            self.path / name,
            name,
            log_io=self.log_ios.get(name),
            clock=self.clocks.get(name),
            disk=self.disks.get(name),
            settings=self.settings,
            bootstrap=bootstrap,
            transport=self.network.end(bootstrap.member_id),
        )
        self.members[name] = member
        return member

    async def stop(self, name: str) -> None:
        """Closes a member, which transfers its leadership."""
        await self.members.pop(name).close()

    async def kill(self, name: str) -> None:
        """Disconnects a member at once, then closes it."""
        member = self.members.pop(name)
        self.network.ends[id_of(member)].break_off()
        await member.close()

    async def leader(self) -> Member:
        """Waits for a leader that serves requests; returns it."""
        return (await until(self._leaders, what="a leader"))[0]

    def _leaders(self) -> list[Member]:
        led = [
            each
            for each in self.members.values()
            if each.leading_term and id_of(each) not in self.network.cut
        ]
        newest = max((each.leading_term for each in led), default=0)
        return [each for each in led if each.leading_term == newest]

    async def followers(self) -> list[Member]:
        leader = await self.leader()
        await until(lambda: all(each.leader == leader.leader for each in self.members.values()))
        return [each for each in self.members.values() if each is not leader]

    async def hand_over(self, to: Member) -> None:
        """Makes a member lead. Retries while it is behind or slow."""
        other = next(each for each in self.members.values() if each is not to)

        async def move() -> bool:
            if not leads(to):
                await other.move_leader(id_of(to))
            return leads(to)

        await until(move, what=f"{to.name} to lead", retry_on=(CannotLead, StoreUnavailable))

    async def equal(self) -> None:
        """Waits until all members have applied the same entries."""
        await until(lambda: len({each.machine.applied_index for each in self.members.values()}) == 1)

    async def join(self, name: str, *, learner: bool = True) -> Member:
        """Adds a member and starts it."""
        leader = await self.leader()
        info = await leader.add_member(name, [address(name)], learner)
        configuration = Configuration(frozenset(), context=encode_membership(leader.membership()))
        return await self.start(name, Bootstrap(leader.cluster_id, info.id, name, configuration))


def id_of(member: Member) -> int:
    return int(member.member_id, 16)


def leads(member: Member) -> bool:
    return member.status().role is RaftRole.LEADER
