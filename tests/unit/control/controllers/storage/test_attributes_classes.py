"""A deleted VolumeAttributesClass stays while it is in use, and quotas count claims by their classes."""

import asyncio

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission import controller_plugins
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, RESOURCE_QUOTA, VOLUME_ATTRIBUTES_CLASS
from orchestra.pb import core
from tests.conformance.claims import claim as claim_manifest
from tests.conformance.claims import volume
from tests.conformance.place import message
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample
from tests.waiting import until


async def test_a_class_goes_with_its_last_claim(world: World) -> None:
    api = ObjectStore(world.store, clock=world.clock, plugins=controller_plugins())
    await api.create(sample(VOLUME_ATTRIBUTES_CLASS, "fast"))
    claim = sample(PERSISTENT_VOLUME_CLAIM, "data")
    claim.spec.volumeAttributesClassName = "fast"
    assert (await api.create(claim)).metadata.finalizers == ["kubernetes.io/pvc-protection"]
    await api.delete(VOLUME_ATTRIBUTES_CLASS, "", "fast")
    await asyncio.sleep(5)
    classes = world.informers.of(VOLUME_ATTRIBUTES_CLASS)
    assert classes.get("", "fast") is not None
    await api.delete(PERSISTENT_VOLUME_CLAIM, "default", "data")
    await until(lambda: classes.get("", "fast") is None)


async def test_a_claim_counts_for_its_old_class_until_its_volume_has_changed(world: World) -> None:
    async def used() -> list[str]:
        await asyncio.sleep(5)
        quotas = [await world.objects.get(RESOURCE_QUOTA, "default", name) for name in ("gold", "silver")]
        return [quota.status.used["persistentvolumeclaims"].string for quota in quotas]

    for name in ("gold", "silver"):
        scope = {"scopeName": "VolumeAttributesClass", "operator": "In", "values": [name]}
        spec = {
            "hard": {"persistentvolumeclaims": {"string": "1"}},
            "scopeSelector": {"matchExpressions": [scope]},
        }
        await world.objects.create(
            core.ResourceQuota(metadata={"namespace": "default", "name": name}, spec=spec)
        )
    csi = {"driver": "example.com", "volumeHandle": "v"}
    await world.objects.create(message(volume("v", csi=csi, volumeAttributesClassName="gold")))
    claim = message(claim_manifest(volumeName="v", volumeAttributesClassName="gold"))
    claim.metadata.namespace = "default"
    await world.objects.create(claim)
    assert await used() == ["1", "0"]

    def ask_for_silver(live) -> None:
        live.spec.volumeAttributesClassName = "silver"

    def report_silver(live) -> None:
        live.status.currentVolumeAttributesClassName = "silver"

    key = PERSISTENT_VOLUME_CLAIM, "default", claim.metadata.name
    await world.objects.mutate(*key, ask_for_silver)
    assert await used() == ["1", "1"]
    await world.objects.mutate(*key, report_silver, subresource="status")
    assert await used() == ["0", "1"]
