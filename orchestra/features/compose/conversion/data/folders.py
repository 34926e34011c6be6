"""Tells whether a stored location of `./data` belongs to the project in the present folder.

Projects are named after their folders, and many folders are called `docker` or `deploy`. Yet one project may
be deployed from several folders: on a node and on laptops, or before and after a move. So a location lists
the folders from which it was deployed, and another folder gets it only if it holds the same project.
"""

import stat
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.context import Context

# These stand in for a file's type if the path does not exist, or if this user may not examine it.
MISSING: Final = -1
UNKNOWN_TYPE: Final = 0
_FOLDERS_MAX: Final = 16


class ProjectFolder(NamedTuple):
    """A folder from which a project was deployed."""

    # The name of a node on the machine, or else its host name.
    machine: str
    # Without symbolic links. It is "" for a file that was pasted into the dashboard.
    path: str


class Use(NamedTuple):
    """How a service mounts a source."""

    service: str
    target: str
    # The image's name without its registry and tag, or "" if that was not recorded.
    program: str

    def resembles(self, stored: "Use") -> bool:
        """Whether this is the stored use, perhaps after the service was renamed or got another image."""
        is_same_service = self.service == stored.service or self.program == stored.program
        return self.target == stored.target and is_same_service


def program_of(image: str) -> str:
    """Returns `postgres` for docker.io/library/postgres:17."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def file_type(context: Context, path: str) -> int:
    """Returns a constant such as S_IFDIR, or MISSING or UNKNOWN_TYPE."""
    files = context.target.files
    try:
        return MISSING if files is None else stat.S_IFMT(files.stat(path).mode)
    except (FileNotFoundError, NotADirectoryError):
        return MISSING
    except OSError:
        return UNKNOWN_TYPE


def real_path(context: Context, path: str) -> str:
    files = context.target.files
    return path if files is None else files.real_path(path)


def present_folder(context: Context) -> ProjectFolder:
    target = context.target
    if target.files is None:
        return ProjectFolder("", "")
    machine = min(target.local_nodes, default=target.host_name)
    return ProjectFolder(machine, real_path(context, context.project.directory))


def is_listed(folder: ProjectFolder, folders: Sequence[ProjectFolder]) -> bool:
    # The machine is not compared, because a laptop's host name may depend on its network.
    return any(each.path == folder.path for each in folders)


def with_folder(folders: Sequence[ProjectFolder], folder: ProjectFolder) -> tuple[ProjectFolder, ...]:
    return tuple(folders) if is_listed(folder, folders) else (*folders, folder)[-_FOLDERS_MAX:]


def rival_of(context: Context, folders: Sequence[ProjectFolder]) -> str:
    """Returns one of the folders that still exists on this machine beside the present one, or ""."""
    target = context.target
    present = present_folder(context)
    for folder in folders:
        is_here = folder.machine == present.machine or folder.machine in target.local_nodes
        is_other = is_here and folder.path and real_path(context, folder.path) != present.path
        if is_other and file_type(context, folder.path) != MISSING:
            return folder.path
    return ""
