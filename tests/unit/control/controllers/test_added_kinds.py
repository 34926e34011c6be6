"""Kinds that come and go in a running control plane."""

import json

import pytest

from orchestra.api.requests.objects import Watches
from orchestra.base.errors import AlreadyExists, BadRequest, Forbidden, NotFound
from orchestra.objects.codec import from_json, to_manifest
from orchestra.objects.generic.table import cells
from orchestra.objects.kinds import CONFIG_MAP, NAMESPACE, POD, RESOURCE_QUOTA, kind_of
from orchestra.objects.kinds.added import added_kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import core, meta
from orchestra.store.objects import WriteOptions
from tests.unit.store import samples

WIDGET = added_kind("example.com/v1", "Widget", "widgets")
# It has the names of a built-in kind, in another group.
OTHER_POD = added_kind("example.com/v1", "Pod", "pods")


def made(kind, name, namespace="default", **spec):
    return from_json(kind.message, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})[0]


def owned(obj, owner, api_version=""):
    kind = kind_of(owner)
    obj.metadata.ownerReferences.add(
        apiVersion=api_version or kind.api_version,
        kind=kind.kind,
        name=owner.metadata.name,
        uid=owner.metadata.uid,
    )
    return obj


async def names(world, kind, namespace="default"):
    return [obj.metadata.name for obj in (await world.objects.list(kind, namespace)).items]


def test_the_registry_finds_each_form_until_the_kind_is_removed():
    kinds, told = Registry(), []
    kinds.follow(lambda: told.append(kinds.version))
    first, before = kinds.version, kinds.resources()
    forms = [Resource(WIDGET, f"example.com/{version}") for version in ("v1beta1", "v1", "v2", "v2alpha1")]
    kinds.add(WIDGET, *forms)
    assert [one.version for one in kinds.resources()[len(before) :]] == ["v2", "v1", "v1beta1", "v2alpha1"]
    assert kinds.find("example.com", "v2", "widgets") is kinds.named("example.com/v2", "Widget") is forms[2]
    kinds.add(WIDGET)
    assert kinds.find("example.com", "v2", "widgets") is None
    assert kinds.stored().count(WIDGET) == 1
    kinds.remove(WIDGET)
    kinds.remove(WIDGET)
    assert (kinds.resources(), told) == (before, [first + 1, first + 2, first + 3])
    assert WIDGET not in Registry().stored()


def test_names_are_not_taken_twice():
    kinds = Registry()
    kinds.add(WIDGET)
    for names in (
        ("example.com/v2", "Gadget", "widgets"),
        ("example.com/v1", "Widget", "gadgets"),
        ("networking.k8s.io/v2", "Door", "ingresses"),
    ):
        with pytest.raises(AlreadyExists):
            kinds.add(added_kind(*names))
    for change in (kinds.add, kinds.remove):
        with pytest.raises(BadRequest):
            change(POD)


@pytest.mark.parametrize(
    "names", [("pods/v1", "A", "b"), ("v1", "A", "b"), ("a.b/v1", "A", "b/c"), ("a.b/v1", "", "b")]
)
def test_names_that_could_reach_other_keys_are_refused(names):
    with pytest.raises(BadRequest):
        added_kind(*names)


