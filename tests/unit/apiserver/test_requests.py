"""Writes have the semantics of Kubernetes' registry."""

import json
from dataclasses import replace
from typing import Any

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.base.errors import (
    AlreadyExists,
    BadRequest,
    Conflict,
    InternalError,
    Invalid,
    NotFound,
    PreconditionFailed,
    TooLarge,
)
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CONFIG_MAP, JOB, LEASE, NAMESPACE, POD, SERVICE
from orchestra.objects.pods.isolation import DEVICES_ANNOTATION
from orchestra.pb import core, meta
from tests.unit.store.samples import pod, sample

REST = WriteOptions("me", kubernetes_wording=True, subresource_writes_metadata=True)


async def patch(
    objects: ObjectStore, body: Any, write_options: WriteOptions = REST, subresource: str = ""
) -> Any:
    text = body if isinstance(body, bytes) else json.dumps(body).encode()
    return await objects.patch(
        POD, "default", "a", "merge", text, subresource=subresource, write_options=write_options
    )


async def test_only_some_kinds_are_created_by_an_update(objects: ObjectStore) -> None:
    for kind in (LEASE, SERVICE):
        with pytest.raises(NotFound):
            await objects.put(sample(kind, "a"), subresource="status", write_options=REST)
        made, is_new = await objects.put(sample(kind, "a"), write_options=REST)
        assert is_new
        assert await objects.put(made, write_options=REST) == (made, False)
        await objects.delete(kind, "default", "a")
        with pytest.raises(Conflict, match="Precondition failed: UID in precondition"):
            await objects.put(made, write_options=REST)
    with pytest.raises(NotFound):
        await objects.put(sample(CONFIG_MAP, "a"), write_options=REST)


async def test_resource_versions_of_creates_and_updates(objects: ObjectStore) -> None:
    made = await objects.create(sample(LEASE, "a"))
    with pytest.raises(Invalid, match="resourceVersion: Invalid value: 0: must be specified for an update"):
        await objects.update(sample(LEASE, "a"))
    await objects.delete(LEASE, "default", "a")
    with pytest.raises(InternalError, match="resourceVersion should not be set"):
        await objects.create(made, write_options=REST)
    assert (await objects.create(made)).metadata.uid != made.metadata.uid


@pytest.mark.parametrize(
    ("metadata", "error", "text"),
    [
        ({"name": "b"}, BadRequest, "does not match the name on the URL"),
        ({"namespace": "b"}, BadRequest, "does not match the namespace"),
        ({"uid": "b"}, Invalid, "metadata.uid.*immutable"),
        ({"deletionTimestamp": "2030-01-01T00:00:00Z"}, Invalid, "metadata.deletionTimestamp.*immutable"),
        ({"resourceVersion": "1"}, Conflict, "has been modified"),
    ],
)
async def test_a_patch_of_the_servers_metadata(objects: ObjectStore, metadata, error, text) -> None:
    await objects.create(pod("a"))
    with pytest.raises(error, match=text):
        await patch(objects, {"metadata": metadata})


async def test_unknown_and_repeated_fields_of_a_patch(objects: ObjectStore) -> None:
    await objects.create(pod("a"))
    body = b'{"metadata": {"labels": {"k": "1", "k": "2"}}, "spec": {"x": 1}}'
    remarks, warnings = ['duplicate field "metadata.labels.k"', 'unknown field "spec.x"'], list[str]()
    write_options = replace(REST, warn=warnings.append)
    with pytest.raises(Invalid, match=f"strict decoding error: {', '.join(remarks)}"):
        await patch(objects, body, write_options)
    assert (await patch(objects, body, replace(write_options, unknown_fields="Ignore"))).metadata.labels[
        "k"
    ] == "2"
    assert [each for each in warnings if "field" in each] == []
    await patch(objects, body, replace(write_options, unknown_fields="Warn"))
    assert [each for each in warnings if "field" in each] == remarks
    with pytest.raises(Invalid, match=r"spec\.priority"):
        await patch(objects, {"spec": {"priority": "high"}}, replace(write_options, unknown_fields="Ignore"))


