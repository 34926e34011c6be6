"""DaemonSets under faults of nodes and masters."""

import pytest

from orchestra.control.controllers.workloads.plans import daemon_sets
from orchestra.control.controllers.workloads.plans.daemon_set_rollouts import DaemonRollout
from orchestra.objects.kinds import DAEMON_SET, POD
from orchestra.pb import meta
from tests.seeds import seeds
from tests.simulation.cluster.daemons import daemon_set, settled, update, updates_under_faults
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.world import Failed, World, simulate


@pytest.mark.parametrize("seed", seeds())
def test_updates_under_faults(seed: int) -> None:
    simulate(seed, updates_under_faults, masters=3, skewed=True)


def test_an_update_that_ignores_its_limit_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DaemonRollout, "update_budget", lambda self: 1)
    with pytest.raises(Failed, match="beyond the update's limit"):
        simulate(1, updates_under_faults)


def test_a_pod_beside_one_that_stops_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    real = daemon_sets._plan_without_surge
    monkeypatch.setattr(
        daemon_sets, "_plan_without_surge", lambda *given: real(*given[:-1], has_terminating_pod=False)
    )
    with pytest.raises(Failed, match="one too many"):
        simulate(1, updates_under_faults)


def versions(world: World) -> str:
    """Of the pods, in the order of their nodes."""
    return "".join(
        p.metadata.annotations["version"] for p in sorted(pods(world, "d"), key=lambda p: p.spec.nodeName)
    )


def test_a_lost_node_keeps_its_pod_and_is_updated_when_it_returns() -> None:
    async def story(world: World) -> None:
        await world.user.create(daemon_set("d"))
        await settled(world)
        world.network.partition("n1")
        await world.sleep(20.0)
        await update(world, "d", 2)
        await world.until(
            wants(lambda: versions(world) == "122" and ready(world, "d") == 2, "the update"), 20.0
        )
        world.network.join("n1")
        await settled(world)

    simulate(1, story, nodes=3)


def test_a_node_that_refuses_pods_backs_off_alone() -> None:
    async def story(world: World) -> None:
        refused: set[str] = set()
        world.nodes["n1"].refuses = lambda pod: refused.add(pod.metadata.uid) or True
        await world.user.create(daemon_set("d"))
        await world.sleep(20.0)
        # The first, three at once, and one after each of 1, 2, 4 and 8 s.
        assert len(refused) == 8
        assert sorted(pod.status.phase for pod in world.state.of(POD)) == ["Failed", "Running"]
        (failure,) = world.state.get(DAEMON_SET, "default", "d").status.conditions
        assert "node n1" in failure.message
        await world.user.delete(POD, "default", pods(world, "d")[0].metadata.name)
        await world.until(wants(lambda: ready(world, "d") == 1, "the other node's pod"), 3.0)
        world.nodes["n1"].refuses = lambda pod: False
        await settled(world)

    simulate(1, story, nodes=2)


def test_orphans_are_adopted_without_a_restart() -> None:
    async def story(world: World) -> None:
        await world.user.create(daemon_set("d"))
        await settled(world)
        before = {pod.metadata.uid for pod in pods(world, "d")}
        await world.user.delete(DAEMON_SET, "default", "d", meta.DeleteOptions(propagationPolicy="Orphan"))
        await world.converge()
        await world.user.create(daemon_set("d"))
        await settled(world)
        assert {pod.metadata.uid for pod in pods(world, "d")} == before

    simulate(1, story, nodes=2)
