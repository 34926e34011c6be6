"""sig-node: objects that pods refer to, and what a RuntimeClass means for them."""

from collections.abc import Callable
from typing import Any

import pytest

from orchestra.base.errors import Forbidden, Invalid
from orchestra.objects.kinds import (
    CONFIG_MAP,
    EVENT,
    POD,
    POD_TEMPLATE,
    RESOURCE_CLAIM,
    RUNTIME_CLASS,
    SECRET,
)
from tests.conformance.place import SLEEP, Manifest, Place, container, is_running, names, pod, template
from tests.conformance.verbs import copies, every_verb, status_verbs

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("node")]


def config(kind: str, name: str, **fields: Any) -> Manifest:
    """A ConfigMap or a Secret."""
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


# -- ConfigMap and Secret ----------------------------------------------------------------------------------------


async def test_config_map_empty_key_fails(place: Place) -> None:
    """ConfigMap empty key fails"""
    with pytest.raises(Invalid, match=r"data\[\]: Invalid value"):
        await place.create(config("ConfigMap", "c", data={"": "value-1"}))


async def test_secret_empty_key_fails(place: Place) -> None:
    """Secret empty key fails"""
    with pytest.raises(Invalid, match=r"data\[\]: Invalid value") as refused:
        await place.create(config("Secret", "s", stringData={"": "hunter2"}))
    assert "hunter2" not in str(refused.value)


async def test_config_map_lifecycle(place: Place) -> None:
    """ConfigMap lifecycle"""

    def change(found: Any) -> None:
        found.data["other"] = "value"

    updated = await every_verb(place, config("ConfigMap", "", data={"valueName": "value"}), change)
    assert dict(updated.data) == {"valueName": "value", "other": "value"}


async def test_config_map_update(place: Place) -> None:
    """ConfigMap update"""
    created = await place.create(config("ConfigMap", "c", data={"k": "1", "gone": "soon"}))
    created.data.clear()
    created.data["k"] = "2"
    await place.client.update(created)
    assert dict((await place.get(CONFIG_MAP, "c")).data) == {"k": "2"}


async def test_secret_patch(place: Place) -> None:
    """Secret patch"""
    await place.create_all(*copies(place, config("Secret", "", stringData={"key": "value"}), 2))
    label = f"special={place.namespace}"
    found = await place.client.list(SECRET, labels=label)
    name = found.items[0].metadata.name
    patch = {"metadata": {"labels": {"patched": "true"}}, "data": {"key": "dmFsdWUx"}}
    await place.patch(SECRET, name, patch)
    patched = await place.get(SECRET, name)
    assert (dict(patched.data), patched.type) == ({"key": b"value1"}, "Opaque")
    assert names(await place.all(SECRET, "patched=true")) == {name}
    assert await place.client.delete_collection(SECRET, place.namespace, labels="patched=true") == 1
    assert len(await place.all(SECRET, label)) == 1


# -- leases and templates ----------------------------------------------------------------------------------------


async def test_lease_api(place: Place) -> None:
    """Lease API"""
    lease = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "spec": {
            "holderIdentity": "holder",
            "leaseDurationSeconds": 30,
            "acquireTime": "2026-01-01T12:00:00.000001Z",
            "renewTime": "2026-01-01T12:00:05.000000Z",
            "leaseTransitions": 0,
        },
    }

    def change(found: Any) -> None:
        found.spec.holderIdentity, found.spec.leaseTransitions = "holder2", 1
        found.spec.renewTime.seconds += 5

    updated = await every_verb(place, lease, change)
    assert (updated.spec.holderIdentity, updated.spec.acquireTime.nanos) == ("holder2", 1000)


def pod_template(name: str, *, image: str = "nginx") -> Manifest:
    return {
        "apiVersion": "v1",
        "kind": "PodTemplate",
        "metadata": {"name": name},
        "template": template("nginx", container(*SLEEP, image=image)),
    }


async def test_pod_templates_deletecollection(place: Place) -> None:
    """PodTemplates deletecollection"""
    await place.create_all(*copies(place, pod_template("")), pod_template("other"))
    label = f"special={place.namespace}"
    assert await place.client.delete_collection(POD_TEMPLATE, place.namespace, labels=label) == 3
    assert names(await place.all(POD_TEMPLATE)) == {"other"}


async def test_pod_templates_replace(place: Place) -> None:
    """PodTemplates replace"""
    created = await place.create(pod_template("t"))
    created.metadata.annotations["updated"] = "true"
    created.template.spec.containers[0].image = "nginx:2"
    replaced = await place.client.update(created)
    assert (replaced.metadata.annotations["updated"], replaced.metadata.generation) == ("true", 2)
    assert (await place.get(POD_TEMPLATE, "t")).template.spec.containers[0].image == "nginx:2"


async def test_pod_templates_lifecycle(place: Place) -> None:
    """PodTemplates lifecycle"""
    await place.create(pod_template("t"))
    patched = await place.patch(POD_TEMPLATE, "t", {"metadata": {"labels": {"podtemplate": "patched"}}})
    assert patched.template.spec.restartPolicy == "Always"
    assert names(await place.all(POD_TEMPLATE, "podtemplate=patched")) == {"t"}
    await place.delete(POD_TEMPLATE, "t")
    assert not await place.all(POD_TEMPLATE)


# -- RuntimeClass ------------------------------------------------------------------------------------------------


def runtime_class(place: Place, **fields: Any) -> Manifest:
    made = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "host", **fields}
    return copies(place, made, 1)[0]


