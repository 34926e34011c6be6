"""Every API refuses the same mistakes, and keeps an object manageable that is stored with one."""

import json
import random
from typing import Any

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, Invalid, NotFound
from orchestra.objects.codec import served_json, to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import DEPLOYMENT, JOB, kind_of
from tests.contract.apis.grpc_api import grpc_api
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.rest_api import json_api, protobuf_api
from tests.contract.apis.steps import annotated
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.objects.test_verdicts import MISTAKES, stored, written
from tests.unit.store.invalid_objects import store_unchecked

BAD_ALIAS = "spec: {template: {spec: {hostAliases: [{ip: 999.1.1.1, hostnames: [a]}]}}}"
ALIASES = "/spec/template/spec/hostAliases"


def in_default(obj: Any) -> Any:
    if kind_of(obj).namespaced:
        obj.metadata.namespace = "default"
    return obj


@pytest.mark.parametrize("open_api", [grpc_api, json_api, protobuf_api])
async def test_every_mistake_is_refused(open_api, store: MemoryStore, clock: ManualClock) -> None:
    objects = ObjectStore(store, clock=clock)
    await objects.ensure_namespaces()
    async with open_api(objects) as api:
        for kind, change, path, _ in MISTAKES:
            # Admission replaces an empty preemptionPolicy.
            if path == "spec.preemptionPolicy":
                continue
            for write in (api.create, api.apply) if open_api is grpc_api else (api.create,):
                with pytest.raises(Invalid):
                    await write(in_default(written(kind, change)))


async def test_grpc_and_rest_agree_on_every_spoilt_field(store: MemoryStore, clock: ManualClock) -> None:
    """Each field of the table's objects is spoilt or removed, in a patch of the stored object."""

    def operations(value: Any, path: str):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            pointer = f"{path}/{str(key).replace('/', '~1')}"
            yield {"op": "remove", "path": pointer}
            if isinstance(inner, dict | list):
                yield from operations(inner, pointer)
            else:
                for other in ("", "Bad_Word!") if isinstance(inner, str) else (-1, 0):
                    yield {"op": "replace", "path": pointer, "value": other}

    async def verdict(api: ObjectApi, obj: Any, operation: dict) -> Any:
        patch = json.dumps([operation]).encode()
        try:
            result = await api.patch(kind_of(obj), obj.metadata.namespace, "x", patch, "json", dry_run=True)
        except ApiError as error:
            return error.reason
        return {key: value for key, value in served_json(result).items() if key != "metadata"}

    objects = ObjectStore(store, clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    refusals = []
    async with grpc_api(objects) as grpc, json_api(objects) as rest:
        for kind in ("Pod", "Deployment", "Job", "Service", "PersistentVolume", "Endpoints", "StorageClass"):
            obj = await objects.create(written(kind))
            content = {key: value for key, value in to_json(obj).items() if key not in ("metadata", "status")}
            for operation in operations(content, ""):
                expected = await verdict(rest, obj, operation)
                assert await verdict(grpc, obj, operation) == expected, f"{kind}: {operation}"
                refusals.append(isinstance(expected, str))
    assert 0.2 < sum(refusals) / len(refusals) < 0.9


async def test_a_stored_mistake_blocks_no_other_change(api: ObjectApi, store: MemoryStore) -> None:
    for name, change, _, _ in MISTAKES:
        invalid = stored(name, change)
        if not validate_create(invalid):
            # The defaults have replaced the mistake.
            continue
        kind, namespace = kind_of(invalid), invalid.metadata.namespace
        invalid.metadata.finalizers.append("example.com/hold")
        if name == "Pod":
            # No agent would end the grace period.
            invalid.status.phase = "Succeeded"
        await store_unchecked(store, invalid)
        await api.update(annotated(await api.get(kind, namespace, "x"), a="b"))
        await api.patch(kind, namespace, "x", b'{"metadata": {"labels": {"new": "a"}}}', "merge")
        await api.delete(kind, namespace, "x", propagation="Background")
        await api.patch(kind, namespace, "x", b'{"metadata": {"finalizers": null}}', "merge")
        if name != "Namespace":
            with pytest.raises(NotFound):
                await api.get(kind, namespace, "x")


async def test_a_deployment_with_an_invalid_host_alias(api: ObjectApi, store: MemoryStore) -> None:
    async def patch(op: str, path: str, value: Any) -> Any:
        body = json.dumps([{"op": op, "path": path, "value": value}]).encode()
        return await api.patch(DEPLOYMENT, "default", "x", body, "json")

    manifest = in_default(written("Deployment", BAD_ALIAS))
    with pytest.raises(Invalid, match=r"hostAliases\[0\].ip: Invalid value: \"999.1.1.1\""):
        await api.create(manifest)
    await store_unchecked(store, stored("Deployment", BAD_ALIAS))
    manifest.spec.template.spec.containers[0].image = "box:2"
    assert (await api.update(manifest)).spec.template.spec.containers[0].image == "box:2"
    scale = copy_of(await api.get_scale(DEPLOYMENT, "default", "x"))
    scale.spec.replicas = 3
    await api.update_scale(DEPLOYMENT, scale)
    with_status = copy_of(await api.get(DEPLOYMENT, "default", "x"))
    with_status.status.replicas = 3
    await api.update(with_status, subresource="status")
    # The invalid alias moves to another index.
    await patch("add", f"{ALIASES}/0", {"ip": "192.0.2.1"})
    for worse in (
        ("replace", f"{ALIASES}/1/ip", "999.1.1.2"),
        ("add", f"{ALIASES}/-", {"ip": "999.1.1.1"}),
        ("add", "/spec/template/spec/dnsConfig", {"nameservers": ["999.1.1.1"]}),
    ):
        with pytest.raises(Invalid):
            await patch(*worse)
    await patch("replace", f"{ALIASES}/1/ip", "192.0.2.2")
    with pytest.raises(Invalid):
        await patch("replace", f"{ALIASES}/1/ip", "999.1.1.1")


async def test_over_grpc_a_job_orphans_its_pods_only_on_request() -> None:
    objects = ObjectStore(MemoryStore(), clock=ManualClock())
    await objects.ensure_namespaces()
    async with grpc_api(objects) as grpc:
        for policy, finalizers in (("", []), ("Orphan", ["orphan"])):
            await objects.create(written("Job"))
            deleted, _ = await grpc.delete(JOB, "default", "x", propagation=policy)
            assert deleted.metadata.finalizers == finalizers
