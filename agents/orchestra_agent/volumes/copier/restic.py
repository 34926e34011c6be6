"""Backs up a PersistentVolume with restic, and restores it: the node's part of BACK_UP and RECOVER.

`verbs.py` calls this module in the copier, the node agent's child process. The node has no access to the
backups' destination. restic's requests go over the command's stream to the process that has the volume's
repository (see restic_v1.proto).

restic needs files that do not change while it reads them, and may take hours. So it reads the *staging copy*,
a point-in-time copy on the same disk, for which the pods are paused only briefly. The folder STAGING_FOLDER
in the volume's directory (its *home*) has:

    data            the staging copy. Later backups update it in place, so restic reads only changed files.
    hashes          the cached block hashes of that copy
    cache           restic's cache
    restored/data   the files that RECOVER is writing

That folder has a lock of its own, so that other commands can use the home while restic runs.
"""

import contextlib
import ctypes
import fcntl
import os
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.restic.locating import require_restic
from orchestra.base.restic.running import Restic
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import STAGING_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.restic_v1_pb2 import ResticTask, RestRequest, RestResponse
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.copier.frames import FrameStream
from orchestra_agent.volumes.copier.home import VolumeHome
from orchestra_agent.volumes.copier.receiver import receive_tree
from orchestra_agent.volumes.copier.tree import NoSpaceForCopy, opened

# The staging copy is kept for the next backup only if this share of the disk is still free.
_FREE_SHARE_MIN: Final = 0.2

# Copies the volume's data as of one point in time. Its argument is the receiving side of that copy.
CopyData = Callable[[Callable[[FrameStream], None]], CopyResult]


def back_up(home: VolumeHome, path: Path, stream: FrameStream, copy_data: CopyData) -> CopyResult:
    """Adds a snapshot to the repository of the volume at `path`. Raises: OrchestraError, OSError."""
    staging = path / STAGING_FOLDER
    copy = staging / DATA_FOLDER
    task = ResticTask.FromString(stream.receive_bytes())

    def receive(frames: FrameStream) -> None:
        copy.mkdir(mode=0o700, exist_ok=True)
        frames.send(end=receive_tree(frames, copy, staging / "hashes", home.disk_budget))

    with _restic_in(staging, home, stream) as restic:
        try:
            with home.locked():
                result = copy_data(receive)
            # restic takes a time only in the machine's time zone.
            taken = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(task.time))
            labels = f"--host={task.host}", f"--tag={task.tag}", f"--time={taken}"
            restic.run(["backup", DATA_FOLDER, "--quiet", *labels], task.password)
            _check_not_removed(staging, restic)
        except NoSpaceForCopy as error:
            remove_tree(staging)
            raise OrchestraError(f"a backup first copies the volume on its node, and {error}") from error
        finally:
            disk = shutil.disk_usage(path.parent)
            # A mirrored volume may have failed over to its other node while restic ran.
            has_data = os.path.exists(path / DATA_FOLDER)
            if not has_data or disk.free < disk.total * _FREE_SHARE_MIN:
                remove_tree(staging)
    return result


def recover(home: VolumeHome, path: Path, stream: FrameStream, target: str) -> None:
    """Restores a restic snapshot as the folder `target` of a volume. Raises: OrchestraError, OSError."""
    staging = path / STAGING_FOLDER
    restored = staging / "restored"
    task = ResticTask.FromString(stream.receive_bytes())
    with _restic_in(staging, home, stream) as restic:
        try:
            # The restore needs the room, and the staging copy would soon be outdated.
            remove_tree(staging / DATA_FOLDER)
            remove_tree(restored)
            # Older versions of restic lack this flag, and write the holes of sparse files as zeros.
            has_sparse = b"--sparse" in restic.run(["restore", "--help"], task.password)
            sparse = ["--sparse"] if has_sparse else []
            restic.run(["restore", "--quiet", *sparse, f"--target={restored}", task.snapshot], task.password)
            files = restored / DATA_FOLDER
            if files.is_symlink() or not files.is_dir():
                raise OrchestraError(f'the restic snapshot has no folder "{DATA_FOLDER}"')
            # restic does not sync the files that it writes.
            if ctypes.CDLL(None, use_errno=True).syncfs(restic.lock):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
            with home.locked():
                _check_not_removed(staging, restic)
                home.drop_draft()
                files.rename(home.draft)
                home.commit_draft(target)
        finally:
            remove_tree(staging)


def _check_not_removed(staging: Path, restic: Restic) -> None:
    """Fails if another command has removed the staging folder. restic may not have noticed that."""
    assert restic.lock is not None
    if not staging.exists() or not os.path.samestat(staging.stat(), os.fstat(restic.lock)):
        raise OrchestraError("the volume's files were removed from the node while restic ran: try again")


@contextlib.contextmanager
def _restic_in(staging: Path, home: VolumeHome, stream: FrameStream) -> Iterator[Restic]:
    """Creates and locks the staging folder, and yields a restic that works there, and talks over `stream`."""
    program = require_restic("it")

    def forward(request: RestRequest) -> RestResponse:
        stream.send_bytes(request.SerializeToString())
        response = RestResponse.FromString(stream.receive_bytes())
        if request.method == "GET":
            # restic writes what it downloads to the disk: as restored files, or into its cache.
            home.disk_budget.check(len(response.body))
        return response

    staging.mkdir(mode=0o700, exist_ok=True)
    with opened(staging, os.O_RDONLY | os.O_DIRECTORY) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OrchestraError("another copy uses the volume, for a backup or a restore") from None
        yield Restic(program, forward, cache=staging / "cache", work_folder=staging, lock=lock)
