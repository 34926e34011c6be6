"""A rebuilt cluster's new volumes and folders, while an earlier series has their data."""

import pytest

from orchestra.base.errors import BadRequest
from orchestra.features.backups.control.ledger import entries, inheritance
from orchestra.features.backups.control.ledger.problems import afresh_problems, restore_command
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.recovery.predecessors import inherited_in
from orchestra.features.backups.control.restic.layout import VolumeInBackup
from orchestra.features.backups.control.restoring.history import histories
from orchestra.features.backups.control.survey import adopt
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects import volumes
from orchestra.objects.volumes.backups import DataSource, SavedVolume
from orchestra.pb import storage
from orchestra.pb.backups_v1_pb2 import HasVolumeResponse
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra.pb.ledger_v1_pb2 import Copy, Ledger

OLD = SavedVolume("shop", "data", "old")
NEW = OLD._replace(volume="new")
FOLDER = SavedVolume("shop", "folder_data", "folder_data")


def back_up(ledger, saved, taken, size=100, origin=""):
    source = entries.enroll(ledger, [saved])[saved]
    entries.add_copy(source, Copy(taken=taken, size=size, volume=f"{saved.volume} {origin}".strip()))
    inheritance.mark_copies(ledger)


def rebuilt(saved=OLD, **copy):
    old, own = Ledger(series="old"), Ledger(series="own")
    back_up(old, saved, 1, **copy)
    own.inherited.extend(inherited_in(histories([old], 2).values(), own))
    return old, own


def restored_time(*ledgers):
    (history,) = histories(ledgers, 10).values()
    return history.choose().backup.taken


def volume(saved, **fields):
    return DataSource(saved, "volume", "", "n1", **fields)


@pytest.mark.parametrize(
    ("inventory", "expected"),
    [
        ([], None),
        ([volume(NEW)], True),
        ([volume(OLD)], False),
        ([volume(NEW, is_restored=True)], False),
        ([volume(OLD, is_unclaimed=True), volume(NEW)], True),
        ([volume(OLD), volume(NEW, is_unclaimed=True)], False),
    ],
)
async def test_a_volume_that_is_neither_kept_nor_restored_is_a_problem(inventory, expected):
    _, own = rebuilt()
    afresh = await inheritance.examine(own, inventory, None)
    assert afresh.get("shop/data") == expected
    problems = list(afresh_problems(own, afresh))
    assert len(problems) == bool(expected)
    for problem in problems:
        assert not problem.is_warning
        assert Backup(1, "old").name in problem.text
        assert "`orchestra backup restore volume/data -n shop`" in problem.remedy


def test_a_volume_is_not_restored_while_its_claim_awaits_the_data():
    claim = storage.PersistentVolumeClaim(metadata={"name": "data", "namespace": "shop", "uid": "1"})
    made = storage.PersistentVolume(metadata={"name": "new", "annotations": {volumes.RESTORED_FROM: "old"}})
    made.spec.claimRef.name = "data"
    made.spec.claimRef.uid = "1"
    objects = {"persistentvolumes": [made], "persistentvolumeclaims": [claim]}
    assert data_sources(objects)[0].is_restored
    claim.metadata.annotations[volumes.RESTORING] = volumes.AWAITS_DATA
    assert not data_sources(objects)[0].is_restored


@pytest.mark.parametrize(("origin", "expected"), [("drawn-anew", True), ("saved", False), (None, None)])
async def test_a_folder_began_afresh_if_the_backup_does_not_know_its_origin(origin, expected):
    async def has_folder(folder):
        if origin is None:
            raise BadRequest("no pod has mounted it")
        return HasVolumeResponse(has_data=origin in folder.origins)

    _, own = rebuilt(FOLDER, origin="saved")
    inventory = [DataSource(FOLDER, "folder", "", "n1", folder=HostFolder(path="/data"))]
    assert (await inheritance.examine(own, inventory, has_folder)).get("shop/folder_data") == expected


@pytest.mark.parametrize("size", [10, 100, 500])
def test_no_copy_of_any_size_is_good_until_the_owner_accepts_it(size):
    old, own = rebuilt()
    back_up(own, NEW, 3, size)
    back_up(own, NEW, 4, size)
    assert entries.last_good(own.sources[0]) is None
    assert restored_time(old, own) == 1
    # A second rebuild still leads to the first cluster's data.
    (again,) = inherited_in(histories([old, own], 5).values(), Ledger(series="third"))
    assert (again.series, again.taken) == ("old", 1)

    inheritance.accept(own, "shop/data", 5)
    back_up(own, NEW, 5, size)
    assert restored_time(old, own) == 5
    assert not own.inherited
    assert not list(inherited_in(histories([old], 6).values(), own))


def test_a_folder_in_a_series_only_backup_has_its_title():
    old = Ledger(series="old")
    adopt(old, Backup(1, "old"), {FOLDER: VolumeInBackup(9, "", folder=HostFolder(title="./data"))}, [], 1)
    (inherited,) = inherited_in(histories([old], 2).values(), Ledger(series="own"))
    assert restore_command(inherited.source) == "`orchestra backup restore ./data -n shop`"


def test_nothing_is_inherited_from_an_empty_volume_a_deleted_backup_or_a_running_neighbour():
    assert not rebuilt(size=0)[1].inherited
    first = Backup(3, "own")
    for stored, count in (
        ([Backup(1, "old"), first], 1),
        ([first], 0),
        ([Backup(1, "old"), first, Backup(4, "old")], 0),
    ):
        _, own = rebuilt()
        inheritance.forget_unusable(own, stored)
        assert len(own.inherited) == count
