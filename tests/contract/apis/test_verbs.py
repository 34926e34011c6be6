"""Through every API, objects of every kind are created, read, updated, patched and deleted alike."""

import json

import pytest

from orchestra.base.errors import AlreadyExists, BadRequest, Conflict, Invalid, NotFound, PreconditionFailed
from orchestra.client import Client
from orchestra.objects import kinds
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import DEPLOYMENT, NAMESPACE, POD, Kind
from orchestra.objects.strategies.strategy import strategy_of
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.steps import (
    EVERY_KIND,
    EVERY_KIND_ON_TWO_APIS,
    annotated,
    is_rest,
    names,
    own_labels,
    place,
    remove,
)
from tests.memory_store import MemoryStore
from tests.signing_requests import answered
from tests.unit.store.samples import deployment, pod, sample


@EVERY_KIND
async def test_created_object_is_what_get_returns(api: ObjectApi, store: MemoryStore, kind: Kind) -> None:
    given = sample(kind, "web", tier="front")
    before = given.SerializeToString(deterministic=True)
    created = await api.create(given)
    assert given.SerializeToString(deterministic=True) == before, "what goes in is left alone"
    assert created.metadata.uid
    assert created.metadata.creationTimestamp.seconds
    assert created.metadata.resourceVersion == str(store.revision)
    assert await api.get(kind, place(kind), "web") == created
    with pytest.raises(AlreadyExists, match=rf'{kind.resource} "web" already exists'):
        await api.create(given)


async def test_a_created_object_has_its_defaults(api: ObjectApi) -> None:
    assert (await api.create(pod("web"))).spec.restartPolicy == "Always"


async def test_an_invalid_object_is_refused_with_every_violation(api: ObjectApi) -> None:
    wrong = deployment("wrong", -1)
    wrong.spec.template.metadata.labels["app"] = "other"
    with pytest.raises(Invalid) as caught:
        await api.create(wrong)
    paths = {violation.path for violation in caught.value.violations}
    assert "spec.replicas" in paths
    assert len(paths) > 1


async def test_not_found_names_the_kind_and_the_object(api: ObjectApi) -> None:
    with pytest.raises(NotFound, match='pods "web" not found') as caught:
        await api.get(POD, "default", "web")
    assert (caught.value.kind, caught.value.name) == ("pods", "web")


@EVERY_KIND_ON_TWO_APIS
async def test_generated_names(api: ObjectApi, kind: Kind) -> None:
    given = sample(kind, "")
    given.metadata.ClearField("name")
    given.metadata.generateName = "web-"
    given_names = {(await api.create(given)).metadata.name for _ in range(5)}
    assert len(given_names) == 5
    assert all(name.startswith("web-") and len(name) == 9 for name in given_names)


@EVERY_KIND_ON_TWO_APIS
async def test_update_is_optimistic(api: ObjectApi, store: MemoryStore, kind: Kind) -> None:
    created = await api.create(sample(kind, "web"))
    first, second = annotated(created, by="first"), annotated(created, by="second")
    updated = await api.update(first)
    assert updated.metadata.annotations["by"] == "first"
    assert updated.metadata.uid == created.metadata.uid
    assert int(updated.metadata.resourceVersion) > int(created.metadata.resourceVersion)
    with pytest.raises(Conflict) as refused:
        await api.update(second)
    assert str(refused.value) == (
        f'Operation cannot be fulfilled on {kind.resource} "web": the object has been modified; '
        "please apply your changes to the latest version and try again"
    )
    second.metadata.ClearField("resourceVersion")
    # The gRPC API needs no version for any built-in kind, like `kubectl replace`.
    if not isinstance(api, Client) and strategy_of(kind).update_requires_resource_version:
        with pytest.raises(Invalid, match="must be specified for an update"):
            await api.update(second)
        second.metadata.resourceVersion = updated.metadata.resourceVersion
    unconditional = await api.update(second)
    assert unconditional.metadata.annotations["by"] == "second"
    revision = store.revision
    again = await api.update(unconditional)
    assert again.metadata.resourceVersion == unconditional.metadata.resourceVersion
    assert store.revision == revision, "what changes nothing is not written"
    assert (await api.get(kind, place(kind), "web")) == again
    missing = sample(kind, "nobody")
    if is_rest(api) and strategy_of(kind).allows_create_on_update:
        assert await api.update(missing) == await api.get(kind, place(kind), "nobody")
        return
    with pytest.raises(NotFound, match=f'{kind.resource} "nobody" not found'):
        await api.update(missing)


