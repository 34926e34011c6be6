"""What an agent does to the files and devices of persistent volumes."""

import asyncio
import os
from pathlib import Path

import pytest

from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.ownership import apply_fs_group
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folders import DiskFolders
from orchestra_agent.volumes.persistent_volumes.pod_claims import (
    PersistentVolumes,
    VolumeAccess,
    bound_volume,
)
from orchestra_agent.volumes.persistent_volumes.provisioner import VolumeProvisioner
from orchestra_agent.volumes.persistent_volumes.system_mounts import format_if_blank, nfs_arguments
from tests.conformance.claims import volume
from tests.conformance.place import message
from tests.mirrored_volumes import RESYNCING, mirrored_volume


def _erasure(name: str) -> wire.Order:
    path = f"volumes/{name}/data"
    made = message(volume(name, "n1", local={"path": path}, persistentVolumeReclaimPolicy="Delete"))
    made.metadata.uid = name
    made.metadata.annotations.update({volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.ERASE: name})
    return wire.Order(object=wire.OrderedObject(persistent_volume=made))


async def test_only_what_a_master_orders_and_no_pod_uses_is_erased(tmp_path: Path) -> None:
    for name in ("stored", "used", "unused", "unlisted"):
        (tmp_path / "volumes" / name / "data").mkdir(parents=True)
    catalog, reports = VolumeCatalog(), asyncio.Queue[wire.VolumeReport]()
    catalog.handle(wire.Orders(orders=[_erasure("stored")]))
    provisioner = VolumeProvisioner(
        "n1", catalog, DiskFolders(tmp_path, are_mounted=True), reports.put_nowait
    )
    running = asyncio.create_task(provisioner.run())
    # The provisioner's step, and that of a task that it must not start.
    for _ in range(2):
        await asyncio.sleep(0)
    catalog.use("pod", {"used"})
    catalog.start_list()
    catalog.handle(wire.Orders(orders=[_erasure("used"), _erasure("unused")], synced=True))
    assert (await reports.get()).name == "unused"
    catalog.use("pod", set())
    assert (await reports.get()).name == "used"
    running.cancel()
    await asyncio.wait([running])
    assert sorted(os.listdir(tmp_path / "volumes")) == ["stored", "unlisted"]


def test_fs_group_stays_in_the_volume(tmp_path: Path) -> None:
    top, outside = tmp_path / "volume", tmp_path / "outside"
    top.mkdir()
    for path in (top / "file", outside):
        path.touch(0o600)
    (top / "link").symlink_to(outside)
    apply_fs_group(top, os.getegid(), skip_if_top_matches=True)
    (top / "later").touch(0o600)
    apply_fs_group(top, os.getegid(), skip_if_top_matches=True)
    assert [path.stat().st_mode & 0o777 for path in (top / "file", outside, top / "later")] == [
        0o660,
        0o600,
        0o600,
    ]


def test_fs_group_changes_nothing_while_another_pod_uses_the_volume(tmp_path: Path) -> None:
    (key := tmp_path / "data/key").parent.mkdir()
    key.touch(0o600)
    catalog, made = VolumeCatalog(), message(volume("v", "n1", local={"path": str(key.parent)}))
    catalog.volumes["v"] = made
    catalog.claims["", "c"] = storage.PersistentVolumeClaim(spec={"volumeName": "v"})
    pod = core.Pod(metadata={"uid": "second"})
    pod.spec.volumes.add(name="v").volumeSource.persistentVolumeClaim.claimName = "c"
    for others, mode in (({"v"}, 0o600), (set(), 0o660)):
        catalog.use("first", others)
        taken = PersistentVolumes(pod, PodDirectory.of(tmp_path, pod), VolumeAccess(catalog), "")
        taken.acquire("n1")
        taken.provide(pod.spec.volumes[0], os.getegid())
        assert key.stat().st_mode & 0o777 == mode


@pytest.mark.parametrize("at", [0, 1 << 16, (16 << 20) - 1])
def test_a_device_with_a_mark_is_not_formatted(tmp_path: Path, at: int) -> None:
    with (tmp_path / "device").open("wb") as device:
        device.truncate(16 << 20)
        device.seek(at)
        device.write(b"x")
    assert not format_if_blank(tmp_path / "device", "ext4")


def test_nfs_arguments() -> None:
    source = core.NFSVolumeSource(server="fd00::1", path="/a b", readOnly=True)
    assert nfs_arguments(source, ["rw"]) == [
        "-t",
        "nfs",
        "-o",
        "nodev,retry=0,rw,ro",
        "--source",
        "[fd00::1]:/a b",
    ]


_PEER_IS_AWAY = "node b, which has the second copy, is not connected"


def _start_with_mirror(why_degraded: str, *, is_mounted: bool, **record) -> None:
    made = mirrored_volume(why_degraded)
    made.metadata.annotations[volumes.PROVIDED] = "1Gi"
    drbd.write_mirror(made, drbd.Mirror(**{"peer": "b", "is_formatted": True} | record))
    catalog = VolumeCatalog()
    catalog.volumes["pvc-1"] = made
    catalog.claims["default", "data"] = storage.PersistentVolumeClaim(
        metadata={"namespace": "default", "name": "data"}, spec={"volumeName": "pvc-1"}
    )
    catalog.set_drbd_size("pvc-1", 1 << 30 if is_mounted else None)
    assert bound_volume(catalog, "a", core.Pod(metadata={"namespace": "default"}), "data") is made


def test_a_pod_starts_with_a_degraded_mirror_and_during_a_conversion() -> None:
    _start_with_mirror(_PEER_IS_AWAY, is_mounted=True)
    _start_with_mirror(_PEER_IS_AWAY, is_mounted=False, is_converting=True)


@pytest.mark.parametrize(
    ("why", "record", "error", "text"),
    [
        ("", {}, NotKnownYet, "is being mounted"),
        (RESYNCING, {}, NotKnownYet, "is being mounted"),
        (_PEER_IS_AWAY, {}, NotKnownYet, "is being mounted"),
        ("connecting to node b", {"is_formatted": False}, NotKnownYet, "is being mounted"),
        (_PEER_IS_AWAY, {"is_formatted": False}, VolumeFailure, _PEER_IS_AWAY),
        ("node a: mount has failed", {}, VolumeFailure, "is not available: node a: mount has failed"),
        ("", {"state": "nonsense"}, VolumeFailure, "damaged annotation"),
    ],
)
def test_a_pod_waits_for_an_unmounted_mirror_and_is_told_of_lasting_problems(why, record, error, text):
    with pytest.raises(error, match=text):
        _start_with_mirror(why, is_mounted=False, **record)


def test_no_pod_starts_during_a_handover() -> None:
    with pytest.raises(NotKnownYet):
        _start_with_mirror("", is_mounted=True, state=drbd.HANDOVER)
