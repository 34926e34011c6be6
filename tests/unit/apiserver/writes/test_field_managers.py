"""What Orchestra adds to Kubernetes' rules of ownership: its own writers, its stored form, and its bounds."""

import json
from typing import Any

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.base.errors import BadRequest, Conflict
from orchestra.objects.codec import from_manifest
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import BY_NAME, CONFIG_MAP, DEPLOYMENT, POD
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import core, meta
from orchestra.store.mvcc.model import Range
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore

SECOND = 1_000_000_000
CONTAINER = {"name": "web", "image": "nginx", "ports": [{"containerPort": 80}]}
PROBED = {**CONTAINER, "livenessProbe": {"httpGet": {"port": 80}}}


def manifest(kind: str, metadata: dict[str, Any] | None = None, **parts: Any) -> dict[str, Any]:
    metadata = {"name": "a", **(metadata or {})}
    return {"apiVersion": BY_NAME[kind].api_version, "kind": kind, "metadata": metadata, **parts}


def deployment(
    container: dict[str, Any], metadata: dict[str, Any] | None = None, **spec: Any
) -> dict[str, Any]:
    template = {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [container]}}
    return manifest(
        "Deployment", metadata, spec={"selector": {"matchLabels": {"app": "a"}}, "template": template, **spec}
    )


def message(data: dict[str, Any]) -> Any:
    return from_manifest(data)[0]


async def apply(objects: ObjectStore, manager: str, body: dict[str, Any], **more: Any) -> Any:
    kind, how = BY_NAME[body["kind"]], WriteOptions(manager)
    return (
        await objects.server_apply(kind, "default", "a", body, write_options=how, **{"force": False, **more})
    )[0]


def managers(obj: Any) -> list[str]:
    return [entry.manager for entry in with_expanded_fields(obj).metadata.managedFields]


async def test_a_controller_takes_what_it_changes_and_keeps_what_it_adds(objects: ObjectStore) -> None:
    await apply(objects, "ci", deployment(CONTAINER, {"annotations": {"mine": "1"}}, replicas=2))

    def change(obj: Any) -> None:
        obj.spec.replicas = 5
        obj.metadata.annotations["revision"] = "1"

    await objects.mutate(DEPLOYMENT, "default", "a", change)
    with pytest.raises(Conflict) as refused:
        await apply(objects, "ci", deployment(CONTAINER, replicas=2))
    assert refused.value.violations == (
        (".spec.replicas", 'conflict with "kube-controller-manager" using apps/v1', "FieldManagerConflict"),
    )
    after = await apply(objects, "ci", deployment(CONTAINER))
    assert (after.spec.replicas, dict(after.metadata.annotations)) == (5, {"revision": "1"})


async def test_an_agents_status_has_an_owner_only_beside_a_clients(objects: ObjectStore) -> None:
    async def report(type_: str, text: str) -> Any:
        def change(pod: Any) -> None:
            pod.status.conditions.add(type=type_, status="True")
            pod.status.message = text

        return await objects.mutate(POD, "default", "a", change, subresource="status")

    await apply(objects, "ci", manifest("Pod", spec={"containers": [CONTAINER]}))
    assert managers(await report("Initialized", "")) == ["ci"]
    gate = manifest("Pod", status={"conditions": [{"type": "x/gate", "status": "True"}]})
    await apply(objects, "gate", gate, subresource="status")
    after = await apply(objects, "gate", manifest("Pod"), subresource="status")
    assert [condition.type for condition in after.status.conditions] == ["Initialized"]
    await apply(objects, "gate", manifest("Pod", status={"message": "mine"}), subresource="status")
    assert managers(await report("Ready", "the agent's")) == ["ci", "kubelet"]


async def test_a_status_over_grpc_takes_no_labels_from_their_owner(objects: ObjectStore) -> None:
    await apply(objects, "ci", deployment(CONTAINER, {"annotations": {"mine": "1"}}))
    sparse = message(manifest("Deployment", status={"replicas": 1}))
    await objects.update(sparse, subresource="status", write_options=WriteOptions("program"))
    assert not (await apply(objects, "ci", deployment(CONTAINER))).metadata.annotations


async def test_times_and_order_follow_changes_only(objects: ObjectStore, clock: ManualClock) -> None:
    async def later(manager: str, **data: str) -> list[tuple[str, int]]:
        clock.advance(1)
        obj = await apply(objects, manager, manifest("Secret", stringData=data))
        return [
            (entry.manager, entry.time.seconds - start)
            for entry in with_expanded_fields(obj).metadata.managedFields
        ]

    start = clock.wall_ns() // SECOND
    await later("b", x="1")
    assert await later("a", y="1") == [("b", 1), ("a", 2)]
    assert await later("b", x="1") == [("b", 1), ("a", 2)]
    assert await later("b", x="2") == [("a", 2), ("b", 4)]


