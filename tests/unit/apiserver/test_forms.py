"""Writes that differ from the stored object only in form, and patches that address the form of REST."""

import json

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.kinds import DEPLOYMENT, POD
from tests.unit.objects.test_codec_forms import with_zeros
from tests.unit.store import samples

REST = WriteOptions(manager="client", kubernetes_wording=True, subresource_writes_metadata=True)


async def test_a_pod_with_stored_zeros_is_written_back_and_relabelled(objects: ObjectStore) -> None:
    stored = await objects.create(with_zeros(samples.pod("a")))
    body = with_zeros(stored)
    clear_zeros(body)
    assert body.spec != stored.spec
    assert await objects.update(body, write_options=REST) == stored
    assert await objects.update(body, subresource="status", write_options=REST) == stored
    body.metadata.labels["tier"] = "front"
    updated = await objects.update(body, write_options=REST)
    assert (updated.spec, updated.metadata.generation) == (stored.spec, 1)
    assert updated.metadata.resourceVersion != stored.metadata.resourceVersion


async def test_a_patch_of_the_labels_leaves_the_rest(objects: ObjectStore) -> None:
    stored = await objects.create(with_zeros(samples.pod("a")))
    for patch_type in ("merge", "strategic"):
        patch = json.dumps({"metadata": {"labels": {patch_type: "yes"}}}).encode()
        patched = await objects.patch(POD, "default", "a", patch_type, patch, write_options=REST)
        assert (patched.spec, patched.status) == (stored.spec, stored.status)
        assert patch_type in patched.metadata.labels


async def test_a_json_patch_finds_the_empty_objects_that_rest_shows(objects: ObjectStore) -> None:
    await objects.create(samples.deployment("web"))
    add = {"op": "add", "path": "/spec/template/spec/containers/0/resources/limits", "value": {"cpu": 1}}
    patched = await objects.patch(
        DEPLOYMENT, "default", "web", "json", json.dumps([add]).encode(), write_options=REST
    )
    assert patched.spec.template.spec.containers[0].resources.limits["cpu"].string == "1"
