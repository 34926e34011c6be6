"""Pods that must never run twice, under faults of nodes, agents and masters."""

import pytest

from orchestra.control.agents.heartbeat_intervals import LEASE_EXTENSION_MS_MAX
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.pods.fencing import AT_MOST_ONE, safe_after_ns
from tests.seeds import seeds
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.state import Violation
from tests.simulation.cluster.world import World, simulate

LEASE_MS = 6_000
ROUNDS = 12
SETTINGS = ControllerSettings(node_lease_ms=LEASE_MS)
# Any cluster has the pace of the largest, with its longer leases.
LARGE = ControllerSettings(node_lease_ms=LEASE_MS, large_nodes=0)


def running(world: World) -> list[str]:
    """Where containers of the application run."""
    return [
        f"{pod.pod.metadata.name} on {node.name}"
        for node in world.nodes.values()
        for pod in node.pods.values()
        if pod.pod.metadata.labels.get("app") == "single" and pod.running
    ]


async def start_single(world: World, *, fenced: bool = True) -> None:
    """Starts a Deployment with one replica, and fails the run whenever two of its pods run."""
    made = builders.deployment("single", 1)
    made.spec.strategy.type = "Recreate"
    made.spec.template.metadata.annotations[AT_MOST_ONE] = "true" if fenced else "false"
    began = world.invariants.tick

    def tick() -> None:
        began()
        if len(there := running(world)) > 1:
            world.fail(Violation(f"two run at the same time: {there}"))

    world.invariants.tick = tick  # type: ignore[method-assign]
    await world.user.create(made)
    await world.until(wants(lambda: ready(world, "single") == 1, "the one pod"), 20.0)


async def singles(world: World, *, fenced: bool) -> None:
    """The node of the only replica is cut off, or loses its agent or power, while masters are killed."""
    await start_single(world, fenced=fenced)
    chance = world.chance("fencing")
    for _ in range(ROUNDS):
        (pod,) = pods(world, "single") or [None]
        name = pod.spec.nodeName if pod is not None else ""
        if not name:
            await world.sleep(1.0)
            continue
        node = world.nodes[name]
        what = chance.choice(("cut", "agent", "power", "master"))
        world.trace.say(f"next: {what} at {name}")
        if what == "cut":
            world.network.partition(name)
        elif what == "agent":
            await node.kill_agent()
        elif what == "power":
            await node.lose_power(silently=chance.random() < 0.5)
        else:
            world.network.partition(name)
            await world.end_master(kill=True)
            await world.sleep(chance.uniform(0.0, 2.0))
            await world.start_master()
        await world.sleep(chance.uniform(0.0, 3 * LEASE_MS / 1000))
        world.network.join(name)
        if not node.agent_runs:
            node.start_agent()
        await world.until(wants(lambda: ready(world, "single") == 1, "one pod again"), 60.0)
    await world.converge()


@pytest.mark.parametrize("masters", [pytest.param(1, marks=pytest.mark.exhaustive), 3])
@pytest.mark.parametrize("seed", seeds())
def test_a_fenced_pod_never_runs_twice(masters: int, seed: int) -> None:
    simulate(seed, lambda world: singles(world, fenced=True), masters=masters, skewed=True, settings=SETTINGS)


def test_an_unfenced_pod_may_run_twice() -> None:
    with pytest.raises(AssertionError, match="two run at the same time"):
        simulate(1, lambda world: singles(world, fenced=False), skewed=True, settings=SETTINGS)


def test_a_fenced_pod_is_replaced_as_soon_as_it_is_safe() -> None:
    async def story(world: World) -> None:
        await start_single(world)
        (pod,) = pods(world, "single")
        await world.nodes[pod.spec.nodeName].lose_power(silently=False)
        began = world.now()
        await world.until(wants(lambda: ready(world, "single") == 1, "its replacement"), 20.0, 0.01)
        safe = safe_after_ns(LEASE_MS * 1_000_000) / 1e9
        assert safe <= world.now() - began <= safe + 1.0
        world.nodes[pod.spec.nodeName].start_agent()
        await world.converge()

    simulate(1, story, settings=SETTINGS)


def test_a_fenced_pod_of_a_large_cluster_outlasts_a_minute_without_a_leader() -> None:
    async def story(world: World) -> None:
        await start_single(world)
        before = running(world)
        await world.end_master(kill=True)
        await world.sleep(60.0)
        await world.start_master()
        await world.converge()
        assert running(world) == before

    simulate(1, story, settings=LARGE)


@pytest.mark.parametrize("masters", [1, 3])
def test_a_new_leader_waits_for_the_longer_lease_that_another_has_granted(masters: int) -> None:
    async def story(world: World) -> None:
        await start_single(world)
        (pod,) = pods(world, "single")
        before = running(world)
        world.network.partition(pod.spec.nodeName)
        await world.end_master(kill=True)
        await world.start_master()
        await world.sleep(LEASE_EXTENSION_MS_MAX / 1000)
        assert running(world) == before
        await world.until(wants(lambda: running(world) not in (before, []), "its replacement"), 60.0)
        world.network.join(pod.spec.nodeName)
        await world.converge()

    simulate(1, story, masters=masters, skewed=True, settings=LARGE)
