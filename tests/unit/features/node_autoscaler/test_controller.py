"""Nodes by demand with the real scheduler and controllers, and a provider that the test plays."""

import asyncio
import itertools
from dataclasses import replace

import pytest

from orchestra.features.node_autoscaler.controller import NodeAutoscaler
from orchestra.features.node_autoscaler.provider import Provider
from orchestra.features.node_autoscaler.shapes import SHAPE_LABEL, NodeShape
from orchestra.features.node_autoscaler.state import stage_of
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD_DISRUPTION_BUDGET
from tests.unit.control.controllers.cluster import deployment
from tests.unit.control.rig import ScheduledWorld, scheduled_world

PI = NodeShape("pi", {"cpu": "4", "memory": "4Gi"}, {"place": "rack"}, (), 0, 5, removable=True)
IDLE, TIMEOUT = 20, 60


class Cloud:
    """Answers requests. Its machines join only when `deliver` is called."""

    def __init__(self, world: ScheduledWorld) -> None:
        self.world, self.requests, self.problem, self.owed = world, [], "", 0
        self.times: list[float] = []
        self.shapes = (PI,)
        self._numbers = itertools.count(1)

    async def run(self, request) -> str:
        self.requests.append((request["add"], request["remove"], request["wanted"]))
        self.times.append(asyncio.get_running_loop().time())
        await asyncio.sleep(3)
        if not self.problem:
            self.owed += request["add"]
            for name in request["remove"]:
                assert not [pod for pod in self.world.pods.list() if pod.spec.nodeName == name]
                self.world.kill_node(name)
        return self.problem

    async def deliver(self, count: int) -> None:
        assert count <= self.owed
        for _ in range(count):
            self.owed -= 1
            await self.world.join(f"pi{next(self._numbers)}", {SHAPE_LABEL: "pi"})

    async def lead(self) -> None:
        """Starts a node autoscaler that knows only the store, as a new leader does."""
        world, name = self.world, f"autoscaler-{len(self.world.supervisor.status())}"
        if old := getattr(self, "_task", ""):
            world.supervisor.cancel(old)
        provider = Provider(self.run, self.shapes, IDLE, TIMEOUT)
        autoscaler = NodeAutoscaler(world.group.context, world.scheduler.space, provider, lambda node: False)
        world.supervisor.start(name, autoscaler.run, restart=False)
        self._task = name

    async def scale(self, replicas: int) -> None:
        await self.world.objects.mutate(
            DEPLOYMENT, "default", "web", lambda live: setattr(live.spec, "replicas", replicas)
        )

    def nodes(self) -> dict[str, str]:
        return {node.metadata.name: stage_of(node)[0] for node in self.world.informers.of(NODE).list()}


@pytest.fixture
async def cloud():
    async with scheduled_world() as world:
        await world.join("home")
        web = deployment("web", 2)
        web.spec.template.spec.containers[0].resources.requests["cpu"].string = "2"
        await world.objects.create(web)
        made = Cloud(world)
        await made.lead()
        yield made


async def test_nodes_are_ordered_once_and_leave_when_the_load_does(cloud):
    world = cloud.world
    await cloud.scale(6)
    await asyncio.sleep(10)
    await cloud.lead()
    await asyncio.sleep(10)
    await cloud.deliver(1)
    await asyncio.sleep(10)
    await cloud.deliver(1)
    await world.rolled_out("web")
    await asyncio.sleep(2 * IDLE)
    assert cloud.requests == [(2, [], 2)]
    assert world.informers.of(NODE).get("", "pi1").metadata.labels["place"] == "rack"
    revision = world.store.revision
    await asyncio.sleep(2 * TIMEOUT)
    assert world.store.revision == revision

    await cloud.scale(2)
    await asyncio.sleep(IDLE - 1)
    assert set(cloud.nodes().values()) == {""}
    await world.until_all(lambda: list(cloud.nodes()) == ["home"])
    await world.rolled_out("web")
    assert sorted(name for _, remove, _ in cloud.requests for name in remove) == ["pi1", "pi2"]
    assert cloud.requests[-1][2] == 0
    assert not world.said("ProviderFailed")


