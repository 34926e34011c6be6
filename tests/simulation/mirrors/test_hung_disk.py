"""A volume continues while one of its disks hangs. Random faults only show that it is safe meanwhile."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.nodes.disk_failure import DISK_HUNG
from tests.simulation.mirrors.world import World


@pytest.fixture(params=range(1, 4))
def world(request: pytest.FixtureRequest) -> World:
    made = World(request.param)
    made.play(turbulent_seconds=0)
    made.run_for(10)
    return made


def pair(world: World) -> tuple[str, str]:
    return world.store.record.primary, world.store.record.mirror.peer


def hang(world: World, node: str, noticed_after_seconds: int) -> None:
    until_ns = world.disk_hangs_until_ns[node] = world.now_ns + 100 * NS_PER_SECOND
    noticed_ns = world.now_ns + noticed_after_seconds * NS_PER_SECOND
    world.disk_conditions[node] = DISK_HUNG, range(noticed_ns, until_ns)


def writes_within(world: World, seconds: int) -> int:
    before = world.ledger.acknowledged
    world.run_for(seconds)
    return world.ledger.acknowledged - before


@pytest.mark.parametrize("role", [0, 1], ids=["primary", "peer"])
def test_writes_continue_within_a_minute(world: World, role: int) -> None:
    hang(world, pair(world)[role], noticed_after_seconds=30)
    world.run_for(5)
    assert not writes_within(world, 25)
    assert writes_within(world, 30)
    world.play(turbulent_seconds=0)


@pytest.mark.parametrize("delays", [(30, 60), (60, 30)])
def test_no_copy_is_given_up_for_one_whose_hang_is_noticed_later(
    world: World, delays: tuple[int, int]
) -> None:
    link = world.store.record.mirror.link
    for node, seconds in zip(pair(world), delays, strict=True):
        hang(world, node, seconds)
    world.run_for(120)
    assert world.store.record.mirror.link == link
    assert writes_within(world, 30)
