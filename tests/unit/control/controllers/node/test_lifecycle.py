"""The node lifecycle controller on a small cluster."""

import asyncio

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.node.plans import lifecycle as plans
from orchestra.control.controllers.node.plans.lifecycle import Disruption
from orchestra.objects.kinds import NODE, POD, REPLICA_SET
from orchestra.objects.pods.admission.default_tolerations import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.times import ns_of
from orchestra.pb import core, meta
from tests.unit.control.controllers.cluster import World, is_node_ready, replica_set


def taints(node: core.Node) -> set[tuple[str, str]]:
    return {(t.key, t.effect) for t in node.spec.taints}


async def started(world: World, replicas: int = 3) -> None:
    await world.objects.create(replica_set("web", replicas))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == replicas)


def on(world: World, node: str) -> list[core.Pod]:
    return [pod for pod in world.active(app="web") if pod.spec.nodeName == node]


async def test_a_lost_node_is_tainted_and_its_pods_are_replaced(world: World) -> None:
    await started(world)
    [victim] = on(world, "n2")
    unready: list[str] = []
    world.pods.subscribe(
        lambda old, new: (
            unready.append(new.metadata.name)
            if new is not None and any(c.reason == "NodeNotReady" for c in new.status.conditions)
            else None
        )
    )
    world.kill_node("n2")
    await world.until(NODE, "", "n2", lambda n: not is_node_ready(n) and len(taints(n)) == 2)
    await world.gone(POD, "default", victim.metadata.name)
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 3)
    assert not on(world, "n2")
    assert victim.metadata.name in unready
    node = await world.objects.get(NODE, "", "n2")
    assert taints(node) == {(UNREACHABLE_TAINT, "NoSchedule"), (UNREACHABLE_TAINT, "NoExecute")}
    assert {"NodeReady", "NodeNotReady", "TaintManagerEviction"} <= world.notes.reasons()
    world.revive_node("n2")
    await world.until(NODE, "", "n2", lambda n: is_node_ready(n) and not n.spec.taints)


async def test_a_node_whose_agent_restarts_keeps_its_pods(world: World) -> None:
    await started(world)
    [pod] = on(world, "n1")
    world.liveness.disconnected("n1", 5, world.clock.monotonic_ns())
    await world.until(NODE, "", "n1", lambda n: taints(n) == {(NOT_READY_TAINT, "NoSchedule")})
    world.revive_node("n1")
    await world.until(NODE, "", "n1", lambda n: is_node_ready(n) and not n.spec.taints)
    assert [p.metadata.uid for p in on(world, "n1")] == [pod.metadata.uid]


async def test_pods_are_ready_again_when_the_crash_of_their_agent_is_reported_late() -> None:
    world = World(ControllerSettings(node_eviction_grace_ms=60_000))
    await world.start()
    for name in ("n1", "n2", "n3"):
        await world.add_node(name)
    await started(world)
    [pod] = on(world, "n1")

    def report_containers(live: core.Pod) -> None:
        live.status.conditions.add(type="ContainersReady", status="True")

    await world.objects.mutate(POD, "default", pod.metadata.name, report_containers, subresource="status")
    instance = world.liveness.state("n1").instance
    world.kill_node("n1")
    await world.until(POD, "default", pod.metadata.name, lambda found: not is_ready(found))
    world.liveness.restart_expected("n1", instance, 60, world.clock.monotonic_ns())
    await world.until(POD, "default", pod.metadata.name, is_ready)
    world.liveness.restart_given_up("n1", instance, world.clock.monotonic_ns())
    await world.until(POD, "default", pod.metadata.name, lambda found: not is_ready(found))
    await world.stop()


async def test_eviction_slows_down_when_most_nodes_are_lost(
    world: World, settings: ControllerSettings
) -> None:
    await started(world)
    gone_at: dict[str, list[int]] = {}

    def seen(old: core.Pod | None, new: core.Pod | None) -> None:
        if new is None and old is not None:
            gone_at.setdefault(old.spec.nodeName, []).append(world.clock.monotonic_ns())

    world.pods.subscribe(seen)
    began = world.clock.monotonic_ns()
    world.kill_node("n1")
    world.kill_node("n2")
    await world.until_all(lambda: world.group.nodes.disruption is Disruption.PARTIAL, "a partial disruption")
    # One node after the other, until all pods run on the third.
    await world.until_all(lambda: len(on(world, "n3")) == 3, "replaced one node after the other")
    interval_ns = settings.disrupted_eviction_interval_ms * 10**6
    assert min(gone_at["n1"]) - began >= interval_ns
    assert min(gone_at["n2"]) - began >= 2 * interval_ns
    assert "EvictionSlowed" in world.notes.reasons()