@EVERY_KIND_ON_TWO_APIS
async def test_status_is_updated_separately(api: ObjectApi, kind: Kind) -> None:
    created = await api.create(sample(kind, "web"))
    if not kind.has_status:
        with pytest.raises(NotFound, match=r'no subresource "status"|could not find the requested resource'):
            await api.update(created, subresource="status")
        return
    wanted = annotated(created, by="status")
    wanted.metadata.labels["ignored"] = "yes"
    _change_status(kind, wanted)
    updated = await api.update(wanted, subresource="status")
    assert to_json(updated.status) == to_json(wanted.status)
    # Kubernetes lets the writer of a status change some metadata too.
    also = strategy_of(kind).metadata_writable_via_status if is_rest(api) else ()
    assert ("by" in updated.metadata.annotations) == ("annotations" in also)
    assert ("ignored" in updated.metadata.labels) == ("labels" in also)
    assert updated.metadata.generation == created.metadata.generation
    cleared = copy_of(updated)
    cleared.status.Clear()
    kept = await api.update(cleared)
    assert kept.status == updated.status, "an update leaves the status alone"


def _change_status(kind: Kind, obj) -> None:
    status = obj.status
    if "replicas" in status.DESCRIPTOR.fields_by_name:
        status.replicas = 1
    elif kind is POD:
        status.phase = "Running"
        status.conditions.add(type="Tested", status="True")
    elif kind in (
        kinds.SERVICE,
        kinds.POD_DISRUPTION_BUDGET,
        kinds.STORAGE_VERSION_MIGRATION,
        kinds.VALIDATING_ADMISSION_POLICY,
    ):
        status.conditions.add(type="Tested", status="True", reason="Test").lastTransitionTime.seconds = 60
    elif kind is kinds.CRON_JOB:
        status.lastScheduleTime.seconds = 60
    elif kind is kinds.PERSISTENT_VOLUME:
        status.phase = "Available"
    elif kind is kinds.INGRESS:
        status.loadBalancer.ingress.add(ip="203.0.113.1")
    elif kind is kinds.VOLUME_ATTACHMENT:
        status.attached = True
    elif kind is kinds.CSI_NODE:
        status.storageHealth.add(name="disks.example.com")
    elif kind is kinds.POD_CERTIFICATE_REQUEST:
        status.CopyFrom(answered(obj, "Denied").status)
    elif kind is kinds.RESOURCE_CLAIM:
        status.allocation.devices.results.add(request="camera", driver="d", pool="p", device="video0")
    elif kind is kinds.CERTIFICATE_SIGNING_REQUEST:
        time = {"seconds": 60}
        status.conditions.add(type="Tested", status="True", lastUpdateTime=time, lastTransitionTime=time)
    elif "conditions" in status.DESCRIPTOR.fields_by_name:
        status.conditions.add(type="Tested", status="True")
    elif hasattr(status, "used"):
        status.hard["pods"].string = "1"
    else:
        status.phase = "Tested"


@EVERY_KIND_ON_TWO_APIS
@pytest.mark.parametrize("patch_type", ["merge", "json", "strategic"])
async def test_patch(api: ObjectApi, store: MemoryStore, kind: Kind, patch_type: str) -> None:
    await api.create(sample(kind, "web", tier="front"))
    body: object = {"metadata": {"labels": {"tier": None, "zone": "a"}}}
    if patch_type == "json":
        body = [
            {"op": "remove", "path": "/metadata/labels/tier"},
            {"op": "add", "path": "/metadata/labels/zone", "value": "a"},
        ]
    patched = await api.patch(kind, place(kind), "web", json.dumps(body).encode(), patch_type)
    assert own_labels(patched) == {"zone": "a"}
    revision = store.revision
    nothing = b"[]" if patch_type == "json" else b"{}"
    same = await api.patch(kind, place(kind), "web", nothing, patch_type)
    assert (same, store.revision) == (patched, revision), "an empty patch writes nothing"
    if patch_type != "json":
        with pytest.raises(Invalid, match="annotatons"):
            await api.patch(kind, place(kind), "web", b'{"metadata":{"annotatons":{}}}', patch_type)
        stale = json.dumps({"metadata": {"resourceVersion": "1", "labels": {"a": "b"}}}).encode()
        with pytest.raises(Conflict, match="has been modified"):
            await api.patch(kind, place(kind), "web", stale, patch_type)
    with pytest.raises(BadRequest, match="not JSON"):
        await api.patch(kind, place(kind), "web", b"{", patch_type)
    half = b'[{"op":"add","path":"/\\ud800","value":1}]' if patch_type == "json" else b'{"\\ud800":1}'
    with pytest.raises(BadRequest, match="surrogate"):
        await api.patch(kind, place(kind), "web", half, patch_type)
    with pytest.raises(NotFound):
        await api.patch(kind, place(kind), "nobody", nothing, patch_type)


