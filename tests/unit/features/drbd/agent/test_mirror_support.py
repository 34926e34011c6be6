"""The agent tells from a machine's files what it lacks for mirrored volumes."""

import asyncio
import os
from pathlib import Path

import pytest

from orchestra_agent.features.drbd.support import DrbdSupport, missing_requirements

PROGRAMS = "drbdsetup drbdmeta mkfs.ext4 resize2fs losetup mount umount nft modprobe"
LOOP = "kernel/drivers/block/loop.ko.zst:\n"
DRBD = "kernel/drivers/block/drbd/drbd.ko.xz: kernel/lib/lru_cache.ko.xz\n"
INDEX = "lib/modules/6.1/modules.dep"
NOT_MAINLINE = "the kernel module drbd is not version 8.4, which comes with Linux"


def change(root: Path, files: dict[str, str | None]) -> None:
    for name, text in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            path.unlink()
        else:
            path.write_text(text)
            path.chmod(0o755)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    change(tmp_path, {f"bin/{name}": "" for name in PROGRAMS.split()})
    change(tmp_path, {"proc/sys/net/core/netdev_max_backlog": "1000", INDEX: LOOP + DRBD})
    return tmp_path


def missing(root: Path) -> str:
    return missing_requirements(root, "6.1", [str(root / "bin")])


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, ""),
        ({"bin/drbdmeta": None}, "drbd-utils is not installed"),
        (
            {"bin/nft": None, "bin/modprobe": None, INDEX: LOOP},
            "nftables, kmod and the kernel module drbd are not installed",
        ),
        (
            {INDEX: None, "bin/modprobe": None, "sys/module/loop/x": "", "sys/module/drbd/version": "8.4.11"},
            "",
        ),
        ({INDEX: LOOP + "updates/dkms/drbd.ko:\n"}, NOT_MAINLINE),
        ({"sys/module/drbd/version": "9.2.4\n"}, NOT_MAINLINE),
        ({"etc/drbd.d/global_common.conf": ""}, ""),
        ({"etc/drbd.d/r0.res": ""}, "/etc/drbd.d has other DRBD resources"),
        (
            {"proc/sys/net/core/netdev_max_backlog": None},
            "the agent does not run in the machine's own network namespace",
        ),
    ],
)
def test_missing_requirements(root: Path, files: dict[str, str | None], expected: str) -> None:
    change(root, files)
    assert missing(root) == expected


def test_the_losetup_of_busybox_does_not_count(root: Path) -> None:
    change(root, {"bin/losetup": None, "bin/busybox": ""})
    (root / "bin/losetup").symlink_to("busybox")
    assert missing(root) == "util-linux is not installed"


async def test_an_installation_is_noticed_without_a_restart(root: Path) -> None:
    change(root, {INDEX: LOOP})
    os.utime(root / INDEX, (0, 0))
    changed = asyncio.Event()
    support = DrbdSupport(changed.set, lambda: missing(root))
    running = asyncio.create_task(support.run())
    await asyncio.sleep(60)
    assert (support.condition(0).status, changed.is_set()) == ("False", False)
    change(root, {INDEX: LOOP + DRBD})
    await asyncio.wait_for(changed.wait(), 60)
    running.cancel()
    assert support.condition(0).status == "True"
