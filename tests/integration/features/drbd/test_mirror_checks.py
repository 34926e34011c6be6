"""A mirrored volume's file system is checked before it is mounted. An ext4 image stands in for DRBD's device."""

import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra_agent.features.drbd import file_system
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.mounter import Mounter
from orchestra_agent.features.drbd.resource import Resource
from tests.needs import needs, needs_root

pytestmark = [needs_root, needs("mke2fs")]


class ImageResource(Resource):
    """For a kernel without DRBD."""

    @property
    def path(self) -> str:
        return str(self._files.image)

    async def disable_flushes(self) -> bool:
        return False


@pytest.fixture
async def files(tmp_path: Path) -> AsyncIterator[CopyFiles]:
    made = CopyFiles(tmp_path / "home", {})
    made.image.parent.mkdir(parents=True)
    (tmp_path / "content/folder").mkdir(parents=True)
    (tmp_path / "content/file").write_text("kept")
    run("mkfs.ext4", *file_system.MKFS_OPTIONS, "-d", tmp_path / "content", made.image, "32M")
    yield made
    await file_system.unmount(made.mount_point)


def run(*command: str | Path, code: int = 0) -> None:
    assert subprocess.run(command, check=False).returncode == code


def damage(files: CopyFiles, request: str) -> None:
    """Runs a request of debugfs, and records an error as the kernel would."""
    for each in (request, "set_super_value state 3"):
        run("debugfs", "-w", "-R", each, files.image)


async def try_to_mount(mounter: Mounter) -> bool:
    mounter.start_mount(may_format=False)
    await mounter.wait()
    return mounter.is_mounted


async def test_a_harmless_error_is_repaired_before_the_mount(files: CopyFiles) -> None:
    damage(files, "set_inode_field file links_count 5")
    mounter = Mounter(files, ImageResource(files), lambda: None)
    assert await try_to_mount(mounter)
    assert mounter.problem == ""
    assert (files.mount_point / "file").stat().st_nlink == 1


async def test_a_serious_error_is_checked_once_and_waits_for_the_advised_command(files: CopyFiles) -> None:
    damage(files, "zap_block -f folder 0")
    problems: list[str] = []
    mounter = Mounter(files, ImageResource(files), lambda: problems.append(mounter.problem))
    assert not await try_to_mount(mounter)
    assert not await try_to_mount(mounter)
    assert sum("being checked" in each for each in problems) == 1
    # The exit code 1 means that errors were corrected.
    run(*mounter.problem.split("`")[1].split(), code=1)
    assert await try_to_mount(mounter)
    assert (files.mount_point / "file").read_text() == "kept"
