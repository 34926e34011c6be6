"""Nodes that are lost, come back, or announce a restart, with exact times."""

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import NODE, POD
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.states import ContainerState
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.node import Node
from tests.simulation.cluster.scenes import new_version, play, pods, ready, replicas, wants
from tests.simulation.cluster.state import is_ready
from tests.simulation.cluster.wire import SILENCE_SECONDS
from tests.simulation.cluster.world import World
from tests.variants import exhaustive_except

GRACE_SECONDS = ControllerSettings().grace_ms / 1000
INTERVAL_SECONDS = ControllerSettings().disrupted_eviction_interval_ms / 1000
STARTUP_SECONDS = ControllerSettings().startup_grace_ms / 1000


async def _ten(world: World) -> None:
    await world.user.create(builders.deployment("web", 10))
    await world.user.create(builders.service("web"))
    await world.converge()


def _on(world: World, *nodes: str) -> set[str]:
    return {p.metadata.uid for p in replicas(world, "web") if p.spec.nodeName in nodes}


@pytest.mark.parametrize("silently", [False, True])
def test_pods_of_a_lost_node_run_elsewhere_after_the_grace(silently: bool) -> None:
    async def story(world: World) -> None:
        await _ten(world)
        lost = _on(world, "n2")
        assert lost
        began = world.now()
        await world.nodes["n2"].lose_power(silently=silently)
        heard = SILENCE_SECONDS if silently else 0.0
        await world.until(wants(lambda: not _on(world, "n2"), "still there"), 10.0, 0.005)
        assert heard + GRACE_SECONDS <= world.now() - began <= heard + GRACE_SECONDS + 0.1
        await world.until(wants(lambda: ready(world, "web") == 10, "not replaced"), 2.0, 0.005)
        assert world.now() - began <= heard + GRACE_SECONDS + 0.3
        world.nodes["n2"].start_agent()
        await world.converge()

    play(story)


def test_a_short_absence_of_a_node_evicts_no_pod() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, *world.nodes)
        for _ in range(5):
            for node in world.nodes.values():
                await node.kill_agent()
                node.start_agent()
                await world.sleep(0.3)
        await world.converge(5.0)
        assert _on(world, *world.nodes) == before

    play(story)


def test_when_most_nodes_vanish_one_is_replaced_at_a_time() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        gone = ("n1", "n2", "n3")
        began = world.now()
        for name in gone:
            await world.nodes[name].lose_power(silently=False)
        left = []
        for turn in range(1, 4):
            await world.sleep(began + turn * INTERVAL_SECONDS - 0.5 - world.now())
            left.append(sum(bool(_on(world, name)) for name in gone))
        assert left[0] == 3
        assert left == sorted(left, reverse=True)
        assert left[2] >= 1
        # As in Kubernetes, nothing is evicted meanwhile.
        await world.sleep(400.0)
        assert {pod.spec.nodeName for pod in pods(world, "web")} >= set(gone)
        for name in gone:
            world.nodes[name].start_agent()
        await world.converge()

    play(story)


def test_when_all_nodes_vanish_at_once_and_return_nothing_was_evicted() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, *world.nodes)
        for name in world.nodes:
            world.network.partition(name)
        await world.sleep(SILENCE_SECONDS + 5.0)
        for name in world.nodes:
            world.network.join(name)
        await world.converge()
        assert _on(world, *world.nodes) == before
        assert all(pod.restart_count == 0 for node in world.nodes.values() for pod in _machines(node))

    play(story)


def test_pods_outlast_four_minutes_in_which_the_master_reaches_no_node() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, *world.nodes)
        for name in world.nodes:
            world.network.partition(name)
        await world.sleep(240.0)
        assert _on(world, *world.nodes) == before
        assert not any(map(is_ready, pods(world, "web")))
        for name in world.nodes:
            world.network.join(name)
        await world.converge()
        assert _on(world, *world.nodes) == before
        assert all(map(is_ready, pods(world, "web")))
        assert all(pod.restart_count == 0 for node in world.nodes.values() for pod in _machines(node))

    play(story)


def _machines(node: Node) -> list[ContainerState]:
    return [state for pod in node.pods.values() for state in pod.machine.state.app_containers]


def test_a_restarting_agent_keeps_its_pods() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, *world.nodes)
        await world.nodes["n1"].stop_agent()
        await world.sleep(50.0)
        assert _on(world, *world.nodes) == before
        world.nodes["n1"].start_agent()
        await world.converge()
        assert _on(world, *world.nodes) == before
        await world.nodes["n1"].stop_agent()
        await world.sleep(70.0)
        assert not _on(world, "n1")
        world.nodes["n1"].start_agent()
        await world.converge()

    play(story)


