"""Groups on the hardware that people have: disks that are slow, hang or are full, and links that carry one way.

The random worlds check that nothing is lost under these faults. These check that the group goes on serving.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import Any

import pytest

from orchestra.store.kv.contract import NoSpace, StoreUnavailable
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.replication.health import CATCHING_UP, DISK_FULL, DISK_HANGS, SLOW_DISK
from orchestra.store.replication.member import Member
from tests.seeds import seeds
from tests.simulation.group.failover import quiet, world_of
from tests.simulation.group.node import Node
from tests.simulation.group.world import World

Scene = Callable[[World], Coroutine[Any, Any, None]]
Request = Callable[[Member], Awaitable[object]]

# A request that needs no disk is answered by then, and so is one that only waits for a hand-over.
PROMPT_SECONDS = 0.5


def play(scene: Scene, seed: int, voters: int = 3) -> None:
    world = world_of(seed, voters, 0.002)
    world.clients_each = 0
    world.play(scene)


def member_of(node: Node) -> Member:
    assert node.member is not None
    return node.member


def reason_of(node: Node) -> str:
    condition = member_of(node).disk_condition()
    return condition.reason if condition else ""


def write(member: Member) -> Awaitable[object]:
    return member.store.txn(Txn(success=(Put(b"ledger", b"line"),)))


def read(member: Member) -> Awaitable[object]:
    return member.store.range(Range(b"ledger"))


class Caller:
    """Makes a request of a member again and again, in that member's process."""

    def __init__(self, world: World, node: Node, request: Request, pause: float = 0.5) -> None:
        self.answers = 0
        self.longest = 0.0
        self.errors: list[StoreUnavailable] = []
        assert node.process is not None
        node.process.start(self._run(world, member_of(node), request, pause), "caller")

    async def _run(self, world: World, member: Member, request: Request, pause: float) -> None:
        while not world.quiet:
            began = world.timeline.now
            try:
                await request(member)
                self.answers += 1
            except StoreUnavailable as error:
                self.errors.append(error)
            self.longest = max(self.longest, world.timeline.now - began)
            await asyncio.sleep(pause)


def all_served(callers: list[Caller], within: float) -> None:
    for caller in callers:
        assert caller.answers
        assert not caller.errors
        assert caller.longest < within


@pytest.mark.parametrize("seed", seeds())
@pytest.mark.parametrize("share", [0.1, 1.0])
def test_slow_disks_make_writes_slow_and_nothing_else(seed: int, share: float) -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        terms, nodes = len(world.leaders), world.up()
        assert leader.process is not None
        granting = leader.process.start(member_of(leader).store.lease_grant(5), "grant")
        await asyncio.sleep(0.5)
        lease = granting.result()
        for node in nodes:
            node.disk.slow_share = share
        writers = [Caller(world, node, write) for node in nodes]
        others = [Caller(world, node, read) for node in nodes]
        others += [Caller(world, node, lambda member: member.store.lease_keep_alive(lease)) for node in nodes]
        await asyncio.sleep(30.0)
        assert len(world.leaders) == terms
        all_served(others, PROMPT_SECONDS)
        assert all(writer.answers for writer in writers)
        assert [reason_of(node) for node in nodes] == [SLOW_DISK] * 3
        assert [each.reason for each in member_of(leader).lagging_followers().values()] == [SLOW_DISK] * 2

    play(scene, seed)


def test_a_slow_disk_does_not_hide_that_its_member_is_far_behind() -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        next(node for node in world.up() if node is not leader).disk.slow_share = 1.0

        async def wait_for(reason: str) -> None:
            for _ in range(200):
                await asyncio.sleep(0.05)
                if [each.reason for each in member_of(leader).lagging_followers().values()] == [reason]:
                    return
            pytest.fail(f"no follower is reported as {reason}")

        Caller(world, leader, write)
        await wait_for(SLOW_DISK)
        for _ in range(50):
            Caller(world, leader, write, pause=0.001)
        await wait_for(CATCHING_UP)

    play(scene, 1)


@pytest.mark.parametrize("leads", [True, False])
def test_one_slow_disk_of_three_delays_no_write(leads: bool) -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        next(node for node in world.up() if (node is leader) == leads).disk.slow_share = 1.0
        callers = [Caller(world, node, write) for node in world.up()]
        await asyncio.sleep(10.0)
        all_served(callers, PROMPT_SECONDS)
        assert world.leader() is leader

    play(scene, 1)


@pytest.mark.parametrize("seed", seeds())
@pytest.mark.parametrize(("voters", "fast"), [(3, 0), (3, 1), (5, 0), (5, 2)])
def test_an_election_ends_although_every_sync_outlasts_its_timeout(seed: int, voters: int, fast: int) -> None:
    async def scene(world: World) -> None:
        (await quiet(world)).kill()
        for node in world.up()[fast:]:
            node.disk.slow_share = 1.0
        await asyncio.sleep(20.0)
        assert any(member_of(node).leading_term for node in world.up())

    play(scene, seed, voters)


