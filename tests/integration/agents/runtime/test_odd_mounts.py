"""The agent reads the real kernel's table of mounts, whatever their names and sources are."""

import os
from contextlib import ExitStack
from pathlib import Path

from orchestra_agent.node.tree_removal import mounts_below
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux import syscalls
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