async def test_a_deleted_node_does_not_count_as_lost(world: World) -> None:
    world.kill_node("n1")
    world.kill_node("n2")
    await world.until_all(lambda: world.group.nodes.disruption is Disruption.PARTIAL, "a partial disruption")
    await world.objects.delete(NODE, "", "n1")
    await world.until_all(lambda: world.group.nodes.disruption is Disruption.NONE, "one of two is lost")
    await world.objects.delete(NODE, "", "n3")
    await world.until_all(lambda: world.group.nodes.disruption is Disruption.FULL, "one of one is lost")


async def test_pods_stay_when_all_nodes_are_lost_and_return() -> None:
    world = World(ControllerSettings(node_eviction_grace_ms=1, disrupted_eviction_interval_ms=60_000))
    await world.start()
    for name in ("n1", "n2", "n3"):
        await world.add_node(name)
    await started(world)
    kept = {p.metadata.uid for p in world.active(app="web")}
    for name in ("n1", "n2", "n3"):
        world.kill_node(name)
    for name in ("n1", "n2", "n3"):
        await world.until(NODE, "", name, lambda n: not is_node_ready(n))
    assert world.group.nodes.disruption is Disruption.FULL
    assert all(is_ready(pod) for pod in world.active(app="web"))
    for name in ("n1", "n2", "n3"):
        world.revive_node(name)
    for name in ("n1", "n2", "n3"):
        await world.until(NODE, "", name, lambda n: is_node_ready(n) and not n.spec.taints)
    await world.settle()
    assert {p.metadata.uid for p in world.active(app="web")} == kept
    await world.stop()


async def test_a_cordoned_node_is_tainted(world: World) -> None:
    for cordoned in (True, False):

        def change(node: core.Node, cordoned: bool = cordoned) -> None:
            node.spec.unschedulable = cordoned

        await world.objects.mutate(NODE, "", "n1", change)
        wanted = {(plans.UNSCHEDULABLE_TAINT, "NoSchedule")} if cordoned else set()
        await world.until(NODE, "", "n1", lambda n, w=wanted: taints(n) == w)


async def test_a_new_master_gives_agents_time_to_connect(settings: ControllerSettings) -> None:
    world = World(settings)
    await world.objects.ensure_namespaces()
    node = core.Node()
    node.metadata.name = "n1"
    node.status.conditions.add(
        type="Ready", status="True", reason="AgentReady", message="the agent's session is open"
    )
    await world.objects.create(node)
    began = world.clock.monotonic_ns()
    await world.start()
    await world.until(NODE, "", "n1", lambda n: not is_node_ready(n), "the node is lost")
    assert world.clock.monotonic_ns() - began >= settings.startup_grace_ms * 10**6 * 0.9
    await world.stop()


def known(name: str) -> core.Node:
    """A Node that was ready under an earlier master."""
    node = core.Node(metadata=meta.ObjectMeta(name=name))
    node.status.conditions.add(
        type="Ready", status="True", reason="AgentReady", message="the agent's session is open"
    )
    return node


async def test_no_node_is_lost_before_agents_can_connect(settings: ControllerSettings) -> None:
    world = World(settings)
    world.liveness.opened_ns = None
    await world.objects.ensure_namespaces()
    await world.objects.create(known("n1"))
    await world.start()
    await asyncio.sleep(settings.startup_grace_ms * 2.5 / 1000)
    assert is_node_ready(await world.objects.get(NODE, "", "n1"))
    opened = world.liveness.opened_ns = world.clock.monotonic_ns()
    await world.until(NODE, "", "n1", lambda n: not is_node_ready(n), "the node is lost")
    assert world.clock.monotonic_ns() - opened >= settings.startup_grace_ms * 10**6
    await world.stop()


async def test_each_new_agent_extends_the_grace_of_the_others() -> None:
    settings = ControllerSettings(startup_grace_ms=4000)
    world = World(settings)
    world.liveness.opened_ns = None
    await world.objects.ensure_namespaces()
    await world.objects.create(known("late"))
    await world.start()
    world.liveness.opened_ns = world.clock.monotonic_ns()
    loop = asyncio.get_running_loop()
    arrived = [0]

    def arrive(name: str) -> None:
        arrived[0] = world.clock.monotonic_ns()
        world.liveness.connected(name, "a", arrived[0])

    for number in range(3):
        loop.call_later(0.2 * (number + 1), arrive, f"n{number}")
    await world.until(NODE, "", "late", lambda n: not is_node_ready(n), "the node is lost")
    assert world.clock.monotonic_ns() - arrived[0] >= settings.startup_grace_ms * 10**6
    await world.stop()


