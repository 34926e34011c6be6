"""Keeps what an interrupted restore has fetched for a day, so that a repeated one continues with it.

A restore's work folder may be anywhere on the node. Each has a *record*: a symbolic link to it in the agent's
data directory, whose time is that of the last use.
"""

import asyncio
import contextlib
import fcntl
import hashlib
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.system.disk_space import DiskBudget
from orchestra.objects.volumes.copies import RECOVERY_FOLDER
from orchestra_agent.node.data_dir import RESTORES_FOLDER
from orchestra_agent.node.tree_removal import remove_tree

log = get_logger("agent.volumes")

KEEP_SECONDS: Final = 24 * 3600


@contextlib.asynccontextmanager
async def recorded(data_dir: Path, work: Path) -> AsyncIterator[None]:
    """Records the work folder of the restore that the block runs. Raises: OSError."""
    record = data_dir / RESTORES_FOLDER / hashlib.sha256(os.fsencode(work)).hexdigest()[:32]
    await asyncio.to_thread(_write, record, work)
    try:
        yield
    finally:
        await asyncio.to_thread(_write, record, work)


def _write(record: Path, work: Path) -> None:
    record.parent.mkdir(mode=0o700, exist_ok=True)
    with contextlib.suppress(FileExistsError):
        record.symlink_to(work.parent.resolve() / work.name)
    os.utime(record, follow_symlinks=False)


def has_unfinished(data_dir: Path) -> bool:
    """Whether any restore on this node has a work folder. It blocks."""
    return any(map(os.path.isdir, (data_dir / RESTORES_FOLDER).glob("*")))


def remove_abandoned(data_dir: Path, now: float) -> None:
    """Removes the work folders that have expired, or whose disk has no room left."""
    for record in (data_dir / RESTORES_FOLDER).iterdir():
        try:
            _review(record, is_expired=now > record.lstat().st_mtime + KEEP_SECONDS)
        except BlockingIOError:
            # Its restore is running.
            os.utime(record, follow_symlinks=False)
        except OSError as error:
            log.warning("cannot remove an unfinished restore", record=record, why=error)


def _review(record: Path, *, is_expired: bool) -> None:
    work = record.readlink()
    # A pod may have replaced a folder on the way with a link.
    if work.is_dir() and work.resolve() == work and (is_expired or not DiskBudget(work).remaining()[0]):
        lock = os.open(work, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            remove_tree(work)
        finally:
            os.close(lock)
        if work.name == RECOVERY_FOLDER:
            # The node may have nothing else of the volume.
            with contextlib.suppress(OSError):
                work.parent.rmdir()
    if is_expired:
        record.unlink()
