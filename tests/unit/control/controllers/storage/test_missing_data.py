"""Claims and folders that lack their data name the way back, and wait until their owner chooses otherwise."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from orchestra.apiserver.recorder import EventRecorder
from orchestra.control.agents.reports.host_folders import FolderReportWriter
from orchestra.control.controllers.storage.plans.claims import new_volume
from orchestra.control.controllers.storage.plans.missing_data import UNUSED_RECORDS_MAX, forgotten_records
from orchestra.informers.folder_caches import FolderCaches, change_records
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    CONFIG_MAP,
    CRON_JOB,
    DEPLOYMENT,
    NAMESPACE,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
)
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.missing_data import START_EMPTY, GoodBackup
from orchestra.objects.volumes import folder_records, matching
from orchestra.objects.volumes.copies import Copies, Copy, write_copies
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord
from orchestra.objects.volumes.versions import FAILURE, FOLDER_IS_MISSING, NO_CLASS_FOLDER
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import apps, batch, core, storage
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample

CLAIM = PERSISTENT_VOLUME_CLAIM, "default", "data"
LOCAL = storage.StorageClass(
    metadata={"name": "local"}, provisioner=volumes.PROVISIONER, reclaimPolicy="Delete"
)


def with_backups(world: World) -> None:
    async def good_backups(namespace: str) -> list[GoodBackup]:
        return [GoodBackup("data", 86400), GoodBackup("/srv", 2 * 86400)]

    world.group.good_backups = good_backups


def claim_of_size(size: str) -> storage.PersistentVolumeClaim:
    claim = sample(PERSISTENT_VOLUME_CLAIM, "data")
    claim.spec.storageClassName = "local"
    claim.spec.resources.requests["storage"].string = size
    claim.metadata.annotations[volumes.SELECTED_NODE] = "n1"
    return claim


async def provided_claim(world: World) -> str:
    """Returns the name of the claim's volume."""
    with_backups(world)
    await world.objects.create(LOCAL)
    await world.objects.create(claim_of_size("1Gi"))
    name = (await world.until(*CLAIM, lambda claim: claim.spec.volumeName)).spec.volumeName
    await annotate(world, name, {volumes.PROVIDED: "1Gi"})
    return name


async def annotate(world: World, name: str, annotations: dict[str, str]) -> None:
    await world.objects.mutate(
        PERSISTENT_VOLUME, "", name, lambda it: it.metadata.annotations.update(annotations)
    )


async def keep_volume(world: World, uid: str = "") -> None:
    former = claim_of_size("1Gi")
    former.metadata.uid = "former"
    kept = new_volume(former, LOCAL, "n2")
    kept.spec.claimRef.uid = uid
    await world.objects.create(kept)


async def finding(world: World) -> str:
    return str(missing_data.of_claim(await world.until(*CLAIM, missing_data.of_claim)))


async def start_empty(world: World) -> None:
    await world.objects.mutate(
        *CLAIM, lambda it: it.metadata.annotations.update({START_EMPTY: it.metadata.uid})
    )
    await world.until(*CLAIM, lambda claim: not missing_data.of_claim(claim))


async def test_a_missing_folder_names_the_kept_copy_and_the_backup_before_starting_empty(
    world: World,
) -> None:
    name = await provided_claim(world)
    copies = Copies(snapshots=[Copy("monday", "n2", "snapshots/monday", 0)])
    await world.objects.mutate(PERSISTENT_VOLUME, "", name, lambda volume: write_copies(volume, copies))
    await annotate(world, name, {FAILURE: f"/volumes/data{FOLDER_IS_MISSING}"})
    text = await finding(world)
    ways = (
        "volume restore data monday",
        "of 1970-01-02 00:00 UTC",
        "backup restore volume/data -n",
        "start-empty data",
    )
    assert sorted(ways, key=text.index) == list(ways)
    revision = await world.settle()
    await asyncio.sleep(600)
    assert world.store.revision == revision
    await start_empty(world)
    assert volumes.PROVIDED not in (await world.objects.get(PERSISTENT_VOLUME, "", name)).metadata.annotations
    assert START_EMPTY not in (await world.objects.get(*CLAIM)).metadata.annotations


