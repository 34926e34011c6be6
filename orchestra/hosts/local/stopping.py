"""Stops a cluster that another `orchestra up` process runs, cleans up after a killed one, and deletes data.

All functions block.
"""

import asyncio
import contextlib
import os
import re
import signal
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import try_lock
from orchestra.hosts.local.cluster import STOP_SECONDS
from orchestra.hosts.local.records import (
    FLAGS_FILE,
    LOCK_FILE,
    LOG_FILE,
    MEMBER_NAME,
    ClusterRecord,
    default_data_dir,
    find_record,
    is_member_folder,
    remove_record,
)
from orchestra.hosts.local.temporary import TEMPORARY_PREFIX, remove_temporary
from orchestra.hosts.services.state import process_identity, send_signals, stop_process

# `up` stops its agents and then its masters, and gives each group STOP_SECONDS. Then it removes files.
_UP_STOP_SECONDS: Final = 2 * STOP_SECONDS + 60
# The files that `up` creates beside the members' folders and logs.
_OWN_FILES: Final = (LOCK_FILE, LOG_FILE, FLAGS_FILE, "masters.json", "balancer.log")


class DataDirInUse(OrchestraError):
    """An `up` process holds the lock of a data directory."""


def stop_cluster(record: ClusterRecord) -> None:
    """Stops an `up` process as Ctrl-C does, or kills it if it hangs. Raises: OrchestraError."""
    stop_process(record.process, _UP_STOP_SECONDS)
    clean_up(record.data_dir)


def clean_up(data_dir: Path) -> None:
    """Ends the processes and pods that a killed `up` has left, and removes their networks and its record.

    A temporary data directory is removed too, unless volumes have data. Raises: OrchestraError.
    """
    record = find_record(data_dir)
    if record is None:
        return
    # After a reboot has emptied /tmp, another user may have created a directory of the same name.
    if data_dir.is_dir() and (not record.is_temporary or data_dir.lstat().st_uid == os.geteuid()):
        with _locked(data_dir):
            _stop_members(record.data_dir, record.agents)
            if record.is_temporary:
                remove_temporary(data_dir, keeps_volumes=True)
    remove_record(data_dir, record.process)


def _stop_members(data_dir: Path, agents: Iterable[str]) -> None:
    """Stops the masters and agents that still run in a data directory, and the pods of the named agents."""
    from orchestra_agent.daemon.cleanup import stop_leftovers

    # Agents come first, because they report to the masters while they stop their pods.
    for role in ("agent", "master"):
        members = list(_find_members(data_dir, role))
        for member in members:
            send_signals(member, signal.SIGTERM)
        for member in members:
            stop_process(member, STOP_SECONDS)
    for agent in agents:
        asyncio.run(stop_leftovers(data_dir / agent))


@contextlib.contextmanager
def _locked(data_dir: Path) -> Iterator[None]:
    """Keeps `up` from using a data directory during the block. Raises: DataDirInUse, OSError."""
    descriptor = os.open(data_dir / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if not try_lock(descriptor):
            raise DataDirInUse(
                f"{data_dir}: in use by an `orchestra up` that is just starting, or that belongs to another "
                "user or container"
            )
        yield
    finally:
        os.close(descriptor)


def _find_members(data_dir: Path, role: str) -> Iterator[str]:
    """Yields the identities of the "master" or "agent" processes that `up` started in a data directory."""
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        try:
            identity = process_identity(int(pid))
            words = os.fsdecode(Path("/proc", pid, "cmdline").read_bytes()).split("\0")
        except OSError:
            continue  # The process has exited.
        if identity and is_member_command(words, data_dir, role):
            yield identity


def is_member_command(words: list[str], data_dir: Path, role: str) -> bool:
    """Whether `LocalCluster` runs this command line for a master or an agent in a data directory."""
    if "--with-parent" not in words or "--data-dir" not in words[:-1] or "orchestra.cli.main" not in words:
        return False
    verb = words[words.index("orchestra.cli.main") + 1 :][:1]
    return verb == [role] and Path(words[words.index("--data-dir") + 1]).parent == data_dir


def delete_data(data_dir: Path) -> list[str]:
    """Deletes the objects, volumes, images and logs of a cluster that has stopped.

    The user may keep other files in a directory given to --data-dir. They stay, and their names are returned.

    Raises: OrchestraError, OSError.
    """
    if mounted := mounts_below(data_dir, Path("/proc/self/mountinfo").read_bytes()):
        raise OrchestraError(f"nothing is deleted, because a file system is mounted at {mounted[0]}")
    with _locked(data_dir):
        # The first master's folder goes last, so that the directory counts as a cluster's until the end.
        folders = sorted(filter(is_member_folder, data_dir.iterdir()), reverse=True)
        for folder in folders:
            if folder.is_symlink():
                raise OrchestraError(f"nothing is deleted, because {folder} is a symbolic link")
        # A killed cluster may have no record. Once the folders are gone, nothing could find its pods.
        _stop_members(data_dir, [folder.name for folder in folders if folder.name.startswith("n")])
        for folder in folders:
            remove_temporary(folder, keeps_volumes=False)
            if folder.exists():
                raise OrchestraError(f"cannot delete all of {folder}: delete it as root")
            folder.with_suffix(".log").unlink()
        for name in _OWN_FILES:
            (data_dir / name).unlink(missing_ok=True)
    if data_dir != default_data_dir() and not data_dir.name.startswith(TEMPORARY_PREFIX):
        # The user has chosen this directory, and may have created it.
        return sorted(os.listdir(data_dir))
    # A member that has failed at its start leaves a log, and no folder.
    for path in data_dir.glob("*.log"):
        if re.fullmatch(MEMBER_NAME, path.stem):
            path.unlink()
    others = sorted(os.listdir(data_dir))
    if not others and not data_dir.is_mount():
        data_dir.rmdir()
    return others


def mounts_below(folder: Path, mountinfo: bytes) -> list[Path]:
    """Returns the mount points inside a folder. `mountinfo` has the format of /proc/self/mountinfo."""
    found = []
    for line in mountinfo.splitlines():
        # The kernel writes a space, a tab, a line break and a backslash in octal.
        name = re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), line.split(b" ")[4])
        mount_point = Path(os.fsdecode(name))
        if folder in mount_point.parents:
            found.append(mount_point)
    return found
