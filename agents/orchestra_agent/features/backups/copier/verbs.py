"""Runs the `CopyCommand`s of backups in the copier: all on a host folder or a pod's mount, and these verbs:

BACK_UP   add the data folder to a restic repository (see `restic.py`)
RECOVER   restore the folder `target` from such a repository
PUT_PATH  restore one path into the data folder (see `single_path.py`)
"""

from collections.abc import Sequence
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.objects.volumes.copies import RECOVERY_FOLDER, STAGING_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.backups.copier.resuming import LastRestore
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.home import VolumeHome
from orchestra_agent.features.volume_copies.copier.live.policy import Pause
from orchestra_agent.features.volume_copies.copier.verbs import copy_policy


def run_command(
    command: CopyCommand, path: Path, frames: FrameStream, pause: Pause, thresholds: Sequence[int] = ()
) -> CopyResult | None:
    """As `run_command` of the other verbs, but returns None for those."""
    if command.HasField("host_folder") or command.HasField("mount"):
        from orchestra_agent.features.backups.copier import host_folder

        return host_folder.run_command(command, path, frames, copy_policy(command, pause), thresholds)
    if command.verb not in (CopyCommand.BACK_UP, CopyCommand.RECOVER, CopyCommand.PUT_PATH):
        return None
    if not path.is_dir():
        raise OrchestraError(f"{path} is missing")
    home = VolumeHome(path, thresholds)
    if command.verb != CopyCommand.PUT_PATH:
        return _run_restic(command, home, path, frames, pause)
    from orchestra_agent.features.backups.copier.single_path import put_path

    with home.locked():
        return put_path(home.existing(DATA_FOLDER), command.path, frames, thresholds)


def _run_restic(
    command: CopyCommand, home: VolumeHome, path: Path, frames: FrameStream, pause: Pause
) -> CopyResult:
    from orchestra_agent.features.backups.copier import restic

    if command.verb == CopyCommand.BACK_UP:
        source = home.existing(command.source)
        return restic.back_up(
            source, path / STAGING_FOLDER, frames, home.disk_budget, copy_policy(command, pause)
        )
    result = CopyResult()
    last = LastRestore(path / DATA_FOLDER, path / STAGING_FOLDER)
    works = {Path(): path / RECOVERY_FOLDER}
    with (
        restic.recovered_on_disks(works, (), frames, home.disk_budget.thresholds, result, last) as restored,
        home.locked(),
    ):
        files = restored[Path()]
        if not files.is_dir():
            raise OrchestraError("the restic snapshot has a file instead of a folder")
        home.drop_draft()
        files.rename(home.draft)
        home.commit_draft(command.target)
        home.note_excludes(home.folder(command.target), command.excludes)
    return result
