"""A silent original does not stand in its temporary replica's way, and the replica destroys nothing."""

import pytest

from orchestra.objects.kinds import NODE
from orchestra.pb import core, meta, scheduling
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import play, pods, ready, wants
from tests.simulation.cluster.state import is_ready


def uids(world, app="web"):
    return {pod.metadata.uid for pod in pods(world, app)}


def is_replaced(world, before, node):
    def check():
        elsewhere = [pod for pod in pods(world, "web") if pod.spec.nodeName not in ("", node)]
        return len(elsewhere) == ready(world, "web") == len(before)

    return wants(check, "a ready temporary replica")


@pytest.mark.parametrize("obstacle", ["quota", "anti-affinity", "spreading"])
def test_the_original_does_not_count(obstacle):
    async def story(world):
        web = builders.deployment("web", 1 if obstacle == "anti-affinity" else 3)
        spec = web.spec.template.spec
        if obstacle == "quota":
            hard = {"pods": "3", "count/pods": "3", "cpu": "600m"}
            quota = {"hard": {name: meta.Quantity(string=amount) for name, amount in hard.items()}}
            await world.user.create(core.ResourceQuota(metadata=web.metadata, spec=quota))
        elif obstacle == "anti-affinity":
            # All nodes are in one zone.
            terms = spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution
            terms.add(topologyKey="zone", labelSelector=web.spec.selector)
        else:
            for name in world.nodes:
                await world.user.mutate(
                    NODE, "", name, lambda live: live.metadata.labels.update(rack=live.metadata.name)
                )
            spec.topologySpreadConstraints.add(
                maxSkew=1,
                topologyKey="rack",
                whenUnsatisfiable="DoNotSchedule",
                labelSelector=web.spec.selector,
            )
        await world.user.create(web)
        await world.converge()
        before = uids(world)
        node = pods(world, "web")[0].spec.nodeName
        world.network.partition(node)
        await world.until(is_replaced(world, before, node), 4.0)
        world.network.join(node)
        await world.converge(15.0)
        assert uids(world) == before

    play(story, nodes=3)


def test_a_temporary_replica_preempts_only_after_the_eviction_of_its_original():
    async def story(world):
        await world.user.create(scheduling.PriorityClass(metadata={"name": "high"}, value=1000))
        web = builders.deployment("web", 1)
        web.spec.template.spec.priorityClassName = "high"
        await world.user.create(web)
        await world.user.create(builders.pod("notebook"))
        await world.converge()
        (original,) = pods(world, "web")
        world.network.partition(original.spec.nodeName)
        await world.sleep(290.0)
        assert (ready(world, "notebook"), len(pods(world, "web"))) == (1, 2)
        await world.until(wants(lambda: ready(world, "web") == 1, "the preemption"), 30.0, 0.5)

    play(story, nodes=2, capacity={"cpu": "300m", "memory": "8Gi", "pods": "24"}, seeds=range(1))


def test_the_original_outlives_a_temporary_replica_whose_node_falls_silent_too():
    async def story(world):
        await world.user.create(builders.deployment("web", 1))
        await world.converge()
        before = uids(world)
        for count in (2, 3, 3):
            for pod in pods(world, "web"):
                world.network.partition(pod.spec.nodeName)
            await world.sleep(10.0)
            assert (ready(world, "web"), len(pods(world, "web"))) == (1, count)
        world.network.cuts.clear()
        await world.converge(20.0)
        assert uids(world) == before

    play(story, nodes=6)


def test_the_node_of_a_temporary_replica_may_flap_without_a_storm():
    async def story(world):
        await world.user.create(builders.deployment("web", 1))
        await world.converge()
        world.network.partition(pods(world, "web")[0].spec.nodeName)
        await world.sleep(10.0)
        (replica,) = filter(is_ready, pods(world, "web"))
        seen = set()
        for _ in range(6):
            world.network.partition(replica.spec.nodeName)
            await world.sleep(10.0)
            seen |= uids(world)
            world.network.join(replica.spec.nodeName)
            await world.sleep(10.0)
        assert replica.metadata.uid in uids(world)
        assert len(seen) == 4

    play(story)


def test_a_temporary_replica_serves_until_its_original_is_ready_again():
    async def story(world):
        await world.user.create(builders.deployment("web", 1, ready_ms="10000"))
        await world.converge()
        before = uids(world)
        node = world.nodes[pods(world, "web")[0].spec.nodeName]
        await node.lose_power(silently=True)
        await world.until(is_replaced(world, before, node.name), 30.0)
        node.start_agent()
        for _ in range(120):
            await world.sleep(0.25)
            assert ready(world, "web")
        assert uids(world) == before

    play(story, nodes=3)
