"""sig-apps: StatefulSets and their revisions."""

from typing import Any

import pytest

from orchestra.base.errors import Invalid
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.kinds import CONTROLLER_REVISION, DAEMON_SET, POD, STATEFUL_SET, STORAGE_CLASS
from orchestra.objects.pods.fencing import is_pinned
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.pb import apps
from tests.conformance.networking import service
from tests.conformance.place import (
    SLEEP,
    Place,
    Seen,
    container,
    controller,
    is_ready,
    is_running,
    names,
    pod,
    shell,
    template,
    workload_manifest,
)
from tests.conformance.test_sig_apps import (
    OTHER,
    STUCK,
    resize,
    scaled_through_subresource,
    status_written,
    to_version,
)
from tests.conformance.test_sig_network_dns import full, glibc_finds
from tests.needs import needs_pod_network

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("apps")]

GATE = "example.com/healthy"


async def reports(place: Place, **counts: int) -> Any:
    """The set's status, once it is about the present spec and has these counts."""

    def holds(found: Any) -> bool:
        wanted = {"observedGeneration": found.metadata.generation, **counts}
        return all(getattr(found.status, name) == count for name, count in wanted.items())

    return (await place.until(STATEFUL_SET, "db", holds)).status


async def change(place: Place, patch: dict[str, Any]) -> None:
    await place.client.patch(STATEFUL_SET, place.namespace, "db", patch, "merge")


def partition(count: int) -> dict[str, Any]:
    return {"updateStrategy": {"rollingUpdate": {"partition": count}}}


async def revisions(place: Place) -> list[str]:
    return [each.metadata.labels[REVISION_LABEL] for each in await place.all(POD)]


async def steps(seen: Seen, count: int) -> str:
    """The next pods that come and go: `+0 -0`."""
    found: list[str] = []
    while len(found) < count:
        what, obj = await seen.next()
        if what != "MODIFIED":
            found.append(("+" if what == "ADDED" else "-") + obj.metadata.name[-1])
    return " ".join(found)


async def set_health(place: Place, name: str, is_healthy: bool) -> None:
    await place.until(POD, name, is_running)
    await place.patch(
        POD, name, {"status": {"conditions": [{"type": GATE, "status": str(is_healthy)}]}}, "status"
    )


async def test_stateful_set_burst_scaling(place: Place) -> None:
    """StatefulSet burst scaling"""
    await place.create(workload_manifest("StatefulSet", "db", 1, STUCK, podManagementPolicy="Parallel"))
    await place.until(POD, "db-0", is_running)
    for count in (3, 0):
        await resize(place, STATEFUL_SET, "db", count)
        await reports(place, replicas=count, readyReplicas=0)
        assert len(await place.all(POD)) == count


async def test_stateful_set_ordered_scaling(place: Place) -> None:
    """StatefulSet ordered scaling, halts if unhealthy"""
    gated = template("db", readinessGates=[{"conditionType": GATE}])
    async with place.watching(POD) as seen:
        await place.create(workload_manifest("StatefulSet", "db", 3, template=gated))
        for ordinal in range(3):
            await place.until(POD, f"db-{ordinal}", is_running)
            assert len(await place.all(POD)) == ordinal + 1
            await set_health(place, f"db-{ordinal}", True)
        await reports(place, readyReplicas=3)
        await set_health(place, "db-0", False)
        await reports(place, readyReplicas=2)
        await resize(place, STATEFUL_SET, "db", 0)
        assert (await reports(place)).updatedReplicas == 3
        await set_health(place, "db-0", True)
        assert await steps(seen, 6) == "+0 +1 +2 -2 -1 -0"


async def test_stateful_set_recreate_evicted(place: Place) -> None:
    """StatefulSet recreate evicted"""
    holder = container(*SLEEP, ports=[{"containerPort": 8080, "hostPort": free_port()}])
    await place.create(pod("rival", holder, nodeName="n1"))
    await place.until(POD, "rival", is_ready)
    async with place.watching(POD, labels="app=db") as seen:
        await place.create(
            workload_manifest("StatefulSet", "db", 1, template=template("db", holder, nodeName="n1"))
        )
        assert (await seen.until("DELETED")).status.phase == "Failed"
    await place.delete(POD, "rival")
    assert names(await place.ready_pods("db", 1)) == {"db-0"}


async def test_stateful_set_scale_subresource(place: Place) -> None:
    """StatefulSet scale subresource"""
    await place.create(workload_manifest("StatefulSet", "db", 1))
    await scaled_through_subresource(place, STATEFUL_SET, "db")


async def test_stateful_set_list_patch_deletecollection(place: Place) -> None:
    """StatefulSet list, patch, deletecollection"""
    await place.create(
        workload_manifest("StatefulSet", "db", 0), workload_manifest("StatefulSet", "other", 0)
    )
    await place.patch(STATEFUL_SET, "db", {"metadata": {"labels": {"test": place.namespace}}})
    chosen = f"test={place.namespace}"
    assert names((await place.client.list(STATEFUL_SET, "", labels=chosen)).items) == {"db"}
    await place.client.delete_collection(STATEFUL_SET, place.namespace, labels=chosen)
    assert names(await place.all(STATEFUL_SET)) == {"other"}