@pytest.mark.parametrize("seed", seeds())
@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize(("fault", "reason"), [("full", DISK_FULL), ("hangs", DISK_HANGS)])
def test_a_member_whose_disk_takes_nothing_does_not_lead_and_still_serves(
    seed: int, leads: bool, fault: str, reason: str
) -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        broken = next(node for node in world.up() if (node is leader) == leads)
        setattr(broken.disk, fault, True)
        callers = [Caller(world, node, request, 0.1) for node in world.up() for request in (write, read)]
        await asyncio.sleep(15.0)
        if leads and fault == "hangs":
            assert world.leader() is broken, "the disk may be only saturated"
            await asyncio.sleep(20.0)
        all_served(callers, PROMPT_SECONDS)
        now = world.leader()
        assert now is not None
        assert now is not broken
        assert member_of(broken).leader == now.id
        assert broken.id not in (member_of(now).active_member_ids() or [broken.id])
        assert reason_of(broken) == reason

        broken.disk.repair()
        await asyncio.sleep(1.0)
        # It counts for a majority again.
        now.kill()
        later = Caller(world, broken, write)
        await asyncio.sleep(3.0)
        all_served([later], 2.0)

    play(scene, seed)


def test_a_leader_does_not_wait_for_its_disk_while_its_memory_fills() -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        leader.disk.hangs = True
        assert leader.process is not None

        async def fill() -> None:
            for _ in range(34):
                await member_of(leader).store.txn(Txn(success=(Put(b"ledger", bytes(1 << 20)),)))

        filling = leader.process.start(fill(), "fill")
        await asyncio.sleep(15.0)
        filling.result()
        assert world.leader() not in (None, leader)
        leader.disk.repair()

    play(scene, 1)


@pytest.mark.parametrize(("seconds", "errors"), [(20.0, 0), (35.0, 1)])
def test_a_single_member_lets_a_write_wait_30_seconds_for_its_disk(seconds: float, errors: int) -> None:
    async def scene(world: World) -> None:
        only = await quiet(world)
        only.disk.hangs = True
        writer = Caller(world, only, write)
        await asyncio.sleep(seconds)
        only.disk.repair()
        await asyncio.sleep(1.0)
        assert writer.answers
        assert len(writer.errors) == errors

    play(scene, 1, voters=1)


def test_a_leader_that_nobody_can_replace_serves_reads_and_names_its_full_disk() -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        for node in world.up():
            node.disk.full = True
        writer, readers = Caller(world, leader, write), [Caller(world, node, read) for node in world.up()]
        await asyncio.sleep(10.0)
        all_served(readers, PROMPT_SECONDS)
        assert not writer.answers
        assert isinstance(writer.errors[-1], NoSpace)

    play(scene, 1)


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize("way", ["deaf", "mute"])
def test_a_member_behind_a_one_way_link_knows_that_it_cannot_serve(leads: bool, way: str) -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        alone = next(node for node in world.up() if (node is leader) == leads)
        others = [node for node in world.up() if node is not alone]
        for other in others:
            world.network.cut(*((other.id, alone.id) if way == "deaf" else (alone.id, other.id)))
        Caller(world, alone, read)
        await asyncio.sleep(2.0)
        assert member_of(alone).contact.problem
        await asyncio.sleep(2.0)
        assert [member_of(node).contact.problem for node in others] == ["", ""]
        world.network.repair()
        await asyncio.sleep(2.0)
        assert not member_of(alone).contact.problem

    play(scene, 1)


def test_a_member_with_a_full_disk_keeps_only_so_much_in_memory_and_catches_up_later() -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        full = next(node for node in world.up() if node is not leader)
        core = member_of(full).core
        core._state.settings = replace(core._state.settings, unwritten_bytes_max=500)
        full.disk.full = True
        Caller(world, leader, write, 0.05)
        Caller(world, full, read)
        await asyncio.sleep(10.0)
        assert core.last_index - core.durable < 20
        assert member_of(full).contact.problem
        full.disk.repair()
        await asyncio.sleep(3.0)
        assert not member_of(full).contact.problem

    play(scene, 1)


def test_a_process_that_stood_still_during_a_write_does_not_blame_its_disk() -> None:
    async def scene(world: World) -> None:
        leader = await quiet(world)
        node = next(node for node in world.up() if node is not leader)
        assert node.process is not None
        node.disk.hangs = True
        Caller(world, leader, write)
        await asyncio.sleep(0.1)
        node.process.stopped = True
        await asyncio.sleep(10.0)
        node.disk.hangs = node.process.stopped = False
        await asyncio.sleep(1.0)
        assert not reason_of(node)

    play(scene, 1)
