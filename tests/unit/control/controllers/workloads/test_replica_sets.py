"""ReplicaSet and ReplicationController on a small cluster."""

import asyncio

from orchestra.objects.kinds import POD, REPLICA_SET, REPLICATION_CONTROLLER
from orchestra.pb import core, meta
from tests.manual_clock import ManualClock
from tests.unit.control.controllers.cluster import World, replica_set, template


async def test_creates_and_replaces_pods(world: World) -> None:
    await world.objects.create(replica_set("web", 3))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 3)
    [victim, *_] = world.active(app="web")
    await world.objects.delete(POD, "default", victim.metadata.name)
    await world.gone(POD, "default", victim.metadata.name)
    # The set's status may still be the one from before.
    await world.until_all(lambda: len(world.active(app="web")) == 3, "a replacement")
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 3)
    assert {"SuccessfulCreate"} <= world.notes.reasons()


async def test_an_idle_cluster_writes_nothing(world: World) -> None:
    await world.objects.create(replica_set("web", 3))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.availableReplicas == 3)
    before = await world.settle()
    assert await world.settle() == before


async def test_pods_that_start_one_by_one_share_status_writes_except_the_last(world: World) -> None:
    world.is_broken = lambda pod: True
    await world.objects.create(replica_set("web", 40))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.replicas == 40)
    await world.settle()
    reported: list[int] = []
    world.informers.of(REPLICA_SET).subscribe(lambda old, new: reported.append(new.status.readyReplicas))
    world.is_broken = lambda pod: False
    for pod in world.active(app="web"):
        await world.objects.mutate(
            POD, "default", pod.metadata.name, world.report_ready, subresource="status"
        )
        await asyncio.sleep(0.01)
    assert len(reported) < 20
    assert reported[-3:] == [38, 39, 40]


async def test_never_creates_too_many_pods(world: World) -> None:
    """Not even while the cache lacks the newest ones."""
    made: set[str] = set()
    world.pods.subscribe(lambda old, new: made.add(new.metadata.name) if new is not None else None)
    await world.objects.create(replica_set("web", 40))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 40)
    await world.settle()
    assert len(made) == 40


async def test_adopts_orphans_and_releases_pods_that_no_longer_match(world: World) -> None:
    orphan = core.Pod(metadata=meta.ObjectMeta(name="orphan", namespace="default"))
    orphan.metadata.labels["app"] = "web"
    orphan.spec.CopyFrom(template("web").spec)
    await world.objects.create(orphan)
    await world.objects.create(replica_set("web", 1))
    await world.until(POD, "default", "orphan", lambda p: bool(p.metadata.ownerReferences))
    await world.settle()
    assert [p.metadata.name for p in world.active(app="web")] == ["orphan"]
    reference = world.active(app="web")[0].metadata.ownerReferences[0]
    assert (reference.kind, reference.name, reference.controller, reference.blockOwnerDeletion) == (
        "ReplicaSet", "web", True, True,
    )  # fmt: skip

    def relabel(pod: core.Pod) -> None:
        pod.metadata.labels["app"] = "other"

    await world.objects.mutate(POD, "default", "orphan", relabel)
    await world.until(POD, "default", "orphan", lambda p: not p.metadata.ownerReferences)
    await world.until_all(lambda: len(world.active(app="web")) == 1, "a replacement")


async def test_replication_controller_scales_down_and_up(world: World) -> None:
    made = core.ReplicationController(metadata=meta.ObjectMeta(name="rc", namespace="default"))
    made.spec.replicas = 4
    made.spec.selector["app"] = "rc"
    made.spec.template.CopyFrom(template("rc"))
    await world.objects.create(made)
    for replicas in (4, 1, 3, 0):

        def scale(rc: core.ReplicationController, replicas: int = replicas) -> None:
            rc.spec.replicas = replicas

        await world.objects.mutate(REPLICATION_CONTROLLER, "default", "rc", scale)
        await world.until(
            REPLICATION_CONTROLLER, "default", "rc",
            lambda rc, n=replicas: rc.status.observedGeneration == rc.metadata.generation
            and rc.status.replicas == n and rc.status.readyReplicas == n,
        )  # fmt: skip
        assert len(world.active(app="rc")) == replicas


async def test_a_finished_pod_is_replaced(world: World) -> None:
    await world.objects.create(replica_set("web", 1))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 1)
    [pod] = world.active(app="web")

    def fail(live: core.Pod) -> None:
        live.status.phase = "Failed"

    await world.objects.mutate(POD, "default", pod.metadata.name, fail, subresource="status")
    await world.until_all(
        lambda: (
            [p.status.phase for p in world.active(app="web") if p.metadata.uid != pod.metadata.uid]
            == ["Running"]
        ),
        "a replacement",
    )


async def test_a_pod_with_a_ready_time_in_the_future_becomes_available(world: World) -> None:
    """The clock of the last leader was a day ahead."""
    ahead_ns = 24 * 3600 * 10**9
    world.clock = ManualClock(world.clock.wall_ns() + ahead_ns)
    made = replica_set("web", 2)
    made.spec.minReadySeconds = 1
    await world.objects.create(made)
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.availableReplicas == 2)
