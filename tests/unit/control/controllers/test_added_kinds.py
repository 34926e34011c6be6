"""Kinds that come and go in a running control plane."""

import pytest

from orchestra.api.requests.objects import Watches
from orchestra.base.errors import AlreadyExists, BadRequest, Forbidden
from orchestra.objects.kinds import CONFIG_MAP, NAMESPACE, POD, RESOURCE_QUOTA, api_version_of, kind_of
from orchestra.objects.kinds.registry import Registry
from orchestra.pb import core, meta
from tests.unit.objects.custom.samples import custom, definition, version
from tests.unit.store import samples

WIDGETS = definition(version(), version("v2"))
# It has the names of a built-in kind, in another group.
OTHER_PODS = definition(kind="Pod")
WIDGET, OTHER_POD = WIDGETS.kind, OTHER_PODS.kind


def made(kind, name, namespace="default", **spec):
    return custom((WIDGETS if kind is WIDGET else OTHER_PODS).storage, name, namespace, spec=spec)


def owned(obj, owner, api_version=""):
    kind = kind_of(owner)
    obj.metadata.ownerReferences.add(
        apiVersion=api_version or api_version_of(owner),
        kind=kind.kind,
        name=owner.metadata.name,
        uid=owner.metadata.uid,
    )
    return obj


async def names(world, kind, namespace="default"):
    return [obj.metadata.name for obj in (await world.objects.list(kind, namespace)).items]


def test_the_registry_finds_each_resource_until_the_kind_is_removed():
    kinds, told = Registry(), []
    kinds.follow(lambda kind: told.append(kinds.version))
    first, before = kinds.version, kinds.resources()
    kinds.add(defined := definition(*map(version, ("v1beta1", "v1", "v2", "v2alpha1"))))
    assert [one.version for one in kinds.resources()[len(before) :]] == ["v2", "v1", "v1beta1", "v2alpha1"]
    found = kinds.find("example.com", "v2", "widgets")
    assert found is kinds.named("example.com/v2", "Widget") is defined.served_versions[2]
    kinds.add(definition())
    assert kinds.find("example.com", "v2", "widgets") is None
    assert kinds.stored().count(WIDGET) == 1
    kinds.remove(WIDGET)
    kinds.remove(WIDGET)
    assert (kinds.resources(), told) == (before, [first + 1, first + 2, first + 3])
    assert WIDGET not in Registry().stored()


def test_names_are_not_taken_twice():
    kinds = Registry()
    kinds.add(WIDGETS)
    for names in (
        {"kind": "Gadget", "plural": "widgets"},
        {"plural": "gadgets"},
        {"group": "networking.k8s.io", "kind": "Door", "plural": "ingresses"},
    ):
        with pytest.raises(AlreadyExists):
            kinds.add(definition(**names))
    with pytest.raises(BadRequest):
        kinds.remove(POD)


@pytest.mark.parametrize("names", [{"group": "pods"}, {"group": ""}, {"plural": "b/c"}, {"kind": ""}])
def test_names_that_could_reach_other_keys_are_refused(names):
    with pytest.raises(BadRequest):
        definition(**names)


async def test_garbage_is_collected_in_both_directions(world):
    objects = world.objects
    objects.kinds.add(WIDGETS)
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
    objects.kinds.add(WIDGETS)
    await world.gone(CONFIG_MAP, "default", "left")


async def test_a_removed_kind_loses_its_informer_and_takes_no_dependent_along(world):
    objects, before = world.objects, len(world.informers.status())
    objects.kinds.add(WIDGETS)
    owner = await objects.create(made(WIDGET, "owner"))
    await objects.create(owned(samples.sample(CONFIG_MAP, "kept"), owner))
    await world.settle()
    assert len(world.informers.status()) == before + 1
    objects.kinds.remove(WIDGET)
    await world.settle()
    assert (len(world.informers.status()), await names(world, CONFIG_MAP)) == (before, ["kept"])
    objects.kinds.add(WIDGETS)
    objects.kinds.remove(WIDGET)
    objects.kinds.add(WIDGETS)
    await objects.delete(WIDGET, "default", "owner")
    await world.gone(CONFIG_MAP, "default", "kept")
    assert len(world.informers.status()) == before + 1


async def test_a_namespace_takes_the_objects_of_added_kinds_along(world):
    objects = world.objects
    objects.kinds.add(WIDGETS)
    await objects.create(samples.namespace("shop"))
    held = made(WIDGET, "held", "shop")
    held.metadata.finalizers.append("example.com/hold")
    await objects.create(held)
    await objects.delete(NAMESPACE, "", "shop")
    await world.until(WIDGET, "shop", "held", lambda obj: obj.metadata.HasField("deletionTimestamp"))
    await objects.get(NAMESPACE, "", "shop")
    await objects.mutate(WIDGET, "shop", "held", lambda obj: obj.metadata.ClearField("finalizers"))
    await world.gone(NAMESPACE, "", "shop")
    assert await names(world, WIDGET, "shop") == []


async def test_quotas_count_an_added_kind_by_its_group(world):
    objects, counted = world.objects, "count/pods.example.com"
    quota = core.ResourceQuota(metadata=samples.metadata("few"))
    quota.spec.hard[counted].string, quota.spec.hard["pods"].string = "1", "0"
    await objects.create(quota)
    objects.kinds.add(OTHER_PODS)
    await objects.create(made(OTHER_POD, "a"))
    with pytest.raises(Forbidden, match=f"exceeded quota: few, requested: {counted}=1"):
        await objects.create(made(OTHER_POD, "b"))
    await world.settle()
    assert world.informers.of(RESOURCE_QUOTA).get("default", "few").status.used[counted].string == "1"
    await objects.delete(OTHER_POD, "default", "a")
    await world.until(RESOURCE_QUOTA, "default", "few", lambda now: now.status.used[counted].string == "0")


async def test_a_callers_watch_ends_with_its_kind(world):
    world.objects.kinds.add(WIDGETS)
    with Watches(world.objects).open(WIDGET, "default") as watch:
        assert (await anext(watch)).initial_end
        world.objects.kinds.add(OTHER_PODS)
        await world.objects.create(made(WIDGET, "a"))
        assert [event.type for event in (await anext(watch)).events] == ["ADDED"]
        world.objects.kinds.remove(WIDGET)
        assert [batch async for batch in watch] == []