async def test_a_status_write_changes_metadata_but_gives_no_rights(objects: ObjectStore) -> None:
    await objects.create(pod("a"))
    body = {
        "metadata": {"annotations": {"seen": "yes", DEVICES_ANNOTATION: "/dev/fuse"}},
        "status": {"reason": "r"},
    }
    assert not (await patch(objects, body, WriteOptions(), "status")).metadata.annotations
    assert (await patch(objects, body, REST, "status")).metadata.annotations == {"seen": "yes"}
    with pytest.raises(Invalid, match=r"metadata\.labels"):
        await patch(objects, {"metadata": {"labels": {"no key": ""}}}, REST, "status")
    assert (
        "x" not in (await patch(objects, {"metadata": {"labels": {"x": ""}}}, REST, "resize")).metadata.labels
    )


async def test_finalize_by_update_removes_a_deleted_namespace(objects: ObjectStore) -> None:
    await objects.create(core.Namespace(metadata=meta.ObjectMeta(name="team")))
    marked = copy_of((await objects.delete(NAMESPACE, "", "team", write_options=REST))[0])
    with pytest.raises(AlreadyExists, match=r'^object is being deleted: namespaces "team" already exists'):
        await objects.create(core.Namespace(metadata=meta.ObjectMeta(name="team")))
    del marked.spec.finalizers[:]
    await objects.update(marked, subresource="finalize", dry_run=True, write_options=REST)
    await objects.update(marked, subresource="finalize", write_options=REST)
    with pytest.raises(NotFound):
        await objects.get(NAMESPACE, "", "team")


async def test_a_binding(objects: ObjectStore) -> None:
    made = await objects.create(pod("a"))
    await objects.bind("default", "a", "", "n1", dry_run=True)
    with pytest.raises(Conflict):
        await objects.bind("default", "a", "", "n1", resource_version="1")
    with pytest.raises(Invalid):
        await objects.bind("default", "a", "", "n1", annotations={"no key": ""})
    assert await objects.get(POD, "default", "a") == made
    await objects.bind("default", "a", "", "n1", annotations={"by": "me", DEVICES_ANNOTATION: "/dev/fuse"})
    bound = await objects.get(POD, "default", "a")
    assert (bound.spec.nodeName, bound.metadata.annotations) == ("n1", {"by": "me"})


async def test_deletes(objects: ObjectStore) -> None:
    for name in "abc":
        await objects.create(sample(JOB, name))
    other = meta.DeleteOptions(preconditions=meta.Preconditions(uid="x"))
    with pytest.raises(
        PreconditionFailed, match=r'Job.batch "a": the UID in the precondition \(x\) does not match'
    ):
        await objects.delete(JOB, "default", "a", other, write_options=REST)
    assert (await objects.delete(JOB, "default", "a", meta.DeleteOptions(propagationPolicy="Background")))[1]
    deleted: list[Any] = []
    assert await objects.delete_collection(JOB, "default", write_options=REST, deleted=deleted.append) == 2
    assert [each.metadata.name for each in deleted] == ["b", "c"]
    assert (await objects.get(JOB, "default", "b")).metadata.finalizers == ["orphan"]


async def test_limits_hold_in_a_dry_run_too(objects: ObjectStore) -> None:
    large = pod("a")
    large.spec.containers[0].args.append("x" * (2 << 20))
    with pytest.raises(TooLarge, match='pods "a" is too large to be stored'):
        await objects.create(large, dry_run=True)
    await objects.create(pod("a"))
    operations = json.dumps([{"op": "test", "path": "/kind", "value": "Pod"}] * 10_001).encode()
    with pytest.raises(TooLarge):
        await objects.patch(POD, "default", "a", "json", operations)


async def test_an_apply_warns_of_an_object_that_is_being_deleted(objects: ObjectStore) -> None:
    wanted, warnings = sample(CONFIG_MAP, "a"), list[str]()
    wanted.metadata.finalizers.append("example.com/hold")
    await objects.apply(wanted, write_options=WriteOptions(warn=warnings.append))
    await objects.delete(CONFIG_MAP, "default", "a")
    assert (await objects.apply(wanted, write_options=WriteOptions(warn=warnings.append)))[1] == "unchanged"
    assert warnings == ['configmap "a" is being deleted: apply it again when it is gone']