async def pod_with_lost_folder(world: World, state: str, *other_claims: str) -> core.Pod:
    name = await provided_claim(world)
    deployment = deployment_of(1)
    spec = deployment.spec.template.spec
    spec.nodeName = "n1"
    spec.volumes[0].volumeSource.Clear()
    spec.volumes[0].volumeSource.persistentVolumeClaim.claimName = "data"
    for other in other_claims:
        claim = claim_of_size("1Gi")
        claim.metadata.name = other
        await world.objects.create(claim)
        spec.volumes.add(name=other).volumeSource.persistentVolumeClaim.claimName = other
    await world.objects.create(deployment)
    await world.rolled_out("db")
    (pod,) = world.active()

    def set_state(stored: core.Pod) -> None:
        getattr(stored.status.containerStatuses[0].state, state).SetInParent()

    pod = await world.objects.mutate(POD, "default", pod.metadata.name, set_state, subresource="status")
    await annotate(world, name, {FAILURE: f"/volumes/data{FOLDER_IS_MISSING}"})
    await finding(world)
    return pod


@pytest.mark.parametrize(("state", "stays"), [("running", False), ("waiting", True)])
async def test_starting_empty_replaces_only_a_pod_that_runs_with_the_lost_folder(world, state, stays):
    pod = await pod_with_lost_folder(world, state)
    await start_empty(world)
    await world.settle()
    assert (pod in world.active()) == stays
    assert len(world.active()) == 1


async def test_starting_empty_waits_while_its_pod_keeps_a_deleted_claim(world: World) -> None:
    pod = await pod_with_lost_folder(world, "running", "other")
    await world.objects.delete(PERSISTENT_VOLUME_CLAIM, "default", "other")
    await world.objects.mutate(
        *CLAIM, lambda it: it.metadata.annotations.update({START_EMPTY: it.metadata.uid})
    )
    await asyncio.sleep(60)
    assert world.active() == [pod]
    assert missing_data.of_claim(await world.objects.get(*CLAIM))


async def test_the_wait_for_a_deleted_node_ends_when_it_joins_or_on_another_node(world: World) -> None:
    name = await provided_claim(world)
    await world.objects.delete(NODE, "", "n1")
    assert "node n1, which no longer exists" in await finding(world)
    await world.objects.create(core.Node(metadata={"name": "n1"}))
    await world.until(*CLAIM, lambda claim: not missing_data.of_claim(claim))
    await world.objects.delete(NODE, "", "n1")
    await finding(world)
    await start_empty(world)
    assert volumes.node_of(await world.objects.get(PERSISTENT_VOLUME, "", name)) == "n2"


async def test_a_claim_whose_volume_is_deleted_by_force_names_its_backup(world: World) -> None:
    name = await provided_claim(world)
    await world.until(*CLAIM, lambda claim: claim.status.phase == "Bound")
    await world.objects.delete(PERSISTENT_VOLUME, "", name)
    await world.objects.mutate(PERSISTENT_VOLUME, "", name, lambda it: it.metadata.ClearField("finalizers"))
    assert "its last good backup, of 1970-01-02" in await finding(world)


async def test_a_claim_that_cannot_have_its_kept_volume_gets_no_empty_one_unasked(world: World) -> None:
    await world.objects.create(LOCAL)
    await keep_volume(world)
    await world.objects.create(claim_of_size("2Gi"))
    assert "on node n2, which is too small" in await finding(world)
    await world.settle()
    assert len(world.informers.of(PERSISTENT_VOLUME)) == 1
    await start_empty(world)
    await world.until(*CLAIM, lambda claim: claim.spec.volumeName == volumes.name_for(claim))
    assert (
        await world.objects.get(PERSISTENT_VOLUME, "", "pvc-former")
    ).spec.claimRef.uid == matching.SUPERSEDED


async def test_a_volume_of_an_earlier_cluster_is_bound_once_it_is_confirmed(world: World) -> None:
    await world.objects.create(LOCAL)
    await keep_volume(world, matching.UNCONFIRMED)
    await world.objects.create(claim_of_size("1Gi"))
    assert "orchestra patch pv pvc-former" in await finding(world)
    await world.objects.mutate(
        PERSISTENT_VOLUME, "", "pvc-former", lambda it: it.spec.claimRef.ClearField("uid")
    )
    await world.until(*CLAIM, lambda it: it.spec.volumeName == "pvc-former" and not missing_data.of_claim(it))


async def test_a_claim_waits_if_a_restored_store_learns_of_its_volume_too_late(world: World) -> None:
    await provided_claim(world)
    await keep_volume(world)
    assert "has appeared after the claim got a new volume" in await finding(world)


def deployment_of(replicas: int) -> apps.Deployment:
    deployment = apps.Deployment(metadata={"namespace": "default", "name": "db"}, spec={"replicas": replicas})
    deployment.spec.selector.matchLabels["app"] = "db"
    template = deployment.spec.template
    template.metadata.labels["app"] = "db"
    template.spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/db"
    template.spec.containers.add(name="db", image="db").volumeMounts.add(name="data", mountPath="/data")
    return deployment