@pytest.mark.parametrize("has_entries", [True, False])
async def test_orchestra_takes_over_from_its_client_side_apply(
    objects: ObjectStore, has_entries: bool
) -> None:
    how = WriteOptions("orchestra-client-side-apply")
    await objects.apply(message(deployment(PROBED, {"labels": {"gone": "1"}}, replicas=2)), write_options=how)
    await objects.patch(
        DEPLOYMENT, "default", "a", "merge", b'{"metadata": {"annotations": {"theirs": "1"}}}'
    )
    if not has_entries:
        await objects.patch(
            DEPLOYMENT, "default", "a", "merge", b'{"metadata": {"managedFields": [{}]}}', write_options=how
        )
    assert LAST_APPLIED in (await objects.get(DEPLOYMENT, "default", "a")).metadata.annotations
    after = await apply(objects, "orchestra", deployment(CONTAINER, replicas=3))
    assert (after.spec.replicas, dict(after.metadata.labels)) == (3, {})
    assert dict(after.metadata.annotations) == {"theirs": "1"}
    assert not after.spec.template.spec.containers[0].HasField("livenessProbe")


async def test_every_read_sends_kubernetes_form(objects: ObjectStore) -> None:
    made = await apply(objects, "ci", manifest("ConfigMap", data={"x": "1"}))
    with objects.watch(CONFIG_MAP, "default") as watch:
        (event,) = (await anext(watch)).events
    (listed,) = (await objects.list_encoded(CONFIG_MAP, "default")).items
    for data in (event.encoded(), listed, await objects.get_encoded(CONFIG_MAP, "default", "a")):
        assert core.ConfigMap.FromString(data) == with_expanded_fields(made)
    assert json.loads(with_expanded_fields(made).metadata.managedFields[0].fieldsV1.Raw) == {
        "f:data": {"f:x": {}}
    }


async def test_an_unknown_field_of_metadata_does_not_hide_the_entries(objects: ObjectStore) -> None:
    metadata = meta.ObjectMeta.FromString(b"\x0a\x01a" + b"\xfa\x01\x02\x01\xff")
    await objects.create(core.ConfigMap(metadata=metadata, data={"x": "1"}), write_options=WriteOptions("ci"))
    sent = core.ConfigMap.FromString(await objects.get_encoded(CONFIG_MAP, "default", "a"))
    assert [entry.manager for entry in sent.metadata.managedFields] == ["ci"]


async def test_entries_add_less_than_a_third_to_a_stored_pod(
    objects: ObjectStore, store: MemoryStore
) -> None:
    pod = message(manifest("Pod", {"labels": {"app": "a"}}, spec={"containers": [PROBED]}))
    bare = copy_of(await objects.create(pod, write_options=WriteOptions("kubectl-create")))
    assert managers(bare) == ["kubectl-create"]
    bare.metadata.ClearField("managedFields")
    (kv,) = (await store.range(Range(POD.key("default", "a").encode()))).kvs
    assert len(kv.value) < bare.ByteSize() * 4 / 3


async def test_entries_that_grow_too_large_refuse_an_apply_and_no_other_write(objects: ObjectStore) -> None:
    body = manifest("ConfigMap", data={f"{number:0250}": "" for number in range(2500)})
    await apply(objects, "one", body)
    await apply(objects, "two", body)
    with pytest.raises(BadRequest, match="too large to be stored with its managed fields"):
        await apply(objects, "three", body)
    more = json.dumps({"data": {f"{number:x<250}": "" for number in range(1200)}}).encode()
    after = await objects.patch(CONFIG_MAP, "default", "a", "merge", more, write_options=WriteOptions("four"))
    assert (len(after.data), managers(after)) == (3700, [])


async def test_the_number_of_entries_is_bounded(objects: ObjectStore) -> None:
    entry = {"operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:data": {}}}
    entries = [{**entry, "manager": str(number)} for number in range(1000)]
    made = await objects.create(
        message(manifest("ConfigMap", {"managedFields": entries})), write_options=WriteOptions("a")
    )
    assert len(managers(made)) == 1000
    with pytest.raises(BadRequest, match="too large"):
        await apply(objects, "one more", manifest("ConfigMap", immutable=False))