@pytest.mark.parametrize("masters", exhaustive_except([3], [1, 3]))
def test_a_new_leader_gives_nodes_time_to_connect(masters: int) -> None:
    async def story(world: World) -> None:
        await _ten(world)
        lost = _on(world, "n5")
        assert lost
        await world.nodes["n5"].lose_power(silently=False)
        await world.end_master(kill=True)
        await world.sleep(1.0)
        await world.start_master()
        assert world.record.leader_term is not None
        began = world.record.leader_term.moment
        others = [node for node in world.nodes.values() if node.name != "n5"]
        await world.until(wants(lambda: all(node.connected for node in others), "not all back"), 5.0, 0.01)
        # The grace period starts again with the last node that reconnects.
        back = world.now()
        await world.until(wants(lambda: not _on(world, "n5"), "still there"), 20.0, 0.01)
        assert began + STARTUP_SECONDS <= world.now() <= back + STARTUP_SECONDS + GRACE_SECONDS + 0.1
        world.nodes["n5"].start_agent()
        await world.converge()

    play(story, masters=masters)


@pytest.mark.parametrize("masters", exhaustive_except([1], [1, 3]))
def test_a_restart_of_the_master_evicts_no_pod_and_writes_nothing(masters: int) -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, *world.nodes)
        await world.stay_quiet(30.0)
        for kill in (True, False, True):
            revision = world.record.newest_revision
            await world.end_master(kill=kill)
            await world.sleep(0.5)
            await world.start_master()
            await world.sleep(30.0)
            written = world.record.events_between(
                revision + 1, world.record.newest_revision, b"/registry/", b"/registry0"
            )
            assert not written
        assert _on(world, *world.nodes) == before

    play(story, masters=masters)


def test_a_pod_of_a_partitioned_node_runs_once_in_the_end() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        world.network.partition("n3")
        await world.sleep(20.0)
        assert world.nodes["n3"].pods, "nobody told it to stop them"
        assert ready(world, "web") == 10
        world.network.join("n3")
        await world.converge()

    play(story)


def test_a_crash_of_one_controller_does_not_stop_the_others() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        master = world.masters.leader()
        assert master is not None
        assert master.runner is not None
        assert master.control_plane is not None
        names = [controller.name for controller in master.controllers.controllers]
        for controller in master.controllers.controllers:
            Faults.crash_at_next(controller.mailbox, "get")
        await new_version(world, "web", 2)
        await world.converge(20.0)
        Faults.crash_at_next(master.control_plane.scheduler, "_schedule")
        await new_version(world, "web", 99)
        await world.converge(20.0)
        crashed = {s.name for s in master.supervisor.status() if s.restarts}
        assert crashed <= {*(f"controller/{name}" for name in names), "scheduler"}
        assert {"scheduler", "controller/replicaset", "controller/deployment"} <= crashed

    play(story)


def test_a_cordoned_node_gets_no_pods_and_keeps_its_own() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        before = _on(world, "n1")

        def cordon(live: core.Node) -> None:
            live.spec.unschedulable = True

        await world.user.mutate(NODE, "", "n1", cordon)
        await world.sleep(1.0)
        await world.user.create(builders.replica_set("more", 12))
        await world.converge()
        assert _on(world, "n1") == before
        more = [p for p in world.state.of(POD) if p.metadata.labels.get("app") == "more"]
        assert all(p.spec.nodeName != "n1" and is_ready(p) for p in more)

    play(story)


def test_an_orderly_shutdown_moves_pods_first() -> None:
    async def story(world: World) -> None:
        await _ten(world)
        node = world.nodes["n2"]
        moved = _on(world, "n2")
        assert moved
        began = world.now()
        await node.shut_down()
        # As soon as they had ended, before the grace period was over.
        assert world.now() - began < 5.0
        assert not _on(world, "n2")
        await world.until(wants(lambda: ready(world, "web") == 10, "not replaced"), 2.0)
        node.start_agent()
        await world.converge()

    play(story)


def test_a_single_node_keeps_its_pods_across_a_reboot() -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("web", 3))
        await world.converge()
        before = _on(world, "n1")
        await world.nodes["n1"].shut_down(2)
        world.nodes["n1"].start_agent()
        await world.converge()
        assert _on(world, "n1") == before

    play(story, nodes=1)