async def deploy(world: World, replicas: int) -> FolderRecord:
    """Runs a Deployment whose data was on another node, and returns what its node reports."""
    with_backups(world)
    await world.objects.create(deployment_of(replicas))
    await world.rolled_out("db")
    former = FolderRecord("n1", "/srv/db", ("deployment db /srv/db",), file_count=1, written=("a",))
    node = next(pod.spec.nodeName for pod in world.active() if pod.spec.nodeName != "n1")
    waiting = replace(former, node=node, missing="does not exist", former_node="n1", former_path="/srv/db")
    config_map = core.ConfigMap(metadata={"namespace": "default", "name": RECORDS})
    for each in (former, waiting):
        folder_records.put(config_map, each)
    await world.objects.create(config_map)
    return waiting


def record_on(node: str, config_map: core.ConfigMap) -> FolderRecord:
    return next(each for each in folder_records.read_records(config_map) if each.node == node)


async def test_a_pod_that_waits_on_another_node_is_told_its_backup_and_goes_back(world: World) -> None:
    world.kill_node("n1")
    await asyncio.sleep(5)
    waiting = await deploy(world, replicas=1)
    stored = await world.until(CONFIG_MAP, "default", RECORDS, lambda it: record_on(waiting.node, it).remedy)
    assert (
        "1970-01-03 00:00 UTC, with `orchestra backup restore /srv -n"
        in record_on(waiting.node, stored).remedy
    )
    (pod,) = world.active()
    assert FolderCaches(world.informers).nodes_with_data(pod) == {"n1"}
    await asyncio.sleep(60)
    assert world.active() == [pod]
    world.revive_node("n1")
    await asyncio.sleep(15)
    await world.gone(POD, "default", pod.metadata.name)


async def test_the_waiting_runs_of_a_cron_job_go_back(world: World) -> None:
    world.kill_node("n1")
    world.kill_node("n3")
    await asyncio.sleep(5)
    for name in ("export-29000000", "export-29000001", "other-29000000"):
        job = batch.Job(metadata={"namespace": "default", "name": name})
        spec = job.spec.template.spec
        spec.restartPolicy = "Never"
        spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/out"
        spec.containers.add(name="export", image="export").volumeMounts.add(name="data", mountPath="/out")
        await world.objects.create(job)
    await asyncio.sleep(5)
    pods = world.active()
    former = FolderRecord("n1", "/srv/out", ("cronjob export /srv/out",), file_count=1)
    waiting = FolderRecord("n2", "/srv/out", missing="is empty", former_node="n1", former_path="/srv/out")
    for record in (former, waiting):
        await change_records(world.objects, "default", partial(folder_records.put, record=record))
    await asyncio.sleep(15)
    assert world.active() == pods
    world.revive_node("n1")
    await asyncio.sleep(60)
    remaining = {each.metadata.uid for each in world.active()}
    assert [it.metadata.generateName for it in pods if it.metadata.uid in remaining] == ["other-29000000-"]


async def test_interchangeable_replicas_have_a_folder_on_each_node(world: World) -> None:
    waiting = await deploy(world, replicas=3)
    await world.until(CONFIG_MAP, "default", RECORDS, lambda it: record_on(waiting.node, it).approval)
    assert not FolderCaches(world.informers).nodes_with_data(world.active()[0])


async def test_a_node_records_only_the_uses_of_its_own_pods(world: World) -> None:
    waiting = await deploy(world, replicas=3)
    pod = next(each for each in world.active() if each.spec.nodeName == waiting.node)
    await change_records(world.objects, "default", lambda it: it.ClearField("data"))
    uses = ("deployment db /srv/db", "deployment vault /srv/vault", "")
    record = FolderRecord(waiting.node, "/srv/db", uses, file_count=1)
    writer = FolderReportWriter(
        world.objects, world.informers, EventRecorder(world.objects, "hub"), waiting.node
    )
    writer.enqueue(agent.FolderReport(namespace="default", pod=pod.metadata.name, record=record.encode()))
    writing = asyncio.create_task(writer.run())
    stored = await world.until(CONFIG_MAP, "default", RECORDS, lambda it: len(it.data) == 1)
    writing.cancel()
    assert record_on(waiting.node, stored).uses == uses[:1]


