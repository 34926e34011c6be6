"""The life of a CustomResourceDefinition, at the leader and at a master that has not heard of it."""

import asyncio
import json

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Forbidden, InternalError, Invalid, NotFound, TooManyRequests
from orchestra.objects.codec import from_json
from orchestra.objects.definition_status import CLEANUP_FINALIZER, ESTABLISHED, is_condition_true
from orchestra.objects.kinds import (
    CONFIG_MAP,
    NAMESPACE,
    POD_DISRUPTION_BUDGET,
    VALIDATING_WEBHOOK_CONFIGURATION,
    added_kind,
)
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION as CRD
from orchestra.pb import meta
from orchestra.store.mvcc.model import Range
from tests.conformance.place import message, pod
from tests.conformance.policies import budget
from tests.unit.api.rest.asking import Rest
from tests.unit.objects.custom.samples import crd, custom, version
from tests.unit.store import samples

NAME = "widgets.example.com"
WIDGET = added_kind("example.com", "Widget", "widgets")
WIDGETS = "/apis/example.com/v1/namespaces/default/widgets"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
RELEASE = b'{"metadata":{"finalizers":null}}'


async def established(world, definition=None):
    """Returns the API version in which the objects are stored."""
    name = (await world.objects.create(definition or crd())).metadata.name
    stored = await world.until(CRD, "", name, lambda now: is_condition_true(now, ESTABLISHED))
    await world.objects.crd_cache.catch_up()
    return world.objects.kinds.definition(world.objects.crd_cache.kind_of(stored)).storage


async def conditions(world, name=NAME):
    await world.settle()
    found = (await world.objects.get(CRD, "", name)).status.conditions
    return {each.type: (each.status, each.reason, each.message) for each in found}


def other_master(world):
    """It does not follow the store, so it knows only what it has caught up with."""
    return ObjectStore(world.store, clock=world.clock)


def owned(obj, owner):
    its = owner.metadata
    obj.metadata.ownerReferences.add(
        apiVersion=owner.apiVersion, kind=owner.kind, name=its.name, uid=its.uid, blockOwnerDeletion=True
    )
    return obj


async def test_a_definition_is_established_by_one_write(world):
    await established(world)
    assert await conditions(world) == {
        "NamesAccepted": ("True", "NoConflicts", "no conflicts found"),
        "Established": ("True", "InitialNamesAccepted", "the initial names have been accepted"),
    }
    stored = await world.objects.get(CRD, "", NAME)
    assert (stored.status.acceptedNames, stored.status.storedVersions) == (stored.spec.names, ["v1"])
    assert (await world.store.range(Range(CRD.key("", NAME).encode()))).kvs[0].version == 2


async def test_observed_generations_that_a_client_writes_are_kept(world):
    await established(world)

    def observe(definition):
        definition.status.observedGeneration = definition.status.conditions[0].observedGeneration = 1

    await world.objects.mutate(CRD, "", NAME, observe, subresource="status")
    await world.settle()
    status = (await world.objects.get(CRD, "", NAME)).status
    assert (status.observedGeneration, status.conditions[0].observedGeneration) == (1, 1)


async def test_names_go_to_one_definition_and_pass_on_when_it_is_deleted(world):
    await established(world)
    await world.objects.create(crd(plural="others"))
    assert await conditions(world, "others.example.com") == {
        "NamesAccepted": ("False", "ListKindConflict", '"WidgetList" is already in use'),
        "Established": ("False", "NotAccepted", "not all names are accepted"),
    }
    await world.objects.delete(CRD, "", NAME)
    assert (await conditions(world, "others.example.com"))[ESTABLISHED][0] == "True"
    assert world.objects.kinds.named("example.com/v1", "Widget").plural == "others"


async def test_of_many_definitions_with_one_kind_one_is_established(world):
    await asyncio.gather(*(world.objects.create(crd(plural=f"w{each}")) for each in range(8)))
    await world.settle()
    assert sum(is_condition_true(each, ESTABLISHED) for each in (await world.objects.list(CRD)).items) == 1


async def test_a_served_kind_keeps_its_short_names_while_new_ones_conflict(world):
    await established(world)
    await established(world, crd(kind="Gadget"))
    patch = b'{"spec":{"names":{"shortNames":["g","widget","widgets"]}}}'
    await world.objects.patch(CRD, "", "gadgets.example.com", "merge", patch)
    found = await conditions(world, "gadgets.example.com")
    assert found["NamesAccepted"][1:] == (
        "ShortNamesConflict",
        '["widget" is already in use, "widgets" is already in use]',
    )
    assert world.objects.kinds.find("example.com", "v1", "gadgets").short_names == ()


