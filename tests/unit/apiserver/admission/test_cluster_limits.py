"""The limits on the number of definitions, webhooks, policies and routes."""

import random

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.admission.plugins.cluster_limits import LIMITS, ClusterLimit
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.base.errors import AlreadyExists, Forbidden
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.store.mvcc.model import Put, Txn
from scripts.cost_fuzzer.growing import base_object, grow
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.objects.custom.samples import custom, definition, version

CALLER = WriteOptions("user")
PATHS = "Ingress:spec.rules.ingressRuleValue.http.paths"


@pytest.fixture
async def objects() -> ObjectStore:
    clock = ManualClock()
    made = ObjectStore(MemoryStore(clock=clock), clock=clock, rng=random.Random(7))
    await made.ensure_namespaces()
    return made


def holding(point: str, name: str, count: int):
    """An object with `count` webhooks or paths."""
    obj = base_object(kinds.BY_NAME[point.partition(":")[0]], name)
    if point == PATHS:
        del obj.spec.rules[:]
    grow(obj, point, count, is_empty=False)
    return obj


@pytest.mark.parametrize(
    "kind",
    [
        kinds.CUSTOM_RESOURCE_DEFINITION,
        kinds.VALIDATING_ADMISSION_POLICY,
        kinds.VALIDATING_ADMISSION_POLICY_BINDING,
        kinds.MUTATING_ADMISSION_POLICY,
        kinds.MUTATING_ADMISSION_POLICY_BINDING,
    ],
)
async def test_objects_are_counted(objects, monkeypatch, kind):
    monkeypatch.setitem(LIMITS, kind.resource, LIMITS[kind.resource]._replace(most=1))
    first = await objects.create(base_object(kind, "as"), write_options=CALLER)
    with pytest.raises(Forbidden, match=f"a cluster may have at most 1 {kind.kind[:-1]}.*It has 1"):
        await objects.create(base_object(kind, "bs"), write_options=CALLER)
    with pytest.raises(AlreadyExists):
        await objects.create(base_object(kind, "as"), write_options=CALLER)
    await objects.patch(
        kind, "", first.metadata.name, "merge", b'{"metadata":{"labels":{"a":""}}}', write_options=CALLER
    )


@pytest.mark.parametrize(
    "point", ["MutatingWebhookConfiguration:webhooks", "ValidatingWebhookConfiguration:webhooks", PATHS]
)
async def test_webhooks_and_paths_are_added_up(objects, monkeypatch, point):
    kind = kinds.BY_NAME[point.partition(":")[0]]
    monkeypatch.setitem(LIMITS, kind.resource, LIMITS[kind.resource]._replace(most=5))
    await objects.create(holding(point, "a", 3), write_options=CALLER)
    with pytest.raises(Forbidden, match="It has 3, and this would add 3"):
        await objects.create(holding(point, "b", 3), write_options=CALLER)
    await objects.create(holding(point, "b", 2), write_options=CALLER)
    with pytest.raises(Forbidden, match="It has 5, and this would add 1"):
        await objects.apply(holding(point, "b", 3), write_options=CALLER)
    await objects.delete(kind, "default" if kind.namespaced else "", "a", write_options=CALLER)
    await objects.apply(holding(point, "b", 5), write_options=CALLER)


async def test_what_is_beyond_a_limit_can_be_updated_and_deleted(objects):
    point, kind = "ValidatingWebhookConfiguration:webhooks", kinds.VALIDATING_WEBHOOK_CONFIGURATION
    earlier = holding(point, "a", LIMITS[kind.resource].most + 1)
    await objects.store.txn(Txn(success=[Put(kind.key("", "a").encode(), encode_for_storage(earlier))]))
    earlier = copy_of(await objects.get(kind, "", "a"))
    earlier.webhooks[0].timeoutSeconds = 5
    await objects.update(earlier, write_options=CALLER)
    assert (await objects.delete(kind, "", "a", write_options=CALLER))[1]


async def test_custom_objects_are_counted_as_routes_are(objects, monkeypatch):
    assert LIMITS["httproutes.gateway.networking.k8s.io"].unit == "HTTPRoutes"
    objects.kinds.add(defined := definition(version()))
    monkeypatch.setitem(LIMITS, defined.kind.resource, ClusterLimit(1, "Widgets"))
    await objects.create(custom(defined.storage, "a"), write_options=CALLER)
    with pytest.raises(Forbidden, match="at most 1 Widgets"):
        await objects.create(custom(defined.storage, "b"), write_options=CALLER)
