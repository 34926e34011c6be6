"""An apply through gRPC treats a manifest's nulls and empty lists as `kubectl apply` does."""

from typing import Any

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.objects.codec import to_manifest
from tests.contract.apis.grpc_api import grpc_api
from tests.contract.apis.steps import own_labels
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store.samples import deployment


@pytest.mark.parametrize("empty", [[], None])
async def test_an_empty_list_clears_rules_that_no_apply_has_set(
    store: MemoryStore, clock: ManualClock, empty: Any
) -> None:
    def policy(**spec: Any) -> dict[str, Any]:
        return {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "a", "namespace": "default", "creationTimestamp": None, "annotations": None},
            "spec": {"podSelector": {}, **spec},
        }

    objects = ObjectStore(store, clock=clock)
    await objects.ensure_namespaces()
    async with grpc_api(objects) as client:
        await client.create(policy(ingress=[{}], egress=[{}]))
        applied, _ = await client.apply(policy(ingress=empty))
        assert (len(applied.spec.ingress), len(applied.spec.egress)) == (0, 1)
        assert await client.apply(policy(ingress=empty)) == (applied, "unchanged")


async def test_empty_fields_count_in_maps_and_in_items_of_merged_lists(
    store: MemoryStore, clock: ManualClock
) -> None:
    created = deployment("web", 1)
    created.metadata.labels.update(stays="a", goes="b")
    container = created.spec.template.spec.containers[0]
    manifest = to_manifest(created)
    container.securityContext.capabilities.add.append("NET_ADMIN")
    container.env.add(name="A", value="1")
    manifest["metadata"]["labels"] = {"goes": None}
    manifest["spec"]["template"]["spec"]["containers"][0] |= {
        "securityContext": {"capabilities": {"add": []}},
        "env": [],
    }
    objects = ObjectStore(store, clock=clock)
    await objects.ensure_namespaces()
    async with grpc_api(objects) as client:
        await client.create(created)
        applied, _ = await client.apply(manifest)
        assert await client.apply(manifest) == (applied, "unchanged")
    assert own_labels(applied) == {"stays": "a"}
    container = applied.spec.template.spec.containers[0]
    assert not container.securityContext.capabilities.add
    # As with kubectl, a list with a merge key keeps the items that others have added.
    assert [each.name for each in container.env] == ["A"]
