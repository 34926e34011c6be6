"""Autoscalers under faults: they never flap, and never scale down on missing measurements.

A workload's load is spread over its ready pods, which the real code of agents measures. The autoscalers of
the stories about faults have no stabilization window, which would hide a wrong recommendation.
"""

import asyncio
import math

import pytest

from orchestra.objects.kinds import DEPLOYMENT, HORIZONTAL_POD_AUTOSCALER
from orchestra.objects.strategies.horizontal_pod_autoscaler import cpu_target
from orchestra.pb import autoscaling_v2 as v2
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.mutants import planted
from tests.simulation.cluster.scenes import deployment, pods, ready, wants
from tests.simulation.cluster.state import Violation, is_ready
from tests.simulation.cluster.world import Failed, World, simulate

# The pods request 200m, and the target is half of that.
MILLIS_EACH = 100


class Traffic:
    """The load of the Deployment `web`, and a check of each change of its replicas."""

    def __init__(self, world: World, millis: int) -> None:
        self.millis = millis
        self.sizes: list[int] = []
        self._world = world
        for node in world.nodes.values():
            node.load = self._load
        saw = world.record.saw

        def check_event(event, kind, old, new) -> None:
            saw(event, kind, old, new)
            if kind is DEPLOYMENT and old is not None and old.spec.replicas != new.spec.replicas:
                self._check_step(old.spec.replicas, new.spec.replicas)

        world.record.saw = check_event

    @property
    def needed(self) -> int:
        return max(1, math.ceil(self.millis / MILLIS_EACH))

    def _load(self, pod, container: str) -> tuple[int, int]:
        serving = [each.metadata.uid for each in pods(self._world, "web") if is_ready(each)]
        return self.millis // len(serving) if pod.metadata.uid in serving else 0, 1 << 24

    def _check_step(self, before: int, after: int) -> None:
        """A step beyond what the load needs has to be taken back, which is a flap."""
        self.sizes.append(after)
        if after < min(before, self.needed):
            self._world.fail(Violation(f"scaled down from {before} to {after}, and needs {self.needed}"))
        if after > max(before, self.needed):
            self._world.fail(Violation(f"scaled up from {before} to {after}, and needs {self.needed}"))

    async def met(self, seconds: float) -> float:
        """Waits until as many pods as needed are ready, and no more."""
        world = self._world
        is_met = lambda: deployment(world, "web").spec.replicas == ready(world, "web") == self.needed  # noqa: E731
        return await world.until(wants(is_met, f"{self.needed} ready pods"), seconds, 0.1)


async def _begin(world: World, replicas: int, millis: int, down_seconds: int | None = 0) -> Traffic:
    await world.user.create(builders.deployment("web", replicas))
    autoscaler = v2.HorizontalPodAutoscaler(metadata={"namespace": "default", "name": "web"})
    autoscaler.spec.MergeFrom(
        v2.HorizontalPodAutoscalerSpec(
            scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            maxReplicas=30,
            metrics=[cpu_target(50)],
        )
    )
    if down_seconds is not None:
        autoscaler.spec.behavior.scaleDown.stabilizationWindowSeconds = down_seconds
    traffic = Traffic(world, millis)
    await world.user.create(autoscaler)

    def is_active() -> bool:
        found = world.state.get(HORIZONTAL_POD_AUTOSCALER, "default", "web")
        return found is not None and any(
            each.reason == "ValidMetricFound" for each in found.status.conditions
        )

    await world.until(wants(is_active, "a first recommendation"), 30.0, 0.5)
    return traffic


async def steps(world: World) -> None:
    """The load rises and falls. Pods come and go between the measurements of the others."""
    traffic = await _begin(world, 2, 170)
    traffic.millis = 450
    assert await traffic.met(30.0) < 3.0
    await world.sleep(20.0)
    traffic.millis = 250
    await traffic.met(60.0)
    await world.sleep(16.0)


async def faults(world: World) -> None:
    """The load stays the same, while an agent, a node and the leader fail."""
    traffic = await _begin(world, 6, 510)
    await world.nodes["n1"].stop_agent()
    await world.sleep(2.0)
    await world.end_master(kill=True)
    await world.start_master()
    world.nodes["n1"].start_agent()
    await world.sleep(12.0)
    await world.nodes["n2"].lose_power(silently=world.chance("silence").random() < 0.5)
    await traffic.met(30.0)
    await world.sleep(30.0)
    assert not traffic.sizes


async def turbulence(world: World) -> None:
    """The load stays the same, under random faults of nodes, pods and masters."""
    traffic = await _begin(world, 6, 510)
    chaos, pace, end = Faults(world), world.chance("pace"), world.now() + 25.0
    of_masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    while world.now() < end:
        await chaos.act()
        await world.sleep(pace.expovariate(0.5))
    await asyncio.wait((of_masters,))
    of_masters.result()
    chaos.heal()
    world.masters.heal()
    await world.start_master()
    await traffic.met(120.0)
    await world.sleep(35.0)


async def silence(world: World) -> None:
    """The only busy pod is on a node whose agent is away."""
    traffic = await _begin(world, 3, 290)
    await world.nodes["n1"].stop_agent()
    for name in ("n2", "n3"):
        world.nodes[name].load = lambda pod, container: (0, 1 << 24)
    await world.sleep(45.0)
    assert not traffic.sizes


async def idle(world: World) -> None:
    """Probes make an unused pod's usage waver, and a new leader has no measurements at first."""
    await _begin(world, 1, 0, down_seconds=None)
    for node in world.nodes.values():
        node.load = lambda pod, container: (3 * (int(world.now() / 20) % 2), 1 << 24)
    await world.stay_quiet(45.0)
    before = world.state.get(HORIZONTAL_POD_AUTOSCALER, "default", "web")
    await world.end_master(kill=True)
    await world.start_master()
    await world.sleep(15.0)
    assert world.state.get(HORIZONTAL_POD_AUTOSCALER, "default", "web") == before


@pytest.mark.parametrize(
    ("story", "masters"), [(steps, 1), (faults, 3), (turbulence, 3), (silence, 1), (idle, 1)]
)
def test_an_autoscaler_follows_its_load_and_nothing_else(story, masters: int) -> None:
    simulate(1, story, masters=masters, nodes=3)


@pytest.mark.parametrize(
    ("bug", "story", "said"),
    [
        ("new pods count beside old measurements", steps, "scaled up from"),
        ("pods that have left are forgotten", steps, "scaled down from"),
        ("missing measurements stop nothing", silence, "scaled down from"),
    ],
)
def test_a_planted_bug_is_found(bug: str, story, said: str) -> None:
    with planted(bug), pytest.raises(Failed, match=said):
        simulate(1, story, nodes=3)
