"""At most one pod of an ordinal, whatever happens to nodes and masters."""

from functools import partial

import pytest

from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import NODE, POD
from orchestra.pb import meta
from tests.seeds import seeds
from tests.simulation.cluster.pods import ModelPod
from tests.simulation.cluster.scenes import ready, wants
from tests.simulation.cluster.stateful_sets import forbid_twins, missing, running, stateful_set, turbulence
from tests.simulation.cluster.world import World, simulate

SETTINGS = ControllerSettings(node_lease_ms=6_000, node_eviction_grace_ms=400)


@pytest.mark.parametrize("seed", seeds())
def test_sets_converge_after_faults(seed: int) -> None:
    simulate(seed, turbulence, masters=3, skewed=True, settings=SETTINGS)


async def started(world: World, name: str) -> ModelPod:
    forbid_twins(world)
    await world.user.create(stateful_set(name, 1))
    await world.until(lambda: missing(world), 20.0)
    return running(world, f"{name}-0")[0]


async def cut_off(world: World, name: str, deleted: str) -> None:
    """A leased pod moves without a person. A pinned one runs on where it is."""
    old = await started(world, name)
    world.network.partition(old.node.name)
    if deleted == "node":
        await world.user.delete(NODE, "", old.node.name)
    elif deleted == "pod":
        # Before that, a successor could be sent to the same node.
        await world.until(wants(lambda: not ready(world, name), "the node's loss"), 10.0)
        await world.user.delete(POD, "default", f"{name}-0")
    await world.sleep(15.0)
    (pod,) = running(world, f"{name}-0")
    assert (pod is old, ready(world, name)) == ((True, 0) if name == "disk" else (False, 1))
    world.network.join(old.node.name)
    await world.until(lambda: missing(world), 30.0)
    await world.converge()
    assert bool(old.running) == (name == "disk" and not deleted)


@pytest.mark.parametrize("deleted", ["", "node", "pod"])
@pytest.mark.parametrize("name", ["db", "disk"])
def test_a_node_is_cut_off(name: str, deleted: str) -> None:
    simulate(1, partial(cut_off, name=name, deleted=deleted), nodes=3, settings=SETTINGS)


@pytest.mark.parametrize(
    ("function", "name", "deleted"),
    [
        ("control.controllers.workloads.stateful_sets.fence", "db", ""),
        ("control.controllers.node.plans.lifecycle.safe_after_ns", "db", ""),
        ("control.controllers.plans.failover.is_pinned", "disk", ""),
        ("control.controllers.garbage_collection.pod_garbage_collector.safe_after_ns", "db", "node"),
        ("control.controllers.garbage_collection.pod_garbage_collector.is_pinned", "disk", "node"),
        ("objects.strategies.pod.default_grace_seconds", "db", "pod"),
    ],
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, function: str, name: str, deleted: str
) -> None:
    monkeypatch.setattr(f"orchestra.{function}", lambda *given, **named: 0)
    with pytest.raises(AssertionError, match="two pods of one ordinal"):
        simulate(1, partial(cut_off, name=name, deleted=deleted), nodes=3, settings=SETTINGS)


def test_only_a_pinned_pod_outlasts_the_masters() -> None:
    async def story(world: World) -> None:
        leased, pinned = await started(world, "db"), await started(world, "disk")
        await world.end_master(kill=True)
        await world.sleep(10.0)
        assert not leased.running
        await world.start_master()
        await world.until(wants(lambda: bool(running(world, "db-0")), "a new db-0"), 20.0)
        await world.converge()
        assert running(world, "disk-0") == [pinned]

    simulate(1, story, nodes=3, settings=SETTINGS)


def test_force_frees_the_pinned_pod_of_a_dead_node() -> None:
    async def story(world: World) -> None:
        old = await started(world, "disk")
        await old.node.lose_power(silently=False)
        await world.until(wants(lambda: not ready(world, "disk"), "an unready pod"), 6.0)
        await world.user.delete(POD, "default", "disk-0", meta.DeleteOptions(gracePeriodSeconds=0))
        await world.until(lambda: missing(world), 5.0)

    simulate(1, story, nodes=3, settings=SETTINGS)
