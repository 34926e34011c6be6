"""Claims that share a volume follow it, and one of them inherits it."""

from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import links
from tests.unit.control.controllers.cluster import World
from tests.unit.control.controllers.storage.test_missing_data import CLAIM, annotate, provided_claim
from tests.unit.store.samples import sample


async def share(world: World, source: str, name: str) -> str:
    """Binds a new claim to a link, and returns the link's name."""
    link = links.new_link(await world.objects.get(PERSISTENT_VOLUME, "", source))
    link.metadata.name = volumes.LINK_PREFIX + name
    link.spec.claimRef.namespace = "default"
    link.spec.claimRef.name = name
    await world.objects.create(link)
    claim = sample(PERSISTENT_VOLUME_CLAIM, name)
    claim.spec.storageClassName = ""
    claim.spec.volumeName = link.metadata.name
    claim.spec.resources.requests["storage"].string = "1Gi"
    await world.objects.create(claim)
    await world.until(PERSISTENT_VOLUME_CLAIM, "default", name, lambda it: it.status.phase == "Bound")
    return link.metadata.name


async def test_the_volume_passes_from_claim_to_claim_and_is_erased_with_the_last(world: World) -> None:
    source = await provided_claim(world)
    shared = {name: await share(world, source, name) for name in ("first", "second")}
    owner = CLAIM
    for name, link in shared.items():
        await world.objects.delete(*owner)
        owner = PERSISTENT_VOLUME_CLAIM, "default", name
        await world.gone(PERSISTENT_VOLUME, "", link)
        claim = await world.objects.get(*owner)
        volume = await world.until(PERSISTENT_VOLUME, "", source, lambda it: it.status.phase == "Bound")
        assert volumes.are_bound(claim, volume)
        assert (claim.status.phase, claim.spec.storageClassName) == ("Bound", "local")
        assert not volumes.is_marked_for_erasure(volume)
    await world.objects.delete(*owner)
    await world.until(PERSISTENT_VOLUME, "", source, volumes.is_marked_for_erasure)


async def test_a_link_follows_the_hold_and_the_node_of_its_source(world: World) -> None:
    source = await provided_claim(world)
    link = await share(world, source, "first")
    await annotate(world, source, {volumes.HOLD: "restore"})
    await world.until(PERSISTENT_VOLUME, "", link, volumes.why_held)
    await world.objects.mutate(PERSISTENT_VOLUME, "", source, lambda it: volumes.set_node(it, "n2"))
    await world.until(PERSISTENT_VOLUME, "", link, lambda it: links.node_of(it) == "n2")
