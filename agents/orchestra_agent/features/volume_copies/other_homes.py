"""Serves the commands of a move to another class that name a home which the volume does not use."""

import os
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.volumes.copies import COPY_FOLDER, SNAPSHOTS_FOLDER
from orchestra.objects.volumes.drbd import MIRROR_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand


def other_home(command: CopyCommand, current: Path, data_dir: Path) -> Path:
    """Returns the home that a command names, and adapts the command for the copier. It blocks.

    Raises: OrchestraError if the command must not use that home; OSError.
    """
    home = data_dir / command.home_folder / current.name
    if home == current or (home.exists() and current.exists() and home.samefile(current)):
        raise OrchestraError(f"{home} is the directory that the volume has now")
    if command.verb == CopyCommand.CLEAR_HOME:
        command.verb = CopyCommand.REMOVE
        return home
    if command.home_folder != volumes.VOLUMES_FOLDER and not home.parent.is_dir():
        raise OrchestraError(f"this node has no folder {home.parent}, which the class names")
    if command.verb == CopyCommand.CHECK_HOME:
        taken = (volumes.DATA_FOLDER, COPY_FOLDER, SNAPSHOTS_FOLDER, MIRROR_FOLDER)
        if any(os.path.lexists(home / name) for name in taken):
            raise OrchestraError(f"{home} has earlier data of the volume: move that away first")
    elif command.verb == CopyCommand.COPY:
        command.source_home = str(current)
    return home
