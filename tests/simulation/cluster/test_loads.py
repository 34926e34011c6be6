"""The way of measurements from followed pods to the leader, through new leaders and lost nodes."""

import pytest

from orchestra.control.controllers.framework.pod_loads import PodLoads
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import play, pods, wants
from tests.simulation.cluster.world import World


def _set(world: World, millis: int) -> None:
    for node in world.nodes.values():
        node.load = lambda pod, container: (millis, 1 << 24)


def _follow(world: World) -> PodLoads:
    loads = world.masters.leader().control_plane.controllers.context.loads
    loads.follow("web", pods(world, "web"))
    return loads


def _cpu(loads: PodLoads, uids: list[str]) -> set[int | None]:
    """To the nearest ten, because the nodes' clocks run at rates of their own."""
    found = [loads.load_of(uid) for uid in uids]
    return {load and round(sum(cpu for cpu, _ in load.containers.values()), -1) for load in found}


def test_loads_reach_each_leader_and_end_with_their_node() -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("web", 6))
        await world.converge()
        uids = [pod.metadata.uid for pod in pods(world, "web")]
        _set(world, 100)
        loads = _follow(world)
        await world.until(wants(lambda: _cpu(loads, uids) == {100}, "not measured"), 12.0)
        await world.stay_quiet(20.0)
        _set(world, 900)
        await world.until(wants(lambda: _cpu(loads, uids) == {900}, "no rise"), 2.2)

        await world.end_master(kill=True)
        await world.start_master()
        await world.converge()
        loads = _follow(world)
        assert _cpu(loads, uids) == {None}
        await world.until(wants(lambda: _cpu(loads, uids) == {900}, "not told again"), 1.0)

        lost = [pod.metadata.uid for pod in pods(world, "web") if pod.spec.nodeName == "n2"]
        await world.nodes["n2"].lose_power(silently=False)
        await world.until(wants(lambda: _cpu(loads, lost) == {None}, "still measured"), 0.2)

    play(story)


def test_load_that_moves_between_pods_is_never_counted_twice() -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("web", 4))
        await world.converge()
        every = pods(world, "web")
        uids, busy = [pod.metadata.uid for pod in every], {every[0].metadata.uid: 600}
        for node in world.nodes.values():
            node.load = lambda pod, container: (busy.get(pod.metadata.uid, 0), 1 << 24)
        loads = world.masters.leader().control_plane.controllers.context.loads
        loads.follow("web", every[:3])

        async def highest_sum(seconds: int) -> int:
            sums = []
            for _ in range(seconds * 10):
                await world.sleep(0.1)
                sums.append(sum(load.containers["main"][0] for load in map(loads.load_of, uids) if load))
            return max(sums)

        assert await highest_sum(17) == pytest.approx(600, rel=0.05)
        # To a pod that has never been busy, back to one that has, and to one that is measured for the first time.
        for uid in (uids[1], uids[0], uids[3]):
            busy = {uid: 600}
            loads.follow("web", every if uid == uids[3] else every[:3])
            assert await highest_sum(21) == pytest.approx(600, rel=0.05)

    play(story)
