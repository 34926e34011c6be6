"""StatefulSets on a small cluster: their rules, their claims, and names that are taken."""

from functools import partial
from typing import Any

import pytest

from orchestra.base.errors import Invalid
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.kinds import (
    CONFIG_MAP,
    CONTROLLER_REVISION,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    STATEFUL_SET,
    Kind,
)
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replica_claims import IDENTITY, REPLICA_CLAIMS
from orchestra.pb import apps, meta, storage
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample


def database(**spec: Any) -> apps.StatefulSet:
    made = sample(STATEFUL_SET, "db")
    made.spec.volumeClaimTemplates.append(sample(PERSISTENT_VOLUME_CLAIM, "data"))
    made.spec.template.spec.containers[0].volumeMounts.add(name="data", mountPath="/data")
    made.spec.MergeFrom(apps.StatefulSetSpec(**spec))
    return made


async def has_pods(world: World, count: int) -> None:
    await world.until(
        STATEFUL_SET, "default", "db", lambda s: s.status.replicas == s.status.readyReplicas == count
    )


async def uids(world: World) -> list[str]:
    kinds = (POD, PERSISTENT_VOLUME_CLAIM, CONTROLLER_REVISION)
    return [obj.metadata.uid for kind in kinds for obj in (await world.objects.list(kind)).items]


@pytest.mark.parametrize(("deletes", "kept"), [("", "01"), ("whenScaled", "0"), ("whenDeleted", "")])
async def test_claims_go_only_as_the_policy_says(world: World, deletes: str, kept: str) -> None:
    policy = dict.fromkeys(deletes.split(), "Delete")
    await world.objects.create(database(replicas=2, persistentVolumeClaimRetentionPolicy=policy))
    await has_pods(world, 2)
    await world.objects.mutate(STATEFUL_SET, "default", "db", lambda s: setattr(s.spec, "replicas", 1))
    await has_pods(world, 1)
    await world.objects.delete(STATEFUL_SET, "default", "db")
    await world.gone(POD, "default", "db-0")
    await world.settle()
    claims = world.informers.of(PERSISTENT_VOLUME_CLAIM)
    await world.until_all(lambda: {c.metadata.name for c in claims.list()} == {f"data-db-{n}" for n in kept})


@pytest.mark.parametrize(("management", "kept"), [("OrderedReady", "02"), ("Parallel", "0")])
async def test_a_pod_that_is_deleted_during_a_stalled_scale_down_leaves_its_claim(
    world: World, management: str, kept: str
) -> None:
    policy = {"whenScaled": "Delete"}
    await world.objects.create(
        database(replicas=3, podManagementPolicy=management, persistentVolumeClaimRetentionPolicy=policy)
    )
    await has_pods(world, 3)
    world.is_broken = lambda pod: True
    await world.objects.mutate(POD, "default", "db-0", world.report_ready, subresource="status")
    await world.objects.mutate(STATEFUL_SET, "default", "db", lambda s: setattr(s.spec, "replicas", 1))
    await world.settle()
    if management == "OrderedReady":
        await world.objects.delete(POD, "default", "db-2")
    await world.gone(POD, "default", "db-2")
    world.is_broken = lambda pod: False
    await world.objects.mutate(POD, "default", "db-0", world.report_ready, subresource="status")
    await has_pods(world, 1)
    await world.settle()
    claims = world.informers.of(PERSISTENT_VOLUME_CLAIM).list()
    assert {each.metadata.name for each in claims} == {f"data-db-{n}" for n in kept}