async def test_a_full_quota_leaves_no_folder_unrecorded(world: World) -> None:
    quota = core.ResourceQuota(metadata={"namespace": "default", "name": "team"})
    quota.spec.hard["configmaps"].string = "0"
    await world.objects.create(quota)
    record = FolderRecord("n1", "/srv/db")
    await change_records(world.objects, "default", lambda it: folder_records.put(it, record))
    assert folder_records.read_records(await world.objects.get(CONFIG_MAP, "default", RECORDS)) == [record]


async def test_a_claim_cannot_start_empty_without_the_folder_of_its_class(world: World) -> None:
    name = await provided_claim(world)
    await annotate(world, name, {FAILURE: f"/ssd/data{FOLDER_IS_MISSING} ({NO_CLASS_FOLDER})"})
    assert "Before you restore it or start empty, create" in await finding(world)
    await world.objects.mutate(
        *CLAIM, lambda it: it.metadata.annotations.update({START_EMPTY: it.metadata.uid})
    )
    claim = await world.until(*CLAIM, lambda it: START_EMPTY not in it.metadata.annotations)
    assert missing_data.lacks_class_folder(claim)
    assert volumes.PROVIDED in (await world.objects.get(PERSISTENT_VOLUME, "", name)).metadata.annotations


async def store(world: World, *records: FolderRecord, namespace: str = "default") -> None:
    def change(config_map: core.ConfigMap) -> None:
        for each in records:
            folder_records.apply_report(config_map, each, each.uses)

    await change_records(world.objects, namespace, change)
    await world.settle()


def used_by(identity: str, path: str) -> FolderRecord:
    return FolderRecord("n1", path, (identity,), file_count=1)


async def test_only_the_oldest_records_of_deleted_workloads_are_forgotten(world: World) -> None:
    claim = await world.objects.create(claim_of_size("1Gi"))
    cron_job = sample(CRON_JOB, "export")
    cron_job.spec.suspend = True
    cron_job.spec.jobTemplate.spec.template.spec.volumes.add(name="out").volumeSource.hostPath.path = "/out/"
    await world.objects.create(cron_job)
    kept = [
        used_by("service blog/db data:/data", "/srv/blog/data"),
        used_by("cronjob export /out", "/out"),
        used_by(f"claim {claim.metadata.uid}", "/disks/1"),
    ]
    gone = [used_by("claim deleted", "/disks/2"), used_by("cronjob export /former", "/former")]
    previews = [used_by(f"deployment pr-{it} /pr/{it}", f"/pr/{it}") for it in range(UNUSED_RECORDS_MAX + 5)]
    await store(world, *kept, *gone, *previews)
    records = FolderCaches(world.informers).records("default")
    assert {each.reported for each in records} == {*kept, *previews[5:]}


def test_a_place_with_a_pod_is_kept_and_projects_that_are_down_leave_room() -> None:
    down = [replace(used_by(f"service pr-{it}/db d:/d", f"/pr/{it}"), serial=it) for it in range(1003)]
    assert forgotten_records(down, {("n1", "/pr/0")}, ()) == [down[2], down[1]]


async def test_deleted_records_come_back_unless_their_namespace_is_deleted(world: World) -> None:
    await world.objects.create(core.Namespace(metadata={"name": "blog"}))
    stopped, running = used_by("pod a /a", "/a"), used_by("pod b /b", "/b")
    await store(world, stopped, running, namespace="blog")
    await world.objects.delete(CONFIG_MAP, "blog", RECORDS)
    newer = replace(running, file_count=2)
    await store(world, newer, namespace="blog")
    caches = FolderCaches(world.informers)
    assert {each.reported for each in caches.records("blog")} == {stopped, newer}
    await world.objects.delete(NAMESPACE, "", "blog")
    await world.gone(NAMESPACE, "", "blog")
    await world.objects.create(core.Namespace(metadata={"name": "blog"}))
    await world.settle()
    assert not caches.records("blog")


async def test_a_pending_replica_does_not_need_the_folder_of_a_deleted_node(world: World) -> None:
    for name in ("n1", "n2", "n3"):
        await world.objects.mutate(NODE, "", name, lambda it: setattr(it.spec, "unschedulable", True))
    await store(world, FolderRecord("replaced", "/srv/db", ("deployment db /srv/db",), file_count=1))
    for replicas, is_missing in ((1, True), (2, False)):
        await world.objects.create(deployment_of(replicas))
        await asyncio.sleep(15)
        assert any(FolderCaches(world.informers).missing_data_problems()) == is_missing
        await world.objects.delete(DEPLOYMENT, "default", "db")
        await asyncio.sleep(15)