@pytest.mark.parametrize(
    ("group", "kind", "plural"),
    [("networking.k8s.io", "Door", "ingresses"), ("authentication.k8s.io", "Door", "tokenreviews")],
)
async def test_built_in_names_are_taken(world, group, kind, plural):
    definition = crd(group=group, kind=kind, plural=plural)
    definition.metadata.annotations["api-approved.kubernetes.io"] = "unapproved, a test"
    await world.objects.create(definition)
    found = await conditions(world, definition.metadata.name)
    assert [each[1] for each in found.values()] == ["UnapprovedAnnotation", "PluralConflict", "NotAccepted"]
    await world.objects.delete(CRD, "", definition.metadata.name)
    await world.gone(CRD, "", definition.metadata.name)


async def test_a_conversion_webhook_needs_a_certificate_in_its_bundle(world):
    webhook = {
        "clientConfig": {"url": "https://a.example", "caBundle": "Cg=="},
        "conversionReviewVersions": ["v1"],
    }
    await world.objects.create(crd(conversion={"strategy": "Webhook", "webhook": webhook}))
    assert (await conditions(world))[ESTABLISHED][:2] == ("False", "InvalidCABundle")


async def test_another_master_serves_a_kind_at_once(world):
    first, second, third = (Rest(other_master(world)) for _ in range(3))
    tag = (await third.ask("GET", "/apis", accept=AGGREGATED)).response_header("etag")
    assert (await third.ask("GET", "/apis", accept=AGGREGATED, if_none_match=tag)).status == 304
    scale = {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}
    definition = crd(version("v1beta1"), version(subresources={"status": {}, "scale": scale}), version("v2"))
    definition.spec.names.MergeFrom(type(definition.spec.names)(shortNames=["w"], categories=["all"]))
    await established(world, definition)
    assert (await first.ask("GET", WIDGETS)).status == 200
    listed = (await second.ask("GET", "/apis/example.com/v1")).json["resources"]
    assert [each["name"] for each in listed] == ["widgets", "widgets/scale", "widgets/status"]
    assert (listed[0]["shortNames"], listed[0]["categories"]) == (["w"], ["all"])
    assert listed[0]["storageVersionHash"] == "gIwvi5rymmg="
    groups = (await third.ask("GET", "/apis", accept=AGGREGATED, if_none_match=tag)).json["items"]
    versions = next(each["versions"] for each in groups if each["metadata"]["name"] == "example.com")
    assert [each["version"] for each in versions] == ["v2", "v1", "v1beta1"]
    assert versions[0]["resources"][0]["responseKind"] == {
        "group": "example.com",
        "version": "v2",
        "kind": "Widget",
    }


async def test_a_master_that_lags_creates_nothing_for_a_deleted_definition(world):
    resource, lagging, later = await established(world), other_master(world), other_master(world)
    await lagging.crd_cache.catch_up()
    await later.crd_cache.catch_up()
    held = custom(resource, "held")
    held.metadata.finalizers.append("example.com/hold")
    await world.objects.create(held)
    deleted, _ = await world.objects.delete(CRD, "", NAME)
    assert (deleted.metadata.finalizers, deleted.metadata.generation) == ([CLEANUP_FINALIZER], 1)
    with pytest.raises(Forbidden, match="create not allowed while custom resource definition is terminating"):
        await lagging.create(custom(resource, "late"))
    assert (await conditions(world))["Terminating"][:2] == ("True", "InstanceDeletionInProgress")
    verbs = (await Rest(lagging).ask("GET", "/apis/example.com/v1")).json["resources"][0]["verbs"]
    assert verbs == ["delete", "deletecollection", "get", "list", "watch"]
    await lagging.patch(WIDGET, "default", "held", "merge", RELEASE)
    await world.gone(CRD, "", NAME)
    with pytest.raises(NotFound):
        await later.create(custom(resource, "later"))
    await established(world)
    assert (await world.objects.list(WIDGET)).items == []


async def test_objects_are_back_with_a_definition_whose_finalizer_was_stripped(world):
    held = custom(await established(world), "held")
    held.metadata.finalizers.append("example.com/hold")
    await world.objects.create(held)
    await world.objects.delete(CRD, "", NAME)
    await world.settle()
    await world.objects.patch(CRD, "", NAME, "merge", RELEASE)
    await world.settle()
    assert (await Rest(world.objects).ask("GET", WIDGETS)).status == 404
    await established(world)
    assert [each.metadata.name for each in (await world.objects.list(WIDGET)).items] == ["held"]


