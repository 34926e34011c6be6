"""Garbage collection and the deletion of namespaces on a small cluster."""

import asyncio

import pytest

from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT, NAMESPACE, POD, REPLICA_SET, SERVICE
from orchestra.objects.pods.phases import AUTO_REMOVE, OWN_SERVICES
from orchestra.pb import core, meta
from tests.unit.control.controllers.cluster import World, deployment, replica_set, template


async def started(world: World) -> None:
    await world.objects.create(deployment("web", 2))
    await world.rolled_out("web")
    await world.settle()


@pytest.mark.parametrize("policy", ["", "Background", "Foreground"])
async def test_the_dependents_of_a_deployment_are_deleted(world: World, policy: str) -> None:
    await started(world)
    options = meta.DeleteOptions()
    if policy:
        options.propagationPolicy = policy
    _, removed = await world.objects.delete(DEPLOYMENT, "default", "web", options)
    assert removed is (policy != "Foreground")
    await world.gone(DEPLOYMENT, "default", "web")
    if policy == "Foreground":
        assert not world.sets()
    await world.until_all(lambda: not world.sets() and not world.pods.list("default"), "all gone")


async def test_orphans_stay_and_are_adopted(world: World) -> None:
    await started(world)
    uids = {p.metadata.uid for p in world.active(app="web")}
    await world.objects.delete(DEPLOYMENT, "default", "web", meta.DeleteOptions(propagationPolicy="Orphan"))
    await world.gone(DEPLOYMENT, "default", "web")
    await world.settle()
    [found] = world.sets()
    assert not found.metadata.ownerReferences
    assert {p.metadata.uid for p in world.active(app="web")} == uids
    await world.objects.create(deployment("web", 2))
    await world.rolled_out("web")
    assert {p.metadata.uid for p in world.active(app="web")} == uids


async def test_a_dependent_that_is_missing_in_a_cache_is_orphaned(world: World) -> None:
    """The cache of the dependent lags behind the one of the owner."""
    owner = await world.objects.create(replica_set("web", 0))
    configs = world.informers.of(CONFIG_MAP)
    supervisor = world.informers._supervisor
    assert supervisor is not None
    behind = supervisor._children[f"informer/{CONFIG_MAP.plural}"].task
    assert behind is not None
    behind.cancel()
    await asyncio.wait([behind])
    owned = core.ConfigMap(metadata=meta.ObjectMeta(name="owned", namespace="default"))
    owned.metadata.ownerReferences.append(controller_reference(owner))
    await world.objects.create(owned)
    await world.objects.delete(REPLICA_SET, "default", "web", meta.DeleteOptions(propagationPolicy="Orphan"))
    await world.settle(idle=False)
    world.informers._start(configs)
    await world.gone(REPLICA_SET, "default", "web")
    await world.settle()
    assert not (await world.objects.get(CONFIG_MAP, "default", "owned")).metadata.ownerReferences


async def test_an_owner_of_the_same_name_is_not_the_owner(world: World) -> None:
    """Owner references have uids: another object of the same name is no owner."""
    made = core.Pod(metadata=meta.ObjectMeta(name="stray", namespace="default"))
    made.metadata.ownerReferences.add(apiVersion="apps/v1", kind="ReplicaSet", name="web", uid="long-gone")
    made.spec.CopyFrom(template("stray").spec)
    await world.objects.create(replica_set("web", 1))
    await world.until(REPLICA_SET, "default", "web", lambda s: s.status.readyReplicas == 1)
    created = await world.objects.create(made)
    await world.pods.wait_revision(int(created.metadata.resourceVersion))
    await world.gone(POD, "default", "stray")


async def test_the_content_of_a_namespace_is_deleted(world: World) -> None:
    await world.objects.create(core.Namespace(metadata=meta.ObjectMeta(name="shop")))
    made = deployment("web", 2)
    made.metadata.namespace = "shop"
    await world.objects.create(made)
    front = core.Service(metadata=meta.ObjectMeta(name="front", namespace="shop"))
    front.spec.selector["app"] = "web"
    front.spec.ports.add(port=80, protocol="TCP")
    await world.objects.create(front)
    await world.until(DEPLOYMENT, "shop", "web", lambda d: d.status.readyReplicas == 2)
    await world.objects.delete(NAMESPACE, "", "shop")
    await world.gone(NAMESPACE, "", "shop")
    for kind in (POD, SERVICE, DEPLOYMENT, REPLICA_SET):
        assert not (await world.objects.list(kind, "shop")).items


