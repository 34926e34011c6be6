"""Pods that nodes refuse, or that users keep deleting, are retried with a back-off."""

from collections.abc import Callable, Iterable

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.workloads.plans.replica_sets import FINISHED_MAX
from orchestra.objects.kinds import EVENT, POD
from orchestra.pb import core
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import (
    current,
    deployment,
    edit,
    new_version,
    play,
    pods,
    ready,
    replicas,
    wants,
)
from tests.simulation.cluster.state import is_finished
from tests.simulation.cluster.world import World

GRACE_SECONDS = ControllerSettings().grace_ms / 1000
# Retries after 1, 2, 4 … 256 s, and the first attempts.
TRIES_IN_TEN_MINUTES = 15


def _refuse(world: World, nodes: Iterable[str], which: Callable[[core.Pod], bool] = lambda pod: True) -> None:
    for name in nodes:
        world.nodes[name].refuses = which


def _accept(world: World) -> None:
    _refuse(world, world.nodes, lambda pod: False)


def _count_made(world: World) -> set[str]:
    """A set that collects the uids of all new pods."""
    made: set[str] = set()
    saw = world.record.saw

    def count(event, kind, old, new):
        if kind is POD and old is None and new is not None:
            made.add(new.metadata.uid)
        saw(event, kind, old, new)

    world.record.saw = count
    return made


def test_a_pod_that_a_node_refuses_runs_on_another_one() -> None:
    async def story(world: World) -> None:
        _refuse(world, ["n1", "n2", "n3", "n4"])
        made = _count_made(world)
        await world.user.create(builders.deployment("web", 6))
        await world.until(wants(lambda: ready(world, "web") == 6, "not ready"), 15.0)
        assert {pod.spec.nodeName for pod in pods(world, "web")} == {"n5"}
        # Each of the four nodes may refuse some pods at once, and few later.
        assert len(made) <= 6 + 4 * 6

    play(story)


def test_pods_refused_by_all_nodes_are_retried_with_back_off() -> None:
    async def story(world: World) -> None:
        made = _count_made(world)
        _refuse(world, world.nodes)
        await world.user.create(builders.deployment("web", 1))
        await world.sleep(600.0)
        assert 8 <= len(made) <= TRIES_IN_TEN_MINUTES
        assert len([p for p in world.state.of(POD) if is_finished(p)]) <= FINISHED_MAX + 1
        for found in (current(world, "web"), deployment(world, "web")):
            [said] = [c for c in found.status.conditions if c.type == "ReplicaFailure"]
            assert said.reason == "BackOff"
            assert "NodePorts: Pod was rejected" in said.message
        told = [e for e in world.state.of(EVENT) if e.reason == "BackOff"]
        assert max(event.count for event in told) > 1
        # A new template starts without a back-off.
        await new_version(world, "web", 2)
        _accept(world)
        await world.until(wants(lambda: ready(world, "web") == 1, "not tried"), 5.0)
        await world.converge(400.0)

    play(story)


@pytest.mark.exhaustive
def test_a_new_leader_keeps_the_back_off() -> None:
    async def story(world: World) -> None:
        _refuse(world, world.nodes)
        await world.user.create(builders.deployment("web", 1))
        await world.sleep(300.0)
        made = _count_made(world)
        for _ in range(5):
            await world.end_master(kill=True)
            await world.start_master()
            await world.sleep(10.0)
        assert len(made) <= 10
        _accept(world)
        await world.converge(400.0)

    play(story, masters=3)


def test_other_pods_are_replaced_while_one_is_refused() -> None:
    async def story(world: World) -> None:
        await world.user.create(builders.deployment("web", 4))
        await world.converge()
        _refuse(world, world.nodes)
        await edit(world, "web", lambda live: setattr(live.spec, "replicas", 5))
        await world.sleep(120.0)
        _accept(world)
        victim = pods(world, "web")[0].spec.nodeName
        lost = sum(pod.spec.nodeName == victim for pod in pods(world, "web"))
        assert lost
        began = world.now()
        await world.nodes[victim].lose_power(silently=False)
        await world.until(
            wants(
                lambda: (
                    ready(world, "web") >= 4
                    and all(pod.spec.nodeName != victim for pod in replicas(world, "web"))
                ),
                "not replaced",
            ),
            5.0,
            0.005,
        )
        assert world.now() - began <= GRACE_SECONDS + 0.4
        world.nodes[victim].start_agent()
        await world.converge(400.0)

    play(story)


def test_deleting_each_new_pod_does_not_keep_the_cluster_busy() -> None:
    async def story(world: World) -> None:
        made = _count_made(world)
        await world.user.create(builders.replica_set("web", 2))
        ends = world.now() + 60.0
        while world.now() < ends:
            for pod in pods(world, "web"):
                await world.user.delete(POD, "default", pod.metadata.name)
            await world.sleep(0.01)
        assert len(made) <= 2 * 10
        await world.converge(400.0)

    play(story)
