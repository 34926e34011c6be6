"""Finds a file system's disks and state in trees that are laid out like /sys and /proc."""

from pathlib import Path

import pytest

from orchestra_agent.node.disk_health import readings
from orchestra_agent.node.disk_health.readings import Disk


def write(path: Path, text: str = "") -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{text}\n")


def test_an_encrypted_raid_leads_to_the_whole_disks_of_its_partitions(tmp_path: Path) -> None:
    block = tmp_path / "sys/class/block"
    write(block / "dm-0/slaves/md0")
    for disk, partition in (("nvme0n1", "nvme0n1p2"), ("sda", "sda2")):
        write(block / "md0/slaves" / partition)
        write(tmp_path / "sys/devices" / disk / partition / "partition", "2")
        (block / partition).symlink_to(f"../../devices/{disk}/{partition}")
    found = readings.disks_of("dm-0", str(tmp_path))
    assert found == (Disk("nvme0n1"), Disk("sda"), Disk("dm-0", ("nvme0n1", "sda")))


@pytest.mark.parametrize(
    ("file", "text", "is_stopped"),
    [
        ("proc/fs/ext4/sda/options", "rw\nerrors=remount-ro", False),
        ("proc/fs/ext4/sda/options", "rw\nemergency_ro", True),
        ("proc/fs/ext4/sda/options", "rw\nshutdown", True),
        ("sys/fs/f2fs/sda/stat/cp_status", "c4", False),
        ("sys/fs/f2fs/sda/stat/cp_status", "cc", True),
    ],
)
def test_a_file_system_may_stop_writing_without_a_remount(
    tmp_path: Path, file: str, text: str, is_stopped: bool
) -> None:
    write(tmp_path / file, text)
    assert readings.on_block_device(1, "sda", str(tmp_path)).is_stopped == is_stopped


def test_errors_of_btrfs_count_only_with_a_single_device(tmp_path: Path) -> None:
    folder = tmp_path / "sys/fs/btrfs/uuid"
    write(tmp_path / "sys/fs/btrfs/features/raid56")
    write(folder / "devices/sda")
    write(folder / "devinfo/1/error_stats", "write_errs 2\nread_errs 1")
    assert readings.on_btrfs(1, "sda", str(tmp_path)).errors == 3
    write(folder / "devices/sdb")
    write(folder / "devinfo/2/error_stats", "write_errs 0\nread_errs 0")
    found = readings.on_btrfs(1, "sda", str(tmp_path))
    assert (found.errors, found.disks) == (0, (Disk("sda"), Disk("sdb")))


@pytest.mark.parametrize("state", ["DEGRADED", "SUSPENDED"])
def test_a_degraded_zfs_pool_still_works(tmp_path: Path, state: str) -> None:
    write(tmp_path / "proc/spl/kstat/zfs/tank/state", state)
    assert readings.on_zfs(1, "tank/data", str(tmp_path)).is_suspended == (state == "SUSPENDED")


def test_merged_requests_and_waiting_are_no_progress() -> None:
    assert readings.parse_counters("0 9 0 9 0 9 0 7 3 9 9 0 9 0 9 0 9") == (0, 3, 0, 7)
    assert readings.parse_counters("1 0 1 0 1 0 1 0 0 0 0 1 0 1 0 1 0") == (7, 0, 1, 0)


def test_only_newer_kernels_count_flushes() -> None:
    assert not readings.counts_flushes("6.6.51+rpt-rpi-v8")
    assert readings.counts_flushes("6.17.0-5-generic")