async def test_a_new_node_gets_the_startup_grace() -> None:
    world = World(ControllerSettings(startup_grace_ms=4000))
    await world.start()
    await world.add_node("n1")
    await world.objects.create(core.Node(metadata=meta.ObjectMeta(name="old")))
    await world.until(NODE, "", "old", lambda n: len(taints(n)) == 2, "a node without an agent is lost")
    await world.objects.delete(NODE, "", "old")
    seen: list[core.Node] = []
    world.group.nodes.informers[0].subscribe(lambda old, new: seen.append(new) if new is not None else None)
    for name in ("n2", "n3", "n4"):
        await world.add_node(name)
    assert world.group.nodes.disruption is Disruption.NONE
    assert not [node.metadata.name for node in seen if node.metadata.name != "old" and node.spec.taints]
    await world.stop()


async def test_pods_of_a_deleted_node_are_collected(world: World) -> None:
    await started(world)
    [pod] = on(world, "n3")
    world.kill_node("n3")
    await world.objects.delete(NODE, "", "n3")
    await world.gone(POD, "default", pod.metadata.name)
    await world.until_all(lambda: len(on(world, "n1")) + len(on(world, "n2")) == 3, "replaced")
    assert (
        pod.metadata.name,
        "DeletionByPodGC",
        "The pod is deleted: node n3 no longer exists",
    ) in world.notes.events


def disruptions(world: World) -> set[tuple[str, str]]:
    """Collects the reason of each condition DisruptionTarget that a watch sees, with the pod's phase."""
    seen = set()

    def changed(old: core.Pod | None, new: core.Pod | None) -> None:
        if new is not None:
            seen.update(
                (c.reason, new.status.phase) for c in new.status.conditions if c.type == "DisruptionTarget"
            )

    world.pods.subscribe(changed)
    return seen


@pytest.mark.parametrize("grace_s", [30, 0])
async def test_a_tainted_pod_is_a_disruption_target(world: World, grace_s: int) -> None:
    def taint(node: core.Node) -> bool:
        node.spec.taints.add(key="repair", effect="NoExecute")
        return True

    seen = disruptions(world)
    spec = core.PodSpec(nodeName="n1", terminationGracePeriodSeconds=grace_s)
    spec.containers.add(name="c", command=["true"])
    await world.objects.create(core.Pod(metadata={"name": "p", "namespace": "default"}, spec=spec))
    await world.settle()
    await world.objects.mutate(NODE, "", "n1", taint)
    await world.gone(POD, "default", "p")
    await world.settle()
    assert {reason for reason, _ in seen} == {"DeletionByTaintManager"}


async def test_a_pod_with_a_finalizer_fails_as_a_disruption_target_when_its_node_is_gone(
    world: World,
) -> None:
    seen = disruptions(world)
    world.dead.add("gone")
    metadata = {"name": "p", "namespace": "default", "finalizers": ["example.org/keep"]}
    spec = {"nodeName": "gone", "containers": [{"name": "c", "command": ["true"]}]}
    await world.objects.create(core.Pod(metadata=metadata, spec=spec))
    await world.until_all(lambda: seen == {("DeletionByPodGC", "Failed")}, "the condition")


async def test_a_pod_that_names_an_unknown_node_waits_for_it_and_says_so(world: World) -> None:
    world.dead.add("typo")
    spec = {"nodeName": "typo", "containers": [{"name": "c", "command": ["true"]}]}
    made = await world.objects.create(core.Pod(metadata={"name": "p", "namespace": "default"}, spec=spec))
    await world.until_all(lambda: "DeletionByPodGC" in world.notes.reasons(), "the deletion")
    assert "NodeNotFound" in world.notes.reasons()
    assert world.clock.wall_ns() >= ns_of(made.metadata.creationTimestamp) + 40 * 10**9
    await world.gone(POD, "default", "p")


async def test_a_disk_that_is_both_full_and_failed_gets_one_taint(world: World) -> None:
    def change(node: core.Node) -> None:
        for type_ in ("DiskPressure", "DiskFailure"):
            node.status.conditions.add(type=type_, status="True")

    await world.objects.mutate(NODE, "", "n1", change, subresource="status")
    wanted = ["node.kubernetes.io/disk-pressure"]
    await world.until(NODE, "", "n1", lambda node: [each.key for each in node.spec.taints] == wanted)


async def test_a_node_under_memory_pressure_is_tainted(world: World) -> None:
    for status, wanted in (
        ("True", {("node.kubernetes.io/memory-pressure", "NoSchedule")}),
        ("False", set()),
    ):

        def change(node: core.Node, status: str = status) -> None:
            kept = [c for c in node.status.conditions if c.type != "MemoryPressure"]
            del node.status.conditions[:]
            node.status.conditions.extend([*kept, core.NodeCondition(type="MemoryPressure", status=status)])

        await world.objects.mutate(NODE, "", "n1", change, subresource="status")
        await world.until(NODE, "", "n1", lambda n, w=wanted: taints(n) == w)
