"""Only its owner erases a deleted claim that a pod still uses, and the claim can be brought back."""

import asyncio

import pytest

from orchestra.apiserver.verbs.evicting import EvictionCause
from orchestra.base.errors import TooManyRequests
from orchestra.control.controllers.framework.writes import record_disruption
from orchestra.control.controllers.storage.plans.missing_data import absent_claim_advice
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from orchestra.objects.problems.deleted_claims import UNDELETE
from orchestra.objects.problems.missing_data import GoodBackup
from orchestra.objects.volumes.copies import CONVERT, Copies, Task, read_copies, write_copies
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER
from orchestra.pb import core, meta, storage
from tests.unit.control.controllers.cluster import World
from tests.unit.control.controllers.storage.test_missing_data import CLAIM, claim_of_size, provided_claim
from tests.unit.features.diagnosis.route_checks.test_route_checks import running as diagnosed_cluster
from tests.unit.features.maintenance.test_drains import preview
from tests.unit.features.volume_copies.test_volume_copies import Site, running, site

__all__ = ["site"]

DB = POD, "default", "db"
REMEDY = "orchestra volume undelete"


def pod_with_claim() -> core.Pod:
    spec = {"nodeName": "n1", "containers": [{"name": "c", "command": ["true"]}]}
    pod = core.Pod(metadata={"namespace": "default", "name": "db"}, spec=spec)
    pod.spec.volumes.add(name="data").volumeSource.persistentVolumeClaim.claimName = "data"
    return pod


async def held_claim(world: World) -> str:
    """Deletes a claim that the pod db uses, and returns the name of its volume."""
    name = await provided_claim(world)
    await world.objects.create(pod_with_claim())
    await world.settle()
    await world.objects.delete(*CLAIM)
    await world.settle()
    return name


async def assert_next_claim_gets(world: World, name: str) -> None:
    await world.gone(*CLAIM)
    await world.settle()
    volume = await world.objects.get(PERSISTENT_VOLUME, "", name)
    assert not volumes.is_marked_for_erasure(volume)
    assert "keeps its data" in absent_claim_advice("default", "data", [volume], [GoodBackup("data", 1)])
    await world.objects.create(claim_of_size("1Gi"))
    await world.until(*CLAIM, lambda claim: claim.spec.volumeName == name)


async def test_why_gives_the_remedy_for_the_claim_and_for_its_pod() -> None:
    def provide(volume: storage.PersistentVolume) -> None:
        volume.metadata.annotations[volumes.PROVIDED] = "1Gi"

    async with diagnosed_cluster() as cluster:
        await cluster.leader.create(claim_of_size("1Gi"))
        await asyncio.sleep(5)
        (volume,) = (await cluster.objects.list(PERSISTENT_VOLUME)).items
        await cluster.objects.mutate(PERSISTENT_VOLUME, "", volume.metadata.name, provide)
        await cluster.leader.create(pod_with_claim())
        await cluster.objects.delete(*CLAIM)
        await asyncio.sleep(10)
        for kind, _, name in (DB, CLAIM):
            assert REMEDY in str(await cluster.why(kind.kind, name))


async def test_it_is_reported_and_not_evicted_until_it_is_undeleted(world: World) -> None:
    name = await held_claim(world)
    caches = VolumeCaches(world.informers)
    assert not caches.erasure_problems(deleted_before_ns=1)
    (problem,) = caches.erasure_problems(world.clock.wall_ns() + 1)
    assert REMEDY in problem.remedy
    with pytest.raises(TooManyRequests, match=REMEDY):
        await world.objects.evict("default", "db")
    await world.objects.mutate(*CLAIM, lambda it: it.metadata.annotations.update({UNDELETE: it.metadata.uid}))
    await assert_next_claim_gets(world, name)
    assert not (await world.objects.get(*DB)).metadata.HasField("deletionTimestamp")
    await world.objects.evict("default", "db")


async def test_a_disruption_that_cannot_wait_keeps_the_data(world: World) -> None:
    name = await held_claim(world)
    await world.objects.evict(
        "default", "db", None, EvictionCause("PreemptionByScheduler", "", is_delete=True)
    )
    await assert_next_claim_gets(world, name)


