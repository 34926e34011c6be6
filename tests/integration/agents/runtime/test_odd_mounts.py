"""Nodes with unusual mounts: odd names, no source, or a file system of its own at /etc."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from orchestra_agent.node.tree_removal import mounts_below
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.agents.runtime.nodes import node_without
from tests.needs import needs_root

pytestmark = needs_root

NAMES = ["données", "a b - c", "tab\tline\nreturn\r", "back\\040slash\\n", "\u2028", os.fsdecode(b"\xff\xfe")]


def test_mounts_without_a_source_are_found_under_any_name(tmp_path: Path) -> None:
    groups = list(cgroupfs.mounts("/proc/self"))
    with ExitStack() as mounted:
        for name in NAMES:
            (tmp_path / name).mkdir()
            syscalls.mount("", str(tmp_path / name), "tmpfs", 0)
            mounted.callback(syscalls.unmount, str(tmp_path / name))
        assert sorted(mounts_below(tmp_path)) == sorted(str(tmp_path / name) for name in NAMES)
        assert mounts_below(tmp_path / "données") == [str(tmp_path / "données")]
        assert list(cgroupfs.mounts("/proc/self")) == groups


@pytest.fixture
def etc() -> Iterator[Path]:
    """A mount that stands for /etc. Containers do not see those below /tmp."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        syscalls.mount("", folder, "tmpfs", 0)
        yield Path(folder)
        syscalls.unmount(folder)


@pytest.mark.parametrize("is_link", [False, True], ids=["file", "link of systemd-resolved"])
async def test_a_mount_does_not_cover_the_files_of_a_pod(is_link: bool, etc: Path, tmp_path: Path) -> None:
    (etc / "other").write_text("other\n")
    if is_link:
        (etc / "resolv.conf").symlink_to("/run/systemd/resolve/stub-resolv.conf")
    else:
        (etc / "resolv.conf").write_text("node\n")
    async with node_without(set(), tmp_path) as machine:
        await machine.pod("p", files={f"{etc}/resolv.conf": "resolver\n", f"{etc}/hostname": "name\n"})
        await machine.start("p", ["sh", "-c", f"cd {etc}; cat resolv.conf hostname other; echo end"])
        assert (await machine.until_said("p", "end")).split() == ["resolver", "name", "other", "end"]
    assert sorted(os.listdir(etc)) == ["other", "resolv.conf"]
