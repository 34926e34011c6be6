"""Nodes that reach other masters, but not the leader: they are relayed, and never taken for dead."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from orchestra.objects.kinds import POD
from tests.simulation.cluster import builders
from tests.simulation.cluster.masters import Master
from tests.simulation.cluster.scenes import play, wants
from tests.simulation.cluster.wire import SILENCE_SECONDS
from tests.simulation.cluster.world import World
from tests.variants import exhaustive_except


def leader(world: World) -> Master:
    found = world.masters.leader()
    assert found is not None
    return found


def detours(world: World) -> dict[str, tuple[list[str], str]]:
    plane = leader(world).control_plane
    assert plane is not None
    return {each.node: (list(each.unreached), each.relay) for each in plane.hub.reachability.detours()}


async def with_pods(world: World) -> None:
    await world.user.create(builders.deployment("web", 10))
    await world.converge()
    # By then every agent knows all masters.
    await world.sleep(11.0)


@contextmanager
def nothing_is_lost(world: World) -> Iterator[None]:
    """No node counts as lost at this leader, and no pod is written."""
    before = {pod.metadata.uid: pod.metadata.resourceVersion for pod in world.state.of(POD)}
    plane, lost = leader(world).control_plane, []
    assert plane is not None
    states = plane.liveness.nodes
    plane.liveness.subscribe(lambda name: None if states()[name].connected else lost.append(name))
    yield
    assert not lost
    assert {pod.metadata.uid: pod.metadata.resourceVersion for pod in world.state.of(POD)} == before


async def relayed(world: World, way: str = "both") -> Master:
    """Cuts n1 from the leader. Returns the master that relays it."""
    first = leader(world)
    world.network.cut("n1", first.name, way)
    await world.sleep(8.0)
    ((unreached, relay),) = detours(world).values()
    assert unreached == [first.address]
    return next(master for master in world.masters.nodes.values() if master.name == relay)


@pytest.mark.parametrize("way", exhaustive_except(["up", "down"], ["both", "up", "down"]))
def test_a_node_without_the_leader_is_relayed_until_it_reaches_it_again(way: str) -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        first = leader(world)
        with nothing_is_lost(world):
            await relayed(world, way)
            await world.sleep(15.0)
            world.network.join("n1")
            await world.sleep(8.0)
        assert leader(world) is first
        assert not detours(world)
        assert [link.master for link in world.network.links("n1")] == [first.name]

    play(story, masters=3)


RELAY_ENDS = ["killed", "stopped", "frozen", "cut from the leader"]


@pytest.mark.parametrize("end", exhaustive_except(["killed", "frozen"], RELAY_ENDS))
def test_the_end_of_a_relay_is_not_the_end_of_its_nodes(end: str) -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        with nothing_is_lost(world):
            relay = await relayed(world)
            assert relay.process is not None
            if end == "killed":
                relay.kill()
            elif end == "stopped":
                relay.stop()
            elif end == "frozen":
                relay.process.stopped = True
            else:
                world.masters.network.cut(relay.id, leader(world).id)
                world.masters.network.cut(leader(world).id, relay.id)
            await world.sleep(15.0)
        assert detours(world)["n1"][1] not in ("", relay.name)
        world.masters.heal()

    play(story, masters=3)


@pytest.mark.parametrize("silently", [False, True])
def test_a_relayed_node_that_dies_is_missed_as_soon_as_any_other(silently: bool) -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        await relayed(world)
        plane = leader(world).control_plane
        assert plane is not None
        await world.nodes["n1"].lose_power(silently=silently)
        await world.sleep(0.2 + SILENCE_SECONDS * silently)
        assert not plane.liveness.nodes()["n1"].connected

    play(story, masters=3)


def test_a_node_that_misses_a_follower_says_so_when_it_is_asked_and_until_that_is_over() -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        first = leader(world)
        follower = next(master for master in world.masters.nodes.values() if master is not first)
        assert first.process is not None
        assert first.control_plane is not None
        world.network.cut("n1", follower.name)
        asking = first.process.start(first.control_plane.hub.reachability.try_masters(), "doctor")
        await world.until(wants(asking.done, "the answers"), 4.0)
        assert detours(world) == {"n1": ([follower.address], "")}
        world.network.join("n1")
        await world.sleep(7.0)
        assert not detours(world)

    play(story, masters=3)


def test_a_leader_that_no_node_reaches_hands_over_once() -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        first, terms = leader(world), len(world.masters.leaders)
        with nothing_is_lost(world):
            for name in world.nodes:
                world.network.cut(name, first.name, "up")
            await world.until(wants(lambda: world.masters.leader() not in (None, first), "a hand-over"), 20.0)
            await world.sleep(30.0)
        assert len(world.masters.leaders) == terms + 1
        assert detours(world) == dict.fromkeys(world.nodes, ([first.address], ""))

    play(story, masters=3)


def test_the_lead_stays_where_it_is_when_all_nodes_are_off() -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        terms = len(world.masters.leaders)
        for node in world.nodes.values():
            await node.lose_power(silently=True)
        await world.sleep(30.0)
        assert len(world.masters.leaders) == terms

    play(story, masters=3)


@pytest.mark.parametrize("fault", ["slow_share", "full", "hangs"])
def test_no_node_is_lost_over_the_masters_disks(fault: str) -> None:
    async def story(world: World) -> None:
        await with_pods(world)
        first = leader(world)
        with nothing_is_lost(world):
            for master in world.masters.nodes.values() if fault == "slow_share" else (first,):
                setattr(master.disk, fault, 0.1 if fault == "slow_share" else True)
            for number in range(30):
                await world.user.create(builders.deployment(f"d{number}", 0))
                await world.sleep(0.5)
            if fault == "hangs":
                assert leader(world) is first, "for 30 s, the disk may be only saturated"
                await world.sleep(20.0)
        assert (leader(world) is first) == (fault == "slow_share")
        world.masters.heal()

    play(story, masters=3)
