"""The scheduler, the binder and `orchestra why` with a volume populator, which the tests play."""

import asyncio

import pytest

from orchestra.control.controllers.storage.plans.claims import ClaimObserved, new_volume, plan_claim
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME as PV
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM as PVC
from orchestra.objects.kinds import POD
from orchestra.pb import core, meta, storage
from tests.conformance.claims import claim, storage_class, user, volume
from tests.conformance.place import message
from tests.unit.control.rig import scheduled_world
from tests.unit.control.scheduling.test_mirrored_claims import join
from tests.unit.features.diagnosis.test_csi_explanations import cause

SOURCE = {"apiGroup": "backup.example.com", "kind": "Restore", "name": "nightly"}
AWAITED = 'a volume populator to fill its volume from the Restore.backup.example.com "nightly"'


@pytest.fixture
async def world():
    async with scheduled_world() as made:
        await join(made, "n1")
        await join(made, "n2")
        yield made


async def ask(world, source=SOURCE, **class_fields):
    """Creates the claim `data` with a populator's source, and a pod that uses it."""
    await world.create(
        storage_class("s", allowVolumeExpansion=True, **class_fields),
        claim("data", storageClassName="s", dataSourceRef=source),
        user("app", "true", "data"),
    )
    await asyncio.sleep(15)
    return await world.objects.get(PVC, "default", "data")


async def test_a_claim_whose_populator_never_comes_says_so_and_gets_no_empty_volume(world):
    for node in ("n1", "n2"):
        await world.create(volume(f"free-{node}", node, storageClassName="s", local={"path": "/disk"}))
    target = await ask(world)
    node = target.metadata.annotations[volumes.SELECTED_NODE]
    await asyncio.sleep(600)
    assert [each.status.phase for each in world.informers.of(PV).list()] == ["Available"] * 2
    pod = world.pods.get("default", "app")
    assert (pod.spec.nodeName, pod.status.nominatedNodeName) == ("", node)
    assert set(world.said("ExternalProvisioning")) == {f"the claim waits for {AWAITED} on node {node}"}
    assert set(world.said("WaitForVolume")) == {f'persistentvolumeclaim "data" waits for {AWAITED}'}
    assert await cause(world, PVC, "data") == f"BAD It waits for {AWAITED}, but the cluster has no such kind."


async def test_a_populator_of_a_known_kind_is_expected_to_be_at_work(world):
    await ask(world, {"apiGroup": "batch", "kind": "Job", "name": "fill"})
    assert (await cause(world, PVC, "data")).startswith("BUSY It waits for a volume populator")


@pytest.mark.parametrize("mode", ["WaitForFirstConsumer", "Immediate"])
@pytest.mark.parametrize("parameters", [{}, {"replication": "synchronous"}, {"volumeSource": "csi"}])
async def test_a_populated_volume_belongs_to_its_claim_like_any_other(world, mode, parameters):
    objects = world.objects
    target = await ask(world, volumeBindingMode=mode, parameters=parameters)
    node = target.metadata.annotations[volumes.SELECTED_NODE]
    prime = message(claim(f"vs-prime-{target.metadata.uid}", storageClassName="s"))
    prime.metadata.namespace = "default"
    if mode == "WaitForFirstConsumer":
        prime.metadata.annotations[volumes.SELECTED_NODE] = node
    await objects.create(prime)
    await asyncio.sleep(1)
    (filled,) = world.informers.of(PV).list()
    name = filled.metadata.name
    assert volumes.node_of(filled) == node

    def rebind(live):
        live.spec.claimRef.name = "data"
        live.spec.claimRef.uid = target.metadata.uid

    def grow(live):
        live.spec.resources.requests["storage"].string = "1Gi"

    await objects.mutate(PV, "", name, rebind)
    await asyncio.sleep(1)
    assert (await objects.get(PVC, "default", prime.metadata.name)).status.phase == "Lost"
    await objects.delete(PVC, "default", prime.metadata.name)
    await objects.mutate(PVC, "default", "data", grow)
    await asyncio.sleep(15)
    kept = await objects.get(PV, "", name)
    assert (kept.status.phase, kept.spec.capacity["storage"].string) == ("Bound", "1Gi")
    assert not volumes.is_marked_for_erasure(kept)
    pod = world.pods.get("default", "app")
    assert (pod.spec.nodeName, pod.status.nominatedNodeName) == (node, "")

    await objects.delete(POD, "default", "app", meta.DeleteOptions(gracePeriodSeconds=0))
    await objects.delete(PVC, "default", "data")
    await asyncio.sleep(1)
    assert volumes.is_marked_for_erasure(await objects.get(PV, "", name))


def test_a_prime_claim_is_lost_even_if_its_status_never_said_bound():
    prime = message(claim("prime"))
    prime.metadata.uid = "p"
    prime.status.phase = "Pending"
    taken = new_volume(prime, storage.StorageClass(), "n1")
    taken.spec.claimRef.CopyFrom(core.ObjectReference(namespace="default", name="data", uid="d"))
    prime.spec.volumeName = taken.metadata.name
    assert plan_claim(prime, ClaimObserved(named_volume=taken)).obj.status.phase == "Lost"
    # A claim that merely names another claim's volume has lost nothing.
    prime.metadata.uid = "other"
    assert plan_claim(prime, ClaimObserved(named_volume=taken)).event[1] == "FailedBinding"
