"""Moves to another class, with the controller of copies. `site.disks` has a third key for another folder."""

import asyncio

import pytest

from orchestra.base.errors import ApiError
from orchestra.control.agents.reports.volume_recovery import adopt_node_record
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes.copies import RECLASS, RESTORE, SNAPSHOT, Task, read_copies, write_copies
from orchestra.pb.agent_v1_pb2 import VolumeReport
from tests.conformance.claims import storage_class
from tests.conformance.place import message
from tests.unit.features.volume_copies.test_volume_copies import LONG, Site, site
from tests.unit.store.samples import sample

__all__ = ["site"]


async def edit(site: Site, change) -> None:
    def store(volume) -> None:
        copies = read_copies(volume)
        change(copies)
        write_copies(volume, copies)

    await site.objects.mutate(PERSISTENT_VOLUME, "", "a", store)


async def ask(site: Site, verb: str, name: str, node: str = "", seconds: float = LONG) -> None:
    await edit(site, lambda copies: setattr(copies, "task", Task(name, verb, node, name)))
    await asyncio.sleep(seconds)


async def start(site: Site) -> None:
    """The replicated volume has a snapshot beside its data, and one on another node."""
    for name, parameters in (("ssd", {"copySeconds": "180"}), ("plain", {})):
        await site.objects.create(message(storage_class(name, parameters={"folder": "/ssd", **parameters})))
    await site.add(a="twice")
    site.write("a", "old")
    await ask(site, SNAPSHOT, "near", seconds=10)
    await ask(site, SNAPSHOT, "far", "n3", seconds=10)
    site.write("a", "new")


async def claim_class(site: Site) -> str:
    return (await site.objects.get(PERSISTENT_VOLUME_CLAIM, "default", "a")).spec.storageClassName


async def check_everything_is_in(site: Site, folder: str) -> None:
    """Checks that the disks have exactly the data and the copies that the volume lists."""
    volume = await site.volume("a")
    copies = read_copies(volume)
    assert (volumes.home_of(volume), copies.task, copies.chores) == (f"{folder}/a", None, [])
    place = () if folder == "volumes" else (folder,)
    expected = {(each.node, "a", *place, each.folder): ("old",) for each in copies.snapshots}
    expected[copies.replica.node, "a", *place, "copy"] = ("old", "new")
    expected[volumes.node_of(volume), "a", *place, "data"] = ("old", "new")
    found = {(*key, name): rows for key, disk in site.disks.items() for name, rows in disk.items()}
    assert (found, len(copies.snapshots)) == (expected, 2)
    assert await claim_class(site) == volume.spec.storageClassName == ("ssd" if place else "twice")


@pytest.mark.parametrize("new_leader_at", [0.5, 1.5, 2.5, 3.5, 4.5, 10])
@pytest.mark.parametrize("node", ["", "n2", "n3"])
async def test_the_data_moves_with_its_snapshots_and_its_replica(site, node: str, new_leader_at) -> None:
    await start(site)
    await ask(site, RECLASS, "ssd", node, seconds=new_leader_at)
    await site.lead()
    await asyncio.sleep(LONG)
    await check_everything_is_in(site, "/ssd")
    assert await site.places("a") == {node or "n1"}


@pytest.mark.parametrize("seconds", [0.5, 1.5, 2.5, 3.5, 4.5])
@pytest.mark.parametrize("fault", ["cancel", "refusal"])
async def test_a_move_that_fails_leaves_everything_as_it_was(site, fault: str, seconds: float) -> None:
    await start(site)
    await ask(site, RECLASS, "ssd", seconds=seconds)
    if fault == "cancel":
        await edit(site, lambda copies: setattr(copies.task, "cancelled", True))
    else:
        site.refusals["n1"] = "the disk is full"
    await asyncio.sleep(LONG)
    await check_everything_is_in(site, "volumes")


@pytest.mark.parametrize("failed", ["n1", "n3"], ids=["the data's", "a snapshot's"])
async def test_a_move_from_a_stopped_file_system_keeps_the_old_folder(site, failed: str) -> None:
    await start(site)
    site.stopped_file_systems = {failed}
    before = dict(site.disks[failed, "a"])
    await ask(site, RECLASS, "ssd")
    assert (await claim_class(site), site.disks[failed, "a"].keys() >= before.keys()) == ("ssd", True)
    assert "stays in volumes/a on n1" in read_copies(await site.volume("a")).ended.message


@pytest.mark.parametrize(("name", "why"), [("plain", "would lose its replica"), ("none", "no StorageClass")])
async def test_an_unsuitable_class_is_refused(site, name: str, why: str) -> None:
    await start(site)
    await ask(site, RECLASS, name)
    assert why in read_copies(await site.volume("a")).ended.message
    await check_everything_is_in(site, "volumes")


async def test_the_annotation_alone_gives_a_claim_no_other_volume(site) -> None:
    await start(site)
    claim = sample(PERSISTENT_VOLUME_CLAIM, "linked")
    claim.spec.volumeName = f"{volumes.LINK_PREFIX}1"
    await site.objects.create(claim)
    other = await site.volume("a")

    def change(claim) -> None:
        claim.spec.volumeName = claim.metadata.annotations[volumes.INHERITED] = other.metadata.name
        claim.spec.storageClassName = other.spec.storageClassName

    with pytest.raises(ApiError, match="keeps its volume"):
        await site.objects.mutate(PERSISTENT_VOLUME_CLAIM, "default", "linked", change)


async def test_the_annotation_alone_changes_no_class(site) -> None:
    await start(site)

    def change(claim) -> None:
        claim.spec.storageClassName = claim.metadata.annotations[volumes.MOVED_TO_CLASS] = "ssd"

    with pytest.raises(ApiError, match="only `orchestra volume move --class`"):
        await site.objects.mutate(PERSISTENT_VOLUME_CLAIM, "default", "a", change)


async def test_a_store_from_before_the_move_learns_the_folder_from_the_node(site) -> None:
    await start(site)
    restored = await site.volume("a")
    await ask(site, RECLASS, "ssd")
    assert adopt_node_record("n1", VolumeReport(held=await site.volume("a"), has_data=True), 1, 2, restored)
    assert (volumes.home_of(restored), restored.spec.storageClassName) == ("/ssd/a", "ssd")


@pytest.mark.parametrize("name", ["twice", "ssd"])
async def test_a_volume_becomes_replicated_once_it_has_no_pods(site, name: str) -> None:
    parameters = {"folder": "/ssd", "copySeconds": "180"}
    await site.objects.create(message(storage_class("ssd", parameters=parameters)))
    await site.add(a="once")
    site.write("a", "row")
    await site.pod("db", "n1", "a")
    await ask(site, RECLASS, name)
    assert "only while it has no pods" in read_copies(await site.volume("a")).ended.message
    await site.remove("db")
    await ask(site, RECLASS, name)
    (node,) = await site.replicas("a")
    disk = site.disks[(node, "a", "/ssd") if name == "ssd" else (node, "a")]
    assert (await claim_class(site), disk["copy"]) == (name, ("row",))


async def test_a_snapshot_whose_checksum_is_right_lacks_no_files(site):
    await start(site)
    site.stopped_file_systems = {"n1", "n3"}
    await ask(site, RESTORE, "far", "n1")
    assert site.disks["n1", "a"]["data"] == ("old",)
    assert "may be missing" not in read_copies(await site.volume("a")).ended.message
    await ask(site, SNAPSHOT, "unverified")
    assert "may be missing" in read_copies(await site.volume("a")).ended.message