async def test_a_claim_with_another_controller_is_reported_and_left_alone(world: World) -> None:
    operator = await world.objects.create(sample(CONFIG_MAP, "operator"))
    claim = sample(PERSISTENT_VOLUME_CLAIM, "data-db-0")
    claim.metadata.ownerReferences.append(controller_reference(operator))
    await world.objects.create(claim)
    await world.objects.create(database(persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"}))
    await has_pods(world, 1)
    await world.settle()
    found = await world.objects.get(PERSISTENT_VOLUME_CLAIM, "default", "data-db-0")
    assert found.metadata.ownerReferences == claim.metadata.ownerReferences
    assert [reason for _, reason, _ in world.notes.events].count("ConflictingController") == 1


@pytest.mark.parametrize("kind", [STATEFUL_SET, POD], ids=lambda kind: kind.kind)
async def test_a_foreground_deletion_of_a_claims_owner_ends(world: World, kind: Kind) -> None:
    """The owner waits for its claim, and the claim for its pod."""
    policy = {"whenDeleted": "Delete", "whenScaled": "Delete"}
    await world.objects.create(database(replicas=2, persistentVolumeClaimRetentionPolicy=policy))
    await has_pods(world, 2)
    name = "db" if kind is STATEFUL_SET else "db-1"
    if kind is POD:
        await world.objects.mutate(POD, "default", name, lambda pod: pod.metadata.finalizers.append("a.b/c"))
        await world.objects.mutate(STATEFUL_SET, "default", "db", lambda s: setattr(s.spec, "replicas", 1))
        await world.until(POD, "default", name, lambda pod: pod.metadata.HasField("deletionTimestamp"))
    await world.objects.delete(kind, "default", name, meta.DeleteOptions(propagationPolicy="Foreground"))
    if kind is POD:
        await world.objects.mutate(POD, "default", name, lambda pod: pod.metadata.finalizers.remove("a.b/c"))
    await world.gone(kind, "default", name)
    await world.gone(PERSISTENT_VOLUME_CLAIM, "default", "data-db-1")


async def test_a_new_set_adopts_what_the_old_one_left(world: World) -> None:
    made = database(persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"})
    await world.objects.create(made)
    await has_pods(world, 1)
    before = await uids(world)
    await world.objects.delete(STATEFUL_SET, "default", "db", meta.DeleteOptions(propagationPolicy="Orphan"))
    await world.gone(STATEFUL_SET, "default", "db")
    await world.settle()
    await world.objects.create(database())
    await has_pods(world, 1)
    assert await uids(world) == before


async def test_a_set_waits_for_a_name_that_is_taken(world: World) -> None:
    await world.objects.create(sample(POD, "db-0"))
    await world.until(POD, "default", "db-0", lambda _: True)
    await world.objects.create(database())
    found = await world.until(STATEFUL_SET, "default", "db", lambda s: bool(s.status.conditions))
    assert found.status.conditions[0].message == 'pod "db-0" exists and does not belong to the set'
    await world.objects.delete(POD, "default", "db-0")
    await has_pods(world, 1)


async def test_what_cannot_change(world: World) -> None:
    await world.objects.create(database())
    await has_pods(world, 1)
    with pytest.raises(Invalid, match="StatefulSet's template"):
        await world.objects.mutate(POD, "default", "db-0", lambda p: p.metadata.ClearField("annotations"))
    with pytest.raises(Invalid, match="serviceName"):
        await world.objects.mutate(
            STATEFUL_SET, "default", "db", lambda s: setattr(s.spec, "serviceName", "a")
        )


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"ordinals": {"start": -1}}, "ordinals.start"),
        ({"podManagementPolicy": "parallel"}, "podManagementPolicy"),
        ({"serviceName": "a.b"}, "serviceName"),
        ({"persistentVolumeClaimRetentionPolicy": {"whenScaled": "delete"}}, "whenScaled"),
        ({"updateStrategy": {"rollingUpdate": {"partition": -1}}}, "partition"),
        ({"updateStrategy": {"rollingUpdate": {"maxUnavailable": {"strVal": "half"}}}}, "maxUnavailable"),
        ({"updateStrategy": {"type": "OnDelete", "rollingUpdate": {"partition": 1}}}, "only allowed"),
        ({"template": {"metadata": {"annotations": {AT_MOST_ONE: "yes"}}}}, "pinned"),
    ],
)
async def test_a_bad_spec_is_refused(world: World, spec: dict[str, Any], problem: str) -> None:
    with pytest.raises(Invalid, match=problem):
        await world.objects.create(database(**spec))


async def test_an_added_replica_of_a_compose_service_gets_and_keeps_its_own_claim(world: World) -> None:
    async def claim_of_second() -> storage.PersistentVolumeClaim:
        for replicas in (1, 2):
            scale = partial(lambda count, s: setattr(s.spec, "replicas", count), replicas)
            await world.objects.mutate(STATEFUL_SET, "default", "db", scale)
            await has_pods(world, replicas)
        (name,) = claim_names(await world.objects.get(POD, "default", "db-1"))
        return await world.objects.get(PERSISTENT_VOLUME_CLAIM, "default", name)

    for name, identity in (("data", "anonymous:db:/data"), ("data-2", "volume:data-2")):
        claim = sample(PERSISTENT_VOLUME_CLAIM, name)
        claim.metadata.annotations[IDENTITY] = identity
        await world.objects.create(claim)
    service = sample(STATEFUL_SET, "db")
    service.metadata.annotations[REPLICA_CLAIMS] = '{"data": []}'
    service.spec.template.spec.volumes.add(name="data").volumeSource.persistentVolumeClaim.claimName = "data"
    await world.objects.create(service)
    added = await claim_of_second()
    assert added.metadata.annotations[IDENTITY] == "anonymous:db:2:/data"
    await world.objects.delete(PERSISTENT_VOLUME_CLAIM, "default", "data-2")
    assert (await claim_of_second()).metadata.uid == added.metadata.uid