async def test_claiming_a_shape_gives_a_node_no_restricted_label(cloud):
    world, role = cloud.world, "node-role.kubernetes.io/gpu"
    shape = replace(PI, labels={"place": "rack", role: "true"}, removable=False)
    cloud.shapes = (shape,)
    await cloud.lead()
    await world.join("stolen", {SHAPE_LABEL: "pi"})
    await asyncio.sleep(10)
    await cloud.scale(1)
    await asyncio.sleep(10)
    node = world.informers.of(NODE).get("", "stolen")
    assert node.metadata.labels["place"] == "rack"
    assert role not in node.metadata.labels
    (message,) = world.said("LabelsIgnored")
    assert f"`orchestra label node stolen {role}=true`" in message
    assert shape.template("new", node).metadata.labels[role] == "true"


async def test_a_failing_program_is_retried_with_growing_pauses_also_by_the_next_leader(cloud):
    cloud.problem = "the program exited with 1: no stock"
    await cloud.scale(3)
    await asyncio.sleep(22)
    await cloud.lead()
    await cloud.world.until_all(lambda: len(cloud.requests) == 4)
    assert [
        later - earlier >= pause
        for (earlier, later), pause in zip(itertools.pairwise(cloud.times), (10, 20, 40), strict=True)
    ] == [True] * 3
    assert cloud.world.said("ProviderFailed")[0] == "Shape pi: the program exited with 1: no stock"
    assert "no stock" in cloud.world.said("NotTriggerScaleUp")[0]


async def test_nodes_that_never_join_are_ordered_again(cloud):
    await cloud.scale(3)
    await asyncio.sleep(TIMEOUT)
    assert len(cloud.requests) == 1
    await cloud.world.until_all(lambda: len(cloud.requests) == 2)
    assert cloud.world.said("ProviderFailed") == ["Shape pi: 1 node did not join within 60s"]


async def test_a_pod_that_no_shape_helps_is_told_once(cloud):
    cloud.shapes = (replace(PI, resources={"cpu": "1", "memory": "1Gi"}),)
    await cloud.lead()
    await cloud.scale(3)
    await asyncio.sleep(10)
    await cloud.world.join("tiny", cpu="1")
    await asyncio.sleep(10)
    assert cloud.requests == []
    assert cloud.world.said("NotTriggerScaleUp") == ["No node is ordered for the pod: pi: Insufficient cpu"]


async def test_a_node_whose_removal_has_failed_comes_back_for_new_pods(cloud):
    await cloud.world.rolled_out("web")
    cloud.owed, cloud.problem = 1, "the program exited with 1"
    await cloud.deliver(1)
    await cloud.world.until_all(lambda: bool(cloud.world.said("ScaleDownFailed")))
    await cloud.scale(3)
    await cloud.world.rolled_out("web")
    assert cloud.nodes() == {"home": "", "pi1": ""}
    assert cloud.requests == [(0, ["pi1"], 0)]


async def test_a_budget_keeps_a_node_until_it_is_deleted(cloud):
    world, cloud.owed = cloud.world, 1
    await cloud.scale(0)
    await cloud.deliver(1)
    spec = {"maxUnavailable": 0, "selector": {}}
    await world.create(
        {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "b"}, "spec": spec}
    )
    await world.until_all(lambda: not world.pods.list())
    await cloud.scale(2)
    await asyncio.sleep(3 * IDLE)
    assert world.said("ScaleDownBlocked") == ["The node stays: budget default/b allows no disruption"]
    await world.objects.delete(POD_DISRUPTION_BUDGET, "default", "b")
    await world.until_all(lambda: list(cloud.nodes()) == ["home"])
    await world.rolled_out("web")
