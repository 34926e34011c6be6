"""A container's log on a full disk, and when other programs change the file."""

import os
from pathlib import Path

from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.spawner.containers.log_capture import RotatingLogFile
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess


def test_lost_bytes_are_reported_once_the_disk_has_room(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    log = RotatingLogFile(str(path), 1 << 20, 2)
    log.write(b"first\n")
    (place,) = (fd for fd in map(int, os.listdir("/proc/self/fd")) if _file_of(fd) == str(path))
    kept, full = os.dup(place), os.open("/dev/full", os.O_WRONLY)
    os.dup2(full, place)
    log.write(b"gone\n")
    log.write(b"gone too\n")
    os.dup2(kept, place)
    log.write(b"last\n")
    log.close()
    os.close(kept)
    os.close(full)
    first, told, last = path.read_text().splitlines()
    assert (first, last) == ("first", "last")
    assert told.endswith("stderr F [14 bytes of this log are lost: the node's disk was full]")


def test_a_truncated_renamed_or_removed_log_continues_under_its_name(tmp_path: Path) -> None:
    path = tmp_path / "main" / "1.log"
    log = RotatingLogFile(str(path), 100, 3)
    log.write(b"x" * 89 + b"\n")
    os.truncate(path, 0)
    # Fills the file up to its limit, without a rotation.
    log.write(b"y" * 89 + b"\n")
    assert path.read_bytes() == b"y" * 89 + b"\n"
    assert list(path.parent.iterdir()) == [path]
    path.rename(tmp_path / "by logrotate")
    log.write(b"renamed\n")
    assert path.read_bytes() == b"renamed\n"
    path.unlink()
    log.write(b"removed\n")
    assert path.read_bytes() == b"removed\n"
    remove_tree(path.parent)
    log.write(b"all removed\n")
    assert path.read_bytes() == b"all removed\n"
    log.close()


def _file_of(fd: int) -> str:
    try:
        return os.readlink(f"/proc/self/fd/{fd}")
    except FileNotFoundError:
        return ""


def test_a_commands_long_output_is_read_in_several_steps(tmp_path: Path) -> None:
    path = tmp_path / "output"
    path.write_bytes(b"y" * (1 << 20))
    process = SpawnedProcess.empty()
    with path.open("rb") as file:
        process.output_fd = file.fileno()
        steps = sum(1 for _ in iter(process.read_output, False))
    assert steps > 1
    assert process.output == b"y" * (10 << 10)