@pytest.mark.parametrize(("apart", "found"), [(0.1, 30), (0.9, 5), (1.1, 0)])
async def test_a_namespace_keeps_its_content_while_deletions_go_on(
    world: World, apart: float, found: int
) -> None:
    """kubectl deletes a manifest from its first object to its last, and fails if one is gone already."""
    await world.objects.create(core.Namespace(metadata=meta.ObjectMeta(name="shop")))
    for number in range(30):
        await world.objects.create(
            core.ConfigMap(metadata=meta.ObjectMeta(name=f"c{number}", namespace="shop"))
        )
    await world.objects.delete(NAMESPACE, "", "shop")
    deleted = 0
    for number in range(30):
        await asyncio.sleep(apart)
        deleted += await unless_gone(world.objects.delete(CONFIG_MAP, "shop", f"c{number}")) is not None
    assert deleted == found
    await world.gone(NAMESPACE, "", "shop")


async def test_the_pods_of_a_namespace_are_deleted_first(world: World) -> None:
    """While one pod has a finalizer, everything else stays."""
    await world.objects.create(core.Namespace(metadata=meta.ObjectMeta(name="shop")))
    held = core.Pod(metadata=meta.ObjectMeta(name="held", namespace="shop", finalizers=["example.com/hold"]))
    held.spec.CopyFrom(template("held").spec)
    await world.objects.create(held)
    front = core.Service(metadata=meta.ObjectMeta(name="front", namespace="shop"))
    front.spec.ports.add(port=80, protocol="TCP")
    await world.objects.create(front)
    await world.objects.delete(NAMESPACE, "", "shop")
    await world.until(POD, "shop", "held", lambda p: p.metadata.HasField("deletionTimestamp"))
    await world.settle()
    assert await world.objects.get(SERVICE, "shop", "front")

    def release(pod: core.Pod) -> None:
        del pod.metadata.finalizers[:]

    await world.objects.mutate(POD, "shop", "held", release)
    await world.gone(NAMESPACE, "", "shop")


async def test_a_cluster_scoped_object_with_a_namespaced_owner_is_kept(world: World) -> None:
    """As in Kubernetes, such a reference cannot be resolved, so it does not count as an absent owner."""
    owner = await world.objects.create(replica_set("web", 0))
    dependent = core.Namespace(metadata=meta.ObjectMeta(name="team"))
    dependent.metadata.ownerReferences.append(controller_reference(owner))
    await world.objects.create(dependent)
    await world.settle()
    assert not (await world.objects.get(NAMESPACE, "", "team")).metadata.HasField("deletionTimestamp")
    assert not any(controller.errors for controller in world.group.controllers)


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_finished_pod_frees_its_own_services_and_may_remove_itself(
    world: World, is_removed: bool
) -> None:
    annotations = {OWN_SERVICES: "own,foreign,missing", AUTO_REMOVE: str(is_removed).lower()}
    metadata = meta.ObjectMeta(namespace="default", name="once", annotations=annotations)
    container = core.Container(name="main", image="tool")
    pod = await world.objects.create(core.Pod(metadata=metadata, spec=core.PodSpec(containers=[container])))
    owner = meta.OwnerReference(apiVersion="v1", kind="Pod", name="once", uid=pod.metadata.uid)
    for name, owners in (("own", [owner]), ("foreign", [])):
        metadata = meta.ObjectMeta(namespace="default", name=name, ownerReferences=owners)
        await world.objects.create(core.Service(metadata=metadata, spec=core.ServiceSpec(clusterIP="None")))
    await world.settle()
    await world.objects.get(SERVICE, "default", "own")

    def finish(found: core.Pod) -> bool:
        found.status.phase = "Succeeded"
        return True

    await world.objects.mutate(POD, "default", "once", finish, subresource="status")
    await world.gone(SERVICE, "default", "own")
    await world.settle()
    await world.objects.get(SERVICE, "default", "foreign")
    assert (world.pods.get("default", "once") is None) is is_removed