async def test_reject_pod_with_unknown_runtime_class(place: Place) -> None:
    """reject pod with unknown RuntimeClass"""
    with pytest.raises(Forbidden) as refused:
        await place.create(pod("p", runtimeClassName="nonexistent"))
    assert str(refused.value) == ('pods "p" is forbidden: pod rejected: RuntimeClass "nonexistent" not found')


async def test_reject_pod_with_deleted_runtime_class(place: Place) -> None:
    """reject pod with deleted RuntimeClass"""
    name = (await place.create(runtime_class(place))).metadata.name
    await place.delete(RUNTIME_CLASS, name)
    with pytest.raises(Forbidden, match=f'RuntimeClass "{name}" not found'):
        await place.create(pod("p", runtimeClassName=name))


async def test_runtime_class_without_overhead(place: Place) -> None:
    """RuntimeClass without overhead"""
    name = (await place.create(runtime_class(place))).metadata.name
    created = await place.create(pod("p", runtimeClassName=name))
    assert not created.spec.overhead
    await place.until(POD, "p", is_running)
    await place.delete(RUNTIME_CLASS, name)


@pytest.mark.beyond
async def test_runtime_class_with_an_unconfigured_handler(place: Place) -> None:
    """The pod is scheduled, and its node does not start it."""
    name = (await place.create(runtime_class(place, handler="edera"))).metadata.name
    async with place.watching(EVENT) as seen:
        await place.create(pod("p", runtimeClassName=name))
        said = await seen.until("ADDED", lambda event: event.reason == "FailedCreatePodSandBox")
    assert 'no runtime for "edera" is configured' in said.message
    waiting = await place.until(POD, "p", lambda found: found.status.containerStatuses)
    assert waiting.status.phase == "Pending"
    await place.delete(RUNTIME_CLASS, name)


async def test_runtime_class_with_overhead(place: Place) -> None:
    """RuntimeClass with overhead"""
    fields = {"overhead": {"podFixed": {"cpu": "3", "memory": "1Mi"}}}
    name = (await place.create(runtime_class(place, **fields))).metadata.name
    asking = container(*SLEEP, resources={"requests": {"cpu": "500m"}})
    created = await place.create(pod("fits", asking, runtimeClassName=name))
    assert {key: amount.string for key, amount in created.spec.overhead.items()} == {
        "cpu": "3",
        "memory": "1Mi",
    }
    await place.until(POD, "fits", is_running)
    # Each node says it has 4: what the containers ask for would fit, what the class adds does not.
    asking["resources"]["requests"]["cpu"] = "1500m"
    await place.create(pod("does-not", asking, runtimeClassName=name))
    await place.unschedulable("does-not", "Insufficient cpu")
    await place.delete(RUNTIME_CLASS, name)


async def test_runtime_class_api_operations(place: Place) -> None:
    """RuntimeClass API operations"""

    def change(found: Any) -> None:
        found.scheduling.nodeSelector["disk"] = "ssd"

    manifest = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "host"}
    assert (await every_verb(place, manifest, change)).scheduling.nodeSelector["disk"] == "ssd"


# -- devices -----------------------------------------------------------------------------------------------------


DEVICES = {"requests": [{"name": "camera", "exactly": {"deviceClassName": "cameras"}}]}


def _nothing(_found: Any) -> None:
    """A claim, and the template of one, stay as they were created."""


def _select(found: Any) -> None:
    found.spec.selectors.add().cel.expression = 'device.driver == "cameras.example.com"'


def _offer(found: Any) -> None:
    found.spec.devices.add(name="video1")
    found.spec.pool.generation += 1


def _evict(found: Any) -> None:
    found.spec.taint.effect = "NoExecute"


@pytest.mark.parametrize(
    ("kind", "spec", "change"),
    [
        pytest.param("DeviceClass", {}, _select, id="DRA DeviceClass CRUD"),
        pytest.param(
            "DeviceTaintRule",
            {
                "deviceSelector": {"driver": "cameras.example.com"},
                "taint": {"key": "a/b", "effect": "NoSchedule"},
            },
            _evict,
            id="DRA DeviceTaintRule CRUD",
        ),
        pytest.param("ResourceClaim", {"devices": DEVICES}, _nothing, id="DRA ResourceClaim CRUD"),
        pytest.param(
            "ResourceClaimTemplate",
            {"metadata": {"labels": {"a": "b"}}, "spec": {"devices": DEVICES}},
            _nothing,
            id="DRA ResourceClaimTemplate CRUD",
        ),
        pytest.param(
            "ResourceSlice",
            {
                "driver": "cameras.example.com",
                "nodeName": "n1",
                "pool": {"name": "n1", "generation": 1, "resourceSliceCount": 1},
                "devices": [
                    {"name": "video0", "attributes": {"model": {"string": "x"}, "year": {"int": 2026}}}
                ],
            },
            _offer,
            id="DRA ResourceSlice CRUD",
        ),
    ],
)
async def test_dra(place: Place, kind: str, spec: Manifest, change: Callable[[Any], None]) -> None:
    """DRA: every verb on each kind"""
    manifest = {"apiVersion": "resource.k8s.io/v1", "kind": kind, "spec": spec}
    await every_verb(place, manifest, change)
    if kind == "ResourceClaim":
        (claim,) = await place.create_all(*copies(place, manifest, 1))
        chosen = {"request": "camera", "driver": "cameras.example.com", "pool": "n1", "device": "video0"}

        def reserve(found: Any) -> None:
            found.status.reservedFor.add(resource="pods", name="p", uid="u")

        patch = {"allocation": {"devices": {"results": [chosen]}}}
        await status_verbs(place, RESOURCE_CLAIM, claim.metadata.name, patch, reserve)