async def test_deleting_the_pod_erases_it_and_leaves_the_backup(world: World) -> None:
    name = await held_claim(world)
    world.dead.add("n1")
    await world.objects.delete(*DB)
    await world.until(*DB, lambda pod: pod.metadata.HasField("deletionTimestamp"))
    assert not VolumeCaches(world.informers).erasure_problems(world.clock.wall_ns() + 1)
    world.revive_node("n1")
    volume = await world.until(PERSISTENT_VOLUME, "", name, volumes.is_marked_for_erasure)
    advice = absent_claim_advice("default", "data", [volume], [GoodBackup("data", 86400)])
    assert "of 1970-01-02 00:00 UTC, with `orchestra backup restore volume/data -n default`" in advice


async def test_a_disruption_after_the_pods_deletion_keeps_nothing(world: World) -> None:
    name = await held_claim(world)
    world.dead.add("n1")
    await world.objects.delete(*DB)
    await asyncio.sleep(5)
    await record_disruption(world.objects, await world.objects.get(*DB), "DeletionByPodGC", "")
    await world.objects.delete(*DB, meta.DeleteOptions(gracePeriodSeconds=0))
    await world.gone(*CLAIM)
    await world.until(PERSISTENT_VOLUME, "", name, volumes.is_marked_for_erasure)


async def test_undeleting_does_not_erase_a_deleted_volume_under_its_pod(world: World) -> None:
    name = await held_claim(world)
    await world.objects.delete(PERSISTENT_VOLUME, "", name)
    await world.objects.mutate(*CLAIM, lambda it: it.metadata.annotations.update({UNDELETE: it.metadata.uid}))
    await world.settle()
    volume = await world.objects.get(PERSISTENT_VOLUME, "", name)
    assert not volumes.is_marked_for_erasure(volume)
    assert volumes.are_bound(await world.objects.get(*CLAIM), volume)


async def test_a_conversion_that_the_deletion_ends_leaves_no_mirror(site: Site) -> None:
    def convert(volume: storage.PersistentVolume) -> None:
        volume.spec.persistentVolumeReclaimPolicy = "Delete"
        write_copies(volume, Copies(Task("asked", CONVERT)))

    await running(site, a="once")
    claim = PERSISTENT_VOLUME_CLAIM, "default", "a"
    await site.objects.mutate(*claim, lambda it: it.metadata.finalizers.append("test/held"))
    await site.objects.mutate(PERSISTENT_VOLUME, "", "a", convert)
    await asyncio.sleep(30)
    assert volumes.is_mirrored(await site.volume("a"))
    await site.objects.delete(*claim)
    await asyncio.sleep(30)
    assert REMEDY in read_copies(await site.volume("a")).ended.message
    assert not volumes.is_mirrored(await site.volume("a"))


@pytest.mark.parametrize("deleted", "ab")
@pytest.mark.parametrize("during_the_copy", [False, True])
async def test_no_move_or_drain_stops_the_pod(site: Site, deleted: str, during_the_copy: bool) -> None:
    await running(site, a="once", b="once")
    await site.objects.mutate(
        PERSISTENT_VOLUME, "", deleted, lambda it: setattr(it.spec, "persistentVolumeReclaimPolicy", "Delete")
    )
    await site.objects.mutate(
        PERSISTENT_VOLUME_CLAIM, "default", deleted, lambda it: it.metadata.finalizers.append("test/held")
    )
    site.copy_seconds = 100
    if during_the_copy:
        await site.move("a", "n2")
    await site.objects.delete(PERSISTENT_VOLUME_CLAIM, "default", deleted)
    if not during_the_copy:
        await site.move("a", "n2")
    await asyncio.sleep(300)
    assert REMEDY in read_copies(await site.volume("a")).ended.message
    assert not (await site.objects.get(*DB)).metadata.HasField("deletionTimestamp")
    assert REMEDY in (await preview(site)).failures[0]


@pytest.mark.parametrize("deleted", "ab")
async def test_no_failover_from_a_failed_disk_stops_the_pod(site: Site, deleted: str) -> None:
    await running(site, a="twice", b="twice")
    await site.objects.mutate(
        PERSISTENT_VOLUME, "", deleted, lambda it: setattr(it.spec, "persistentVolumeReclaimPolicy", "Delete")
    )
    await site.objects.mutate(
        PERSISTENT_VOLUME_CLAIM, "default", deleted, lambda it: it.metadata.finalizers.append("test/held")
    )
    await site.objects.delete(PERSISTENT_VOLUME_CLAIM, "default", deleted)
    await site.fail_disks("n1", "volumes")
    await asyncio.sleep(300)
    assert not await site.is_deleted("db")
    assert REMEDY in await site.note("a", NO_FAILOVER)
