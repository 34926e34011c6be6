"""CSI volumes follow their pods through lost nodes, changes of the leader and a failing attacher."""

from dataclasses import replace

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.attachments import plans
from tests.seeds import seeds
from tests.simulation.cluster import attachments
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.world import Failed, World, simulate
from tests.simulation.worlds import ATTACHMENTS, play
from tests.variants import exhaustive_except


@pytest.mark.parametrize("seed", seeds())
def test_volumes_converge_after_faults(seed: int) -> None:
    outcome = play(seed, ATTACHMENTS, 12.0)
    assert not outcome.failure, outcome.failure


async def cut_off(world: World, app: str = "fenced") -> None:
    """A pod is force-deleted from a node that is cut off. Its volume moves only if the pod has a lease."""
    array = await attachments.begin(world)
    (old,) = pods(world, app)
    world.network.partition(old.spec.nodeName)
    await world.until(wants(lambda: not ready(world, app), "the node's loss"), 10.0)
    if world.state.by_uid(old.metadata.uid) is not None:
        await attachments.delete_pod(world, old, grace_seconds=0)
    # The pod that is not fenced keeps running, also beyond the time after which Kubernetes detaches by force.
    await world.sleep(10.0 if app == "fenced" else plans.FORCE_DETACH_NS / NS_PER_SECOND + 10.0)
    assert ready(world, app) == (app == "fenced")
    world.network.join(old.spec.nodeName)
    await world.converge()
    await world.until(array.missing, 10.0)


def test_by_default_a_volume_moves_when_the_long_lease_has_expired() -> None:
    async def story(world: World) -> None:
        await attachments.begin(world)
        (old,) = pods(world, "plain")
        world.network.partition(old.spec.nodeName)
        await world.sleep(290.0)
        assert world.nodes[old.spec.nodeName].pods[old.metadata.uid].running
        await world.until(wants(lambda: ready(world, "plain") == 1, "its replacement"), 60.0, 0.5)

    simulate(1, story, nodes=3)


def _play_cut_off(app: str) -> None:
    simulate(
        1,
        lambda world: cut_off(world, app),
        nodes=3,
        settings=replace(attachments.SETTINGS, node_eviction_grace_ms=400),
    )


@pytest.mark.parametrize("app", exhaustive_except(["fenced"], ["fenced", "plain"]))
def test_a_node_is_cut_off(app: str) -> None:
    _play_cut_off(app)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "bug", "app", "violation"),
    [
        ("safe_after_ns", lambda lease_ns: -lease_ns, "fenced", "detached while"),
        ("_blocking_attachment", lambda *given: None, "plain", "attached twice"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, name, bug, app: str, violation: str) -> None:
    monkeypatch.setattr(plans, name, bug)
    with pytest.raises(Failed, match=violation):
        _play_cut_off(app)
