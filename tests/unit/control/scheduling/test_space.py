"""Claims go only to nodes with room for them."""

import asyncio

import pytest

from orchestra.base.errors import Invalid
from orchestra.control.scheduling.volume_constraints import NO_SPACE
from orchestra.objects import volumes
from orchestra.objects.kinds import CSI_STORAGE_CAPACITY, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from tests.conformance.claims import claim, storage_class, user, volume
from tests.unit.control.rig import ScheduledWorld, scheduled_world

GI = 1 << 30


@pytest.fixture
async def world():
    async with scheduled_world() as made:
        await made.join("pi", ephemeral_storage="30Gi")
        made.scheduler.space.record_free_bytes("pi", 20 * GI)
        for rule in volumes.SPACE_RULES:
            await made.create(_class(rule, rule))
        yield made


def _class(name: str, rule: str, **fields):
    return storage_class(name, **fields) | {
        "metadata": {"name": name, "annotations": {volumes.SPACE_ANNOTATION: rule}}
    }


async def ask(world: ScheduledWorld, name: str, of_class: str, *sizes: str) -> None:
    pod = user(name, "true", f"{name}-0")
    for index, size in enumerate(sizes):
        await world.create(claim(f"{name}-{index}", size, storageClassName=of_class))
        if index:
            source = {"claimName": f"{name}-{index}"}
            pod["spec"]["volumes"].append({"name": f"more-{index}", "persistentVolumeClaim": source})
    await world.create(pod)


async def places(world: ScheduledWorld) -> list[str]:
    """The node of each pod, in the order of their names; "full" for one that lacks space."""
    await asyncio.sleep(15)
    pods = sorted(world.pods.list(), key=lambda pod: pod.metadata.name)
    full = [any(NO_SPACE in each.message for each in pod.status.conditions) for pod in pods]
    return [pod.spec.nodeName or "full" * is_full for pod, is_full in zip(pods, full, strict=True)]


async def test_charts_that_ask_much_and_use_little_share_a_small_card(world):
    await asyncio.gather(*(ask(world, f"chart{number}", "measured", "8Gi") for number in range(6)))
    assert await places(world) == ["pi"] * 6


async def test_the_claims_of_a_pod_have_to_fit_together(world):
    await ask(world, "a", "measured", "12Gi", "12Gi")
    await ask(world, "b", "measured", "10Gi", "10Gi")
    await ask(world, "c", "unchecked", "1Ti")
    assert await places(world) == ["full", "pi", "pi"]


async def test_claims_that_come_together_spread_over_the_room(world):
    await world.join("small", cpu="100m", memory="100Mi", ephemeral_storage="16Gi")
    await asyncio.gather(*(ask(world, name, "measured", "15Gi") for name in "ab"))
    assert sorted(await places(world)) == ["pi", "small"]


async def test_two_pods_do_not_reserve_the_same_gigabytes_and_the_second_gets_them_after_the_first(world):
    await asyncio.gather(*(ask(world, name, "reserved", "16Gi") for name in "ab"))
    assert sorted(await places(world)) == ["full", "pi"]
    first = next(pod.metadata.name for pod in world.pods.list() if pod.spec.nodeName)
    await world.objects.delete(POD, "default", first)
    await world.objects.delete(PERSISTENT_VOLUME_CLAIM, "default", f"{first}-0")
    assert await places(world) == ["full"], "the node has not erased the data yet"
    (held,) = world.informers.of(PERSISTENT_VOLUME).list()
    erased = {volumes.ERASED_ON: "pi"}
    await world.objects.mutate(
        PERSISTENT_VOLUME, "", held.metadata.name, lambda live: live.metadata.annotations.update(erased)
    )
    assert await places(world) == ["pi"]


async def test_a_reservation_holds_against_other_classes_and_counts_their_volumes(world):
    for name, rule, size in (("a", "reserved", "16Gi"), ("b", "measured", "15Gi"), ("c", "measured", "10Gi")):
        await ask(world, name, rule, size)
        await places(world)
    await ask(world, "d", "reserved", "5Gi")
    assert await places(world) == ["pi", "full", "pi", "full"]


async def test_drifting_space_writes_nothing_until_it_is_enough(world):
    await ask(world, "a", "measured", "25Gi")
    assert await places(world) == ["full"]
    revision, events = world.store.revision, len(world.notes.events)
    for free in (21, 19, 24):
        world.scheduler.space.record_free_bytes("pi", free * GI)
        await asyncio.sleep(5)
    assert (world.store.revision, len(world.notes.events)) == (revision, events)
    world.scheduler.space.record_free_bytes("pi", 25 * GI)
    assert await places(world) == ["pi"]


async def test_a_class_with_a_folder_is_compared_with_that_folders_disk(world):
    await world.join("bare")
    for node in ("pi", "bare"):
        world.scheduler.space.record_folder_sizes(node, {})
    await world.create(_class("ssd", "measured", parameters={"folder": "/mnt/ssd/"}))
    await ask(world, "a", "ssd", "400Gi")
    await ask(world, "b", "ssd", "600Gi")
    assert await places(world) == ["full", "full"], "no disk has been measured yet"
    world.scheduler.space.record_folder_sizes("pi", {"/mnt/ssd": (1000 * GI, 500 * GI)})
    world.scheduler.space.record_folder_sizes("bare", {"/mnt/ssd": (0, 0)})
    assert await places(world) == ["pi", "full"]


async def test_a_free_volume_needs_no_room(world):
    await world.create(volume("photos", "pi", "1Ti", storageClassName="measured", local={"path": "/srv"}))
    await ask(world, "a", "measured", "1Ti")
    assert await places(world) == ["pi"]


async def test_a_wrong_rule_is_refused(world):
    with pytest.raises(Invalid, match=r"orchestra.dev/space.*measured"):
        await world.create(_class("typo", "reserve"))


async def test_another_provisioner_is_asked_on_the_node_for_which_it_reports_capacity(world):
    await world.join("big", {"zone": "b"})
    group = {"apiVersion": "storage.k8s.io/v1", "metadata": {"name": "csi.example.com"}}
    await world.create(
        storage_class("san", "csi.example.com"),
        group | {"kind": "CSIDriver", "spec": {"storageCapacity": True}},
    )
    offer = {
        "kind": "CSIStorageCapacity",
        "storageClassName": "san",
        "nodeTopology": {"matchLabels": {"zone": "b"}},
    }
    await world.create(group | offer | {"capacity": "1Ti", "maximumVolumeSize": "10Gi"})
    await ask(world, "a", "san", "20Gi")
    assert await places(world) == ["full"]
    await world.objects.mutate(
        CSI_STORAGE_CAPACITY, "default", "csi.example.com", lambda live: live.ClearField("maximumVolumeSize")
    )
    await places(world)
    asked = await world.objects.get(PERSISTENT_VOLUME_CLAIM, "default", "a-0")
    assert asked.metadata.annotations[volumes.SELECTED_NODE] == "big"
    assert asked.metadata.annotations["volume.kubernetes.io/storage-provisioner"] == "csi.example.com"
    assert 'waits for the provisioner "csi.example.com"' in world.said("WaitForVolume")[0]
    reference = {"namespace": "default", "name": "a-0", "uid": asked.metadata.uid}
    await world.create(
        volume("made", "big", "20Gi", storageClassName="san", claimRef=reference, local={"path": "/x"})
    )
    assert await places(world) == ["big"]
