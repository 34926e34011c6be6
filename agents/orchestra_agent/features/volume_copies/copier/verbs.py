"""Runs one `CopyCommand` on the directory of a PersistentVolume, in the copier.

A command names the folders of a `VolumeHome` in its fields `source`, `target` and `folders`. The "data
folder" has the live data that pods mount. The verbs are:

    SEND, RECEIVE   send the folder `source` to another node, and receive a folder from one
    COPY            run a SEND and its RECEIVE on this node
    EXPORT, IMPORT  send a folder to a backup, and receive it from one
    INSTALL         rename the data folder, if any, to `target`, and make `source` the data folder. The field
                    `task` is an idempotency key: repeating a finished INSTALL changes nothing.
    RETIRE          rename the data folder to `target`
    REMOVE          remove `folders`. The optional `target` is only a folder whose existence is reported.
    CHECK           fail if the data folder is missing
    LOOK            report whether the data folder exists

BACK_UP, RECOVER and PUT_PATH belong to backups. Two more verbs are for mirrored volumes (see
`drbd_volumes.py`). INSTALL_MIRRORED is their INSTALL, and MEASURE reports how large one must be for the files
in the data folder.

A transfer is received into the folder `draft`, which then becomes the command's `target`.

Despite its name, the flag `CopyResult.kept` only means "the folder exists". LOOK reports it for the data
folder. INSTALL, RETIRE and REMOVE report it for `target`, after they have run.
"""

import contextlib
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import RESTORED_FOLDER, SINGLE_USE_PREFIX
from orchestra.objects.volumes.drbd import MIRRORED_DATA_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.volume_copies.copier import drbd_volumes
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.home import VolumeHome
from orchestra_agent.features.volume_copies.copier.live.policy import (
    DEFAULT_MAX_PAUSE_SECONDS,
    CopyPolicy,
    Pause,
)
from orchestra_agent.features.volume_copies.copier.receiver import receive_tree
from orchestra_agent.features.volume_copies.copier.sender import send_tree
from orchestra_agent.features.volume_copies.copier.transfer import transfer_locally
from orchestra_agent.features.volume_copies.copier.tree import NoSpaceForCopy
from orchestra_agent.volumes.persistent_volumes.folder_names import WORK_SUFFIX


def run_command(
    command: CopyCommand, path: Path, frames: FrameStream, pause: Pause, thresholds: Sequence[int] = ()
) -> CopyResult:
    """Runs a command on the volume whose directory is `path`. Raises: OrchestraError, OSError.

    `frames` connects to the other side of a transfer. `pause` returns a context manager that pauses the
    volume's pods. `thresholds` are the free bytes and inodes below which the node evicts pods. A received
    copy must leave that much free.
    """
    if command.verb == CopyCommand.LOOK:
        return CopyResult(kept=(path / DATA_FOLDER).is_dir())
    if not path.is_dir():
        if command.verb in (CopyCommand.REMOVE, CopyCommand.RETIRE):
            return CopyResult()
        raise OrchestraError(f"{path} is missing")
    home = VolumeHome(path, thresholds)
    with home.locked():
        match command.verb:
            case CopyCommand.SEND:
                return _send(command, home, frames, pause)
            case CopyCommand.EXPORT:
                # A backup is a recording of the sender's frames.
                return _send(command, home, frames.recording(), pause)
            case CopyCommand.IMPORT:
                # A backup is a full copy, and must be received into an empty folder.
                home.drop_draft()
                _receive(command, home, frames.replaying())
                home.note_excludes(home.folder(command.target), command.excludes)
            case CopyCommand.COPY:
                return _copy(command, home, pause)
            case CopyCommand.INSTALL:
                return CopyResult(kept=home.install(command.task, command.source, command.target))
            case CopyCommand.INSTALL_MIRRORED:
                return _install_mirrored(command, home)
            case CopyCommand.MEASURE:
                return CopyResult(size=drbd_volumes.needed_bytes(home.existing(DATA_FOLDER)))
            case CopyCommand.RETIRE:
                kept = home.retire(command.target)
                home.drop_unused_staging()
                return CopyResult(kept=kept)
            case CopyCommand.RECEIVE:
                _receive(command, home, frames)
            case CopyCommand.REMOVE:
                any_folder_existed = home.remove(command.folders)
                kept = bool(command.target) and home.folder(command.target).exists()
                return CopyResult(kept=kept, removed=any_folder_existed)
            case CopyCommand.CHECK:
                # Raises an error if the folder is missing.
                home.existing(DATA_FOLDER)
            case _:
                raise OrchestraError("this agent does not know the command: upgrade it")
    return CopyResult()


def copy_policy(command: CopyCommand, pause: Pause | None) -> CopyPolicy:
    has_limit = command.HasField("max_pause_seconds")
    is_backup = command.verb in (CopyCommand.BACK_UP, CopyCommand.EXPORT)
    return CopyPolicy(
        pause,
        command.max_pause_seconds if has_limit else DEFAULT_MAX_PAUSE_SECONDS,
        # A doubtful backup is better than none, but a doubtful replica would replace a good one.
        allows_inconsistency=is_backup,
        needs_sound_source=command.is_replication,
        # The restore of a single path works inside the volume.
        excludes=[*command.excludes, f"/{WORK_SUFFIX}"] if is_backup else list(command.excludes),
    )


def _send(command: CopyCommand, home: VolumeHome, frames: FrameStream, pause: Pause) -> CopyResult:
    source = home.existing(command.source)
    # Pods write only to the data folder. Without a target, the transfer only fills the receiver's draft, so
    # that a later one has less to send.
    needs_pause = command.source == DATA_FOLDER and command.target
    return send_tree(
        frames, source, home.hashes(source), copy_policy(command, pause if needs_pause else None)
    )


def _receive(command: CopyCommand, home: VolumeHome, frames: FrameStream) -> None:
    draft = home.open_draft()
    try:
        checksum = receive_tree(frames, draft, home.hashes(draft), home.disk_budget)
    except NoSpaceForCopy:
        home.drop_draft()
        raise
    if command.target:
        home.commit_draft(command.target)
    # The last frame has the checksum of the copy, which the sender compares with its own.
    frames.send(end=checksum)


def _copy(command: CopyCommand, home: VolumeHome, pause: Pause) -> CopyResult:
    """Copies a folder within this node."""
    if command.source_home:
        source_home = VolumeHome(Path(command.source_home))
        with source_home.locked():
            return transfer_locally(
                lambda frames: _send(command, source_home, frames, pause),
                lambda frames: _receive(command, home, frames),
            )
    if command.target == RESTORED_FOLDER and command.source.startswith(SINGLE_USE_PREFIX):
        home.move(command.source, command.target)
        return CopyResult()
    if command.target == MIRRORED_DATA_FOLDER:
        return drbd_volumes.copy_into_mirror(
            home, home.existing(command.source), home.mount_point / DATA_FOLDER
        )
    return transfer_locally(
        lambda frames: _send(command, home, frames, pause), lambda frames: _receive(command, home, frames)
    )


def _install_mirrored(command: CopyCommand, home: VolumeHome) -> CopyResult:
    saving = CopyCommand(source=DATA_FOLDER, target=command.target)
    # No pod uses the volume, so there is nothing to pause.
    save_old = partial(_copy, saving, home, contextlib.nullcontext)
    return CopyResult(kept=drbd_volumes.install(home, command.task, command.source, command.target, save_old))