async def test_patches_change_the_spec(api: ObjectApi) -> None:
    async def patched(body: object, patch_type: str, *, dry_run: bool = False):
        patch = json.dumps(body).encode()
        return (await api.patch(DEPLOYMENT, "default", "web", patch, patch_type, dry_run=dry_run)).spec

    await api.create(deployment("web", 2))
    assert (await patched({"spec": {"replicas": 5}}, "merge")).replicas == 5
    assert (await patched([{"op": "replace", "path": "/spec/replicas", "value": 6}], "json")).replicas == 6
    containers = [{"name": "c", "command": ["sleep", "2"]}]
    changed = await patched({"spec": {"template": {"spec": {"containers": containers}}}}, "strategic")
    assert list(changed.template.spec.containers[0].command) == ["sleep", "2"]
    assert (await patched({"spec": {"replicas": 9}}, "strategic", dry_run=True)).replicas == 9
    assert (await api.get(DEPLOYMENT, "default", "web")).spec.replicas == 6


@EVERY_KIND_ON_TWO_APIS
async def test_delete(api: ObjectApi, kind: Kind) -> None:
    created = await api.create(sample(kind, "web"))
    tried, _ = await api.delete(kind, place(kind), "web", dry_run=True)
    assert tried.metadata.uid == created.metadata.uid
    assert await api.get(kind, place(kind), "web") == created
    assert (await remove(api, kind, "web")).metadata.uid == created.metadata.uid
    with pytest.raises(NotFound):
        await api.get(kind, place(kind), "web")
    with pytest.raises(NotFound):
        await api.delete(kind, place(kind), "web")


async def test_delete_with_a_uid_spares_another_object_of_the_name(api: ObjectApi) -> None:
    created = await api.create(pod("web"))
    with pytest.raises((PreconditionFailed, Conflict), match="another"):
        await api.delete(POD, "default", "web", uid="another")
    assert (await api.delete(POD, "default", "web", uid=created.metadata.uid))[1]


async def test_a_foreground_deletion_waits_for_the_garbage_collector(api: ObjectApi) -> None:
    await api.create(deployment("web"))
    marked, removed = await api.delete(DEPLOYMENT, "default", "web", propagation="Foreground")
    assert not removed
    assert list(marked.metadata.finalizers) == ["foregroundDeletion"]


@EVERY_KIND_ON_TWO_APIS
async def test_delete_collection(api: ObjectApi, kind: Kind) -> None:
    for name, tier in (("a", "front"), ("b", "back"), ("c", "front")):
        await api.create(sample(kind, name, tier=tier))
    assert await api.delete_collection(kind, place(kind), labels="tier=front") == 2
    left = (await api.list(kind, labels="tier")).items
    alive = [obj.metadata.name for obj in left if not obj.metadata.HasField("deletionTimestamp")]
    assert alive == ["b"]
    assert names(left) == (["a", "b", "c"] if kind is NAMESPACE else ["b"])


@EVERY_KIND_ON_TWO_APIS
async def test_dry_run_writes_nothing(api: ObjectApi, store: MemoryStore, kind: Kind) -> None:
    created = await api.create(sample(kind, "web"))
    revision = store.revision
    tried = await api.create(sample(kind, "other"), dry_run=True)
    assert tried.metadata.uid
    with pytest.raises(AlreadyExists):
        await api.create(sample(kind, "web"), dry_run=True)
    changed = annotated(created, a="b")
    assert (await api.update(changed, dry_run=True)).metadata.annotations["a"] == "b"
    patch = b'{"metadata":{"annotations":{"a":"b"}}}'
    tried = await api.patch(kind, place(kind), "web", patch, "merge", dry_run=True)
    assert tried.metadata.annotations["a"] == "b"
    assert tried.metadata.resourceVersion == created.metadata.resourceVersion
    assert store.revision == revision
