"""A deleted VolumeAttributesClass stays while it is in use."""

import asyncio

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, VOLUME_ATTRIBUTES_CLASS
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.admission import for_the_api
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample
from tests.waiting import until


async def test_a_class_goes_with_its_last_claim(world: World) -> None:
    api = ObjectStore(world.store, clock=world.clock, plugins=for_the_api())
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