async def test_stateful_set_canary_and_phased_updates(place: Place) -> None:
    """StatefulSet canary and phased updates (partition)"""
    await place.create(workload_manifest("StatefulSet", "db", 3, **partition(3)))
    old = (await reports(place, readyReplicas=3)).currentRevision
    await change(place, to_version(OTHER))
    for kept in (3, 2, 1, 0):
        await change(place, {"spec": partition(kept)})
        status = await reports(place, readyReplicas=3, updatedReplicas=3 - kept)
        if kept == 2:
            before = [each.metadata.uid for each in await place.all(POD)]
            await place.client.delete_collection(POD, place.namespace)
            await place.ready_pods("db", 3, but=before)
            assert [len(each.spec.containers[0].env) for each in await place.all(POD)] == [0, 0, 1]
        assert await revisions(place) == [old] * kept + [status.updateRevision] * (3 - kept)
        assert (status.currentRevision == old) == (kept > 0)


async def test_stateful_set_rolling_update_and_rollback(place: Place) -> None:
    """StatefulSet rolling update and rollback"""
    await place.create(workload_manifest("StatefulSet", "db", 3))
    current = [(await reports(place, readyReplicas=3)).currentRevision]
    for program in (OTHER, container(*SLEEP)):
        async with place.watching(POD) as seen:
            await change(place, to_version(program))
            assert await steps(seen, 6) == "-2 +2 -1 +1 -0 +0"
        current.append((await reports(place, readyReplicas=3, updatedReplicas=3)).currentRevision)
        assert await revisions(place) == current[-1:] * 3
    numbers = {each.metadata.name: each.revision for each in await place.all(CONTROLLER_REVISION)}
    assert [numbers[name] for name in current] == [3, 2, 3]


async def test_stateful_set_status_endpoints(place: Place) -> None:
    """StatefulSet status endpoints"""
    await place.create(workload_manifest("StatefulSet", "db", 1))
    await reports(place, readyReplicas=1)
    await status_written(place, STATEFUL_SET, "db")


async def test_controller_revision_lifecycle(place: Place) -> None:
    """ControllerRevision lifecycle"""
    manifest = workload_manifest("DaemonSet", "exporter", 0)
    del manifest["spec"]["replicas"]
    owner = await place.create(manifest)
    (first,) = await place.until_all(CONTROLLER_REVISION, bool)
    name = first.metadata.name
    assert (first.revision, controller(first)) == (1, owner.metadata.uid)
    patched = await place.patch(CONTROLLER_REVISION, name, {"metadata": {"labels": {"state": "patched"}}})
    assert patched.metadata.labels["state"] == "patched"
    with pytest.raises(Invalid, match="immutable"):
        await place.patch(CONTROLLER_REVISION, name, {"data": {"more": 1}})
    second = apps.ControllerRevision(metadata=patched.metadata, data=patched.data, revision=2)
    second.metadata.name, second.metadata.uid, second.metadata.resourceVersion = "second", "", ""
    await place.client.create(second)
    await place.delete(CONTROLLER_REVISION, name)
    await place.client.patch(DAEMON_SET, place.namespace, "exporter", to_version(OTHER), "merge")
    await place.until_all(CONTROLLER_REVISION, lambda found: {each.revision for each in found} == {2, 3})
    await place.client.delete_collection(CONTROLLER_REVISION, place.namespace, labels="state=patched")
    assert [each.revision for each in await place.all(CONTROLLER_REVISION)] == [3]


@pytest.mark.beyond
@needs_pod_network
async def test_a_name_follows_its_ordinal(place: Place) -> None:
    made = workload_manifest("StatefulSet", "web", 1, serviceName="peers", ordinals={"start": 4})
    await place.create(made, service("peers", ports=[{"port": 80}], clusterIP="None"), pod("client"))
    await place.until(POD, "client", is_ready)
    before: list[str] = []
    for _ in range(2):
        (found,) = await place.ready_pods("web", 1, but=before)
        await glibc_finds(place, full(place, "web-4.peers"), found.status.podIP)
        before.append(found.metadata.uid)
        await place.delete(POD, "web-4")


@pytest.mark.beyond
@needs_pod_network
async def test_a_volume_follows_its_ordinal(place: Place) -> None:
    await place.until(STORAGE_CLASS, "local", lambda _: True)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    script = "echo up >> /data/starts; echo $(wc -l < /data/starts) starts; exec sleep infinity"
    counter = shell(script, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    await place.create(workload_manifest("StatefulSet", "db", 1, counter, volumeClaimTemplates=[claim]))
    before: list[str] = []
    for count in (1, 2):
        (found,) = await place.ready_pods("db", 1, but=before)
        assert is_pinned(found)
        await place.log_until("db-0", f"{count} starts")
        before.append(found.metadata.uid)
        await place.delete(POD, "db-0")
