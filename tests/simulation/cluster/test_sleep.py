"""Workloads fall asleep and wake under faults: no pod stops with a connection, and no connection is refused."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from orchestra.control.agents.delivery import rounds
from orchestra.features.scale_to_zero import plans
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, service_may_sleep, waking_replicas
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import discovery
from tests.simulation.cluster import builders
from tests.simulation.cluster.node import Node
from tests.simulation.cluster.pods import ModelPod
from tests.simulation.cluster.scenes import deployment, play, pods, wants
from tests.simulation.cluster.world import Failed, World

WEB = "default/web"
IDLE_SECONDS = 0.1
CYCLES = 12


class Kernel:
    """The Service on one node. It routes by the slices that the agent has applied, also without the agent."""

    def __init__(self, world: World, node: Node, connections: Counter[str]) -> None:
        self._world, self._node, self._connections = world, node, connections
        self._slices: dict[str, discovery.EndpointSlice] = {}
        self._open = 0
        self._used_at = world.now()
        node.routed, node.handle_idle_query = self._routed, self._ask_idle

    def _routed(self, orders: wire.Orders) -> None:
        for order in orders.orders:
            found = getattr(order.object, order.object.WhichOneof("object"))
            if isinstance(found, discovery.EndpointSlice) and found.metadata.name.startswith("web-"):
                self._slices[found.metadata.name] = found
                if order.removed:
                    del self._slices[found.metadata.name]

    def _ask_idle(self, query: wire.IdleQuery) -> None:
        idle_ms = 0 if self._open else int((self._world.now() - self._used_at) * 1000)
        if self._node.session is not None:
            self._node.session.outbox.report_idle(query.id, {WEB: idle_ms})

    def _ready(self) -> list[str]:
        return [
            f"{it.addresses[0]}:{each.ports[0].port}"
            for each in self._slices.values()
            for it in each.endpoints
            if it.conditions.ready
        ]

    async def call(self, seconds: float) -> None:
        """Opens a connection, which is held while there is no endpoint, and closes it after a time."""
        world, began, woken_at = self._world, self._world.now(), -1.0
        self._open += 1
        while not (ready := self._ready()):
            assert service_may_sleep(self._slices.values()), "a connection was refused"
            assert world.now() < began + 30, "a connection was held in vain"
            if self._node.session is not None and world.now() >= woken_at + 1:
                self._node.session.outbox.wake(WEB)
                woken_at = world.now()
            await asyncio.sleep(0.005)
        endpoint = self._node.rng.choice(ready)
        self._connections[endpoint] += 1
        await asyncio.sleep(seconds)
        self._connections[endpoint] -= 1
        self._open, self._used_at = self._open - 1, world.now()


def watch_stops(world: World, connections: Counter[str]) -> set[str]:
    """Fails the run when a pod is told to stop while it has a connection. Returns the stopped pods."""
    stopped: set[str] = set()
    for node in world.nodes.values():

        def told_to_stop(pod: ModelPod, others=node.told_to_stop) -> None:
            others(pod)
            stopped.add(pod.pod.metadata.uid)
            status = pod.report().status
            if connections[f"{status.podIP}:{status.containerStatuses[0].ports[0].hostPort}"]:
                world.fail(AssertionError("a pod was told to stop while it had a connection"))

        node.told_to_stop = told_to_stop
    return stopped


async def callers_at_the_brink(world: World) -> None:
    """Each call comes at about the moment at which the workload falls asleep."""
    connections, rng = Counter[str](), world.chance("callers")
    kernels = [Kernel(world, node, connections) for node in world.nodes.values()]
    stopped = watch_stops(world, connections)
    web = builders.deployment("web", 2)
    web.metadata.annotations[SLEEP_AFTER] = f"{IDLE_SECONDS}s"
    await world.user.create(builders.service("web"))
    await world.user.create(web)
    asleep = wants(
        lambda: bool(waking_replicas(deployment(world, "web"))) and not pods(world, "web"), "awake"
    )
    await world.sleep(0.1)
    await world.until(asleep, 30.0)
    for turn in range(CYCLES):
        await rng.choice(kernels).call(0.3)
        if turn % 4 == 3:
            await world.until(asleep, 30.0, 0.005)
        else:
            await world.sleep(IDLE_SECONDS + rng.random() ** 2 * 0.15)
        node = rng.choice(list(world.nodes.values()))
        world.network.slow[node.name] = rng.choice((1.0, 10.0))
        if turn == 5 and (leader := world.masters.leader()) is not None:
            leader.kill()
            await rng.choice(kernels).call(0.3)
            world.masters.boot_all()
        elif turn % 4 == 1:
            await node.stop_agent()
            node.start_agent()
            await kernels[list(world.nodes).index(node.name)].call(0.3)
    await world.until(asleep, 60.0)
    assert len(stopped) > 4, "it has hardly slept"
    await world.converge()
    await world.stay_quiet(3.0)


def test_no_connection_breaks_while_a_workload_sleeps_and_wakes() -> None:
    play(callers_at_the_brink, masters=3)


def test_nor_does_one_while_changes_reach_the_agents_in_paced_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "AT_ONCE", 1)
    monkeypatch.setattr(rounds, "AGENT_SECONDS", 0.05)
    play(callers_at_the_brink, masters=3)


def test_the_story_finds_a_plan_that_asks_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = plans.plan

    def hasty(observed: plans.SleepObserved, memory: plans.SleepState, now_ns: int) -> plans.SleepPlan:
        made = plan(observed, memory, now_ns)
        return replace(made, action=plans.SleepAction.SLEEP) if made.state.idle_surveys else made

    monkeypatch.setattr(plans, "plan", hasty)
    with pytest.raises(Failed, match="while it had a connection"):
        play(callers_at_the_brink, seeds=range(1, 9), masters=3)
