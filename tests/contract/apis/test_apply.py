"""Through every API, apply creates an object or merges a manifest into it, as `kubectl apply` does."""

import asyncio
import json

import pytest

from orchestra.apiserver.verbs.patching import LAST_APPLIED
from orchestra.base.errors import (
    Conflict,
    Invalid,
)
from orchestra.objects.kinds import DEPLOYMENT, Kind
from orchestra.pb import core, meta
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.steps import (
    EVERY_KIND,
    NOT_OVER_REST,
    change_metadata,
    own_labels,
)
from tests.memory_store import MemoryStore
from tests.unit.store.samples import deployment, sample

# Over REST, kubectl itself computes the patch.
pytestmark = NOT_OVER_REST


@EVERY_KIND
async def test_apply(api: ObjectApi, store: MemoryStore, kind: Kind) -> None:
    wanted = sample(kind, "web", tier="front", keep="it")
    created, outcome = await api.apply(wanted)
    assert outcome == "created"
    assert json.loads(created.metadata.annotations["kubectl.kubernetes.io/last-applied-configuration"])
    revision = store.revision
    same, outcome = await api.apply(wanted)
    assert (outcome, same, store.revision) == ("unchanged", created, revision)
    await change_metadata(api, kind, "web", annotations={"others": "own"})
    del wanted.metadata.labels["tier"]
    wanted.metadata.labels["zone"] = "a"
    tried, outcome = await api.apply(wanted, dry_run=True)
    assert outcome == "configured"
    assert "zone" in tried.metadata.labels
    changed, outcome = await api.apply(wanted)
    assert outcome == "configured"
    assert own_labels(changed) == {"zone": "a", "keep": "it"}
    assert changed.metadata.annotations["others"] == "own"


async def test_apply_changes_the_spec(api: ObjectApi) -> None:
    await api.apply(deployment("web", 2))
    applied, outcome = await api.apply(deployment("web", 4))
    assert (outcome, applied.spec.replicas) == ("configured", 4)


async def test_apply_with_a_resource_version_is_optimistic(api: ObjectApi) -> None:
    created, _ = await api.apply(deployment("web", 1))
    await change_metadata(api, DEPLOYMENT, "web", labels={"a": "b"})
    stale = deployment("web", 2)
    stale.metadata.resourceVersion = created.metadata.resourceVersion
    with pytest.raises(Conflict, match="has been modified"):
        await api.apply(stale)


async def test_apply_removes_fields_left_out_since_the_last_apply(api: ObjectApi) -> None:
    wanted = deployment("web", 3)
    wanted.spec.template.spec.containers[0].env.add(name="A", value="1")
    wanted.spec.template.spec.containers[0].env.add(name="B", value="2")
    await api.apply(wanted)
    scale = await api.get_scale(DEPLOYMENT, "default", "web")
    scale.spec.replicas = 7
    await api.update_scale(DEPLOYMENT, scale)
    del wanted.spec.template.spec.containers[0].env[0]
    wanted.spec.ClearField("replicas")
    applied, outcome = await api.apply(wanted)
    assert outcome == "configured"
    assert [env.name for env in applied.spec.template.spec.containers[0].env] == ["B"]
    assert applied.spec.replicas == 1, "left out, so the default again"
    assert applied.metadata.generation == 3
    mistaken = deployment("web", -1)
    with pytest.raises(Invalid, match=r"spec\.replicas"):
        await api.apply(mistaken)


async def test_concurrent_applies_all_succeed(api: ObjectApi) -> None:
    results = await asyncio.gather(*(api.apply(deployment("web", 2)) for _ in range(10)))
    outcomes = sorted(outcome for _, outcome in results)
    assert outcomes.count("created") == 1
    assert outcomes.count("unchanged") == 9


async def test_a_secrets_last_applied_annotation_has_no_values(api: ObjectApi) -> None:
    manifest = core.Secret(metadata=meta.ObjectMeta(name="db", namespace="default"))
    manifest.stringData.update(password="hunter2", user="admin")
    created, _ = await api.apply(manifest)
    (record,) = created.metadata.annotations.values()
    assert json.loads(record)["data"] == {"password": "", "user": ""}
    again, outcome = await api.apply(manifest)
    assert (outcome, again) == ("unchanged", created)
    del manifest.stringData["user"]
    manifest.stringData["password"] = "hunter3"
    changed, _ = await api.apply(manifest)
    assert dict(changed.data) == {"password": b"hunter3"}, "a key that is left out is removed"


async def test_apply_of_an_object_of_the_maximum_size(api: ObjectApi) -> None:
    manifest = core.ConfigMap(metadata=meta.ObjectMeta(name="web", namespace="default"))
    manifest.data.update(large="x" * 1_000_000, small="1", gone="soon")
    created, _ = await api.apply(manifest)
    assert len(created.metadata.annotations[LAST_APPLIED]) < 1000
    assert await api.apply(manifest) == (created, "unchanged")
    del manifest.data["gone"]
    manifest.data["large"] = "y"
    changed, outcome = await api.apply(manifest)
    assert (outcome, dict(changed.data)) == ("configured", {"large": "y", "small": "1"})