async def test_objects_of_an_added_kind_are_written_like_all_others(world):
    objects = world.objects
    objects.kinds.add(OTHER_POD)
    created, _ = await objects.apply(made(OTHER_POD, "a", size=0.5, gone=True))
    await objects.apply(made(OTHER_POD, "a", size=0.5))
    await objects.patch(OTHER_POD, "default", "a", "merge", b'{"spec":{"parts":[1]}}')
    await objects.patch(OTHER_POD, "default", "a", "merge", b'{"status":{"ok":true}}', subresource="status")
    body = {"apiVersion": "example.com/v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"a": "b"}}}
    await objects.server_apply(OTHER_POD, "default", "a", body, force=False, how=WriteOptions(manager="m"))
    found = await world.until(OTHER_POD, "default", "a", lambda obj: "a" in obj.metadata.labels)
    shown = json.loads(json.dumps(to_manifest(found)))
    assert (shown["apiVersion"], shown["kind"], shown["status"]) == ("example.com/v1", "Pod", {"ok": True})
    assert shown["spec"] == {"size": 0.5, "parts": [1]}
    assert (created.metadata.generation, found.metadata.generation) == (1, 3)
    assert cells(OTHER_POD, found, world.clock.wall_ns())[0] == "a"
    assert OTHER_POD.key("default", "a") == "/registry/example.com/pods/default/a"
    with pytest.raises(NotFound, match=r'pods\.example\.com "b" not found'):
        await objects.get(OTHER_POD, "default", "b")
    assert await names(world, POD) == []


async def test_garbage_is_collected_in_both_directions(world):
    objects = world.objects
    objects.kinds.add(WIDGET, Resource(WIDGET), Resource(WIDGET, "example.com/v2"))
    top = await objects.create(samples.sample(CONFIG_MAP, "top"))
    middle = await objects.create(owned(made(WIDGET, "middle"), top))
    await objects.create(owned(samples.sample(CONFIG_MAP, "bottom"), middle, "example.com/v2"))
    await world.settle()
    assert await names(world, CONFIG_MAP) == ["bottom", "top"]
    await objects.delete(CONFIG_MAP, "default", "top", meta.DeleteOptions(propagationPolicy="Foreground"))
    await world.gone(CONFIG_MAP, "default", "top")
    assert (await names(world, WIDGET), await names(world, CONFIG_MAP)) == ([], [])


async def test_a_dependent_stays_while_the_kind_of_its_owner_is_unknown(world):
    objects = world.objects
    absent = made(WIDGET, "absent")
    absent.metadata.uid = "1"
    await objects.create(owned(samples.sample(CONFIG_MAP, "left"), absent))
    await world.settle()
    assert await names(world, CONFIG_MAP) == ["left"]
    objects.kinds.add(WIDGET)
    await world.gone(CONFIG_MAP, "default", "left")


async def test_a_removed_kind_loses_its_informer_and_takes_no_dependent_along(world):
    objects, before = world.objects, len(world.informers.status())
    objects.kinds.add(WIDGET)
    owner = await objects.create(made(WIDGET, "owner"))
    await objects.create(owned(samples.sample(CONFIG_MAP, "kept"), owner))
    await world.settle()
    assert len(world.informers.status()) == before + 1
    objects.kinds.remove(WIDGET)
    await world.settle()
    assert (len(world.informers.status()), await names(world, CONFIG_MAP)) == (before, ["kept"])
    for change in (objects.kinds.add, objects.kinds.remove, objects.kinds.add):
        change(WIDGET)
    await objects.delete(WIDGET, "default", "owner")
    await world.gone(CONFIG_MAP, "default", "kept")
    assert len(world.informers.status()) == before + 1


async def test_a_namespace_takes_the_objects_of_added_kinds_along(world):
    objects = world.objects
    objects.kinds.add(WIDGET)
    await objects.create(samples.namespace("shop"))
    held = made(WIDGET, "held", "shop")
    held.metadata.finalizers.append("example.com/hold")
    await objects.create(held)
    await objects.delete(NAMESPACE, "", "shop")
    await world.until(WIDGET, "shop", "held", lambda obj: obj.metadata.HasField("deletionTimestamp"))
    await objects.get(NAMESPACE, "", "shop")
    await objects.patch(WIDGET, "shop", "held", "merge", b'{"metadata":{"finalizers":null}}')
    await world.gone(NAMESPACE, "", "shop")
    assert await names(world, WIDGET, "shop") == []


async def test_quotas_count_an_added_kind_by_its_group(world):
    objects, counted = world.objects, "count/pods.example.com"
    quota = core.ResourceQuota(metadata=samples.metadata("few"))
    quota.spec.hard[counted].string, quota.spec.hard["pods"].string = "1", "0"
    await objects.create(quota)
    objects.kinds.add(OTHER_POD)
    await objects.create(made(OTHER_POD, "a"))
    with pytest.raises(Forbidden, match=f"exceeded quota: few, requested: {counted}=1"):
        await objects.create(made(OTHER_POD, "b"))
    await world.settle()
    assert world.informers.of(RESOURCE_QUOTA).get("default", "few").status.used[counted].string == "1"
    await objects.delete(OTHER_POD, "default", "a")
    await world.until(RESOURCE_QUOTA, "default", "few", lambda now: now.status.used[counted].string == "0")


async def test_a_callers_watch_ends_with_its_kind(world):
    world.objects.kinds.add(WIDGET)
    with Watches(world.objects).open(WIDGET, "default") as watch:
        assert (await anext(watch)).initial_end
        world.objects.kinds.add(OTHER_POD)
        await world.objects.create(made(WIDGET, "a"))
        assert [event.type for event in (await anext(watch)).events] == ["ADDED"]
        world.objects.kinds.remove(WIDGET)
        assert [batch async for batch in watch] == []
