"""Kinds come and go while leaders die and masters start. Each planted bug must be found."""

import asyncio

import pytest

from tests.simulation.cluster.custom_kinds import KindsWorkload, release_all, unserved
from tests.simulation.cluster.mutants import planted
from tests.simulation.cluster.world import Failed, World, simulate

SECONDS = 8.0


async def failovers(world: World) -> None:
    """Three users write while one leader after the other is killed and started again."""
    ends = world.now() + SECONDS
    users = asyncio.gather(*(KindsWorkload(world, f"user {each}").run(ends, 0.1) for each in range(3)))
    while world.now() < ends and not users.done():
        await world.sleep(1.0)
        await world.end_master(kill=True)
        await world.sleep(0.2)
        await world.start_master()
    await users
    await release_all(world)
    await world.converge(60.0)
    await world.until(lambda: unserved(world), 10.0)
    await world.stay_quiet(5.0)


@pytest.mark.parametrize(
    ("seed", "masters"), [(1, 1), (2, 3), pytest.param(3, 3, marks=pytest.mark.exhaustive)]
)
def test_kinds_come_and_go_during_failovers(seed: int, masters: int) -> None:
    simulate(seed, failovers, masters=masters, nodes=1)


@pytest.mark.parametrize(
    ("bug", "said"),
    [
        ("a definition is no precondition", "without a definition that is in force"),
        pytest.param(
            "a master does not catch up", "a master does not serve it", marks=pytest.mark.exhaustive
        ),
        pytest.param("a definition goes before its objects", "is still there", marks=pytest.mark.exhaustive),
        pytest.param("names are given twice", "established with one kind", marks=pytest.mark.exhaustive),
        pytest.param(
            "an owner of an unknown kind is gone", "while its owner lives", marks=pytest.mark.exhaustive
        ),
    ],
)
def test_a_planted_bug_is_found(bug: str, said: str) -> None:
    def search() -> None:
        for seed in range(1, 10):
            simulate(seed, failovers, masters=3, nodes=1)

    with planted(bug), pytest.raises(Failed, match=said):
        search()