async def test_the_dependents_of_a_deleted_definitions_objects_go_too(world):
    owner = await world.objects.create(custom(await established(world), "owner"))
    for each in range(100):
        await world.objects.create(owned(samples.sample(CONFIG_MAP, f"part-{each}"), owner))
    await world.objects.delete(CRD, "", NAME)
    await world.gone(CRD, "", NAME)
    await world.settle()
    assert (await world.objects.list(CONFIG_MAP)).items == []


@pytest.mark.parametrize("policy", ["Background", "Foreground", "Orphan"])
async def test_custom_objects_own_each_other(world, policy):
    resource = await established(world, crd(version(), version("v0", served=False)))
    owner = await world.objects.create(custom(resource, "owner"))
    part = owned(custom(resource, "part"), owner)
    part.metadata.ownerReferences[0].apiVersion = "example.com/v0"
    await world.objects.create(part)
    await world.objects.delete(WIDGET, "default", "owner", meta.DeleteOptions(propagationPolicy=policy))
    await world.settle()
    left = [
        (each.metadata.name, len(each.metadata.ownerReferences))
        for each in (await world.objects.list(WIDGET)).items
    ]
    assert left == [("part", 0)] * (policy == "Orphan")


async def test_a_namespace_takes_along_the_objects_of_a_kind_that_the_leader_has_not_heard_of(world):
    world.supervisor.cancel("definitions")
    await world.objects.create(samples.namespace("shop"))
    await world.objects.create(crd())
    await world.settle()
    await (other := other_master(world)).crd_cache.catch_up()
    await other.create(custom(other.kinds.definition(WIDGET).storage, "a", "shop"))
    assert WIDGET not in world.objects.kinds
    await other.delete(NAMESPACE, "", "shop")
    await world.gone(NAMESPACE, "", "shop")
    assert (await other.list(WIDGET)).items == []


async def test_a_budget_counts_the_replicas_of_a_custom_controller(world):
    scale = {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}
    resource = await established(world, crd(version(subresources={"scale": scale})))
    owner = await world.objects.create(custom(resource, "web", spec={"n": 3}))
    for name in "abc":
        made = owned(message(pod(name, labels={"app": "web"})), owner)
        made.metadata.ownerReferences[0].controller = True
        await world.objects.create(made)
    await world.objects.create(message(budget("web", maxUnavailable=1)))
    await world.until(POD_DISRUPTION_BUDGET, "default", "web", lambda now: now.status.disruptionsAllowed == 1)
    await world.objects.evict("default", "a")
    with pytest.raises(TooManyRequests):
        await world.objects.evict("default", "b")
    await world.settle()
    await world.objects.patch(WIDGET, "default", "web", "merge", b'{"spec":{"n":2}}')
    await world.until(POD_DISRUPTION_BUDGET, "default", "web", lambda now: now.status.expectedPods == 2)


async def test_a_dead_webhook_does_not_hold_up_the_deletion_of_a_definition(world):
    await world.objects.create(custom(await established(world), "a"))
    rule = {"apiGroups": ["example.com"], "apiVersions": ["*"], "resources": ["*"], "operations": ["DELETE"]}
    webhook = {
        "name": "a.example.com",
        "rules": [rule],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    webhook["clientConfig"] = {"service": {"namespace": "default", "name": "gone"}}
    body = {"metadata": {"name": "dead"}, "webhooks": [webhook]}
    await world.objects.create(from_json(VALIDATING_WEBHOOK_CONFIGURATION.message, body)[0])
    with pytest.raises(InternalError, match="failed calling webhook"):
        await world.objects.delete(WIDGET, "default", "a")
    await world.objects.delete(CRD, "", NAME)
    await world.gone(CRD, "", NAME)


async def test_a_master_that_lags_writes_by_the_newest_schema(world):
    resource, lagging = await established(world), other_master(world)
    await lagging.crd_cache.catch_up()
    schema = {"type": "object", "properties": {"size": {"type": "integer", "maximum": 1}}}
    await world.objects.patch(
        CRD, "", NAME, "merge", json.dumps({"spec": {"versions": [version(schema=schema)]}}).encode()
    )
    with pytest.raises(Invalid, match="less than or equal to 1"):
        await lagging.create(custom(resource, "a", size=2))


async def test_the_caches_hold_no_schema_and_no_content(world):
    await world.objects.create(custom(await established(world), "a", spec={"text": "x" * 10_000}))
    await world.settle()
    assert not world.informers.of(CRD).get("", NAME).spec.versions[0].HasField("schema")
    assert world.informers.of(WIDGET).get("default", "a").ByteSize() < 500
