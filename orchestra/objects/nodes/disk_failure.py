"""The Node condition DiskFailure: a disk with the agent's data directory or its volumes does not work."""

from typing import Final

from orchestra.pb import core

DISK_FAILURE: Final = "DiskFailure"
# The reasons while the condition is True. Its message names the disk.
DISK_HUNG: Final = "DiskHung"
DISK_READ_ONLY: Final = "DiskReadOnly"
FILE_SYSTEM_ERRORS: Final = "FileSystemErrors"
# The Node annotation that lists the folders of volumes whose disks hang or are read-only, with commas.
FAILED_FOLDERS: Final = "orchestra.dev/failed-folders"


def disk_failure(node: core.Node) -> core.NodeCondition | None:
    """Returns the condition DiskFailure if it is True."""
    for condition in node.status.conditions:
        if condition.type == DISK_FAILURE and condition.status == "True":
            return condition
    return None


def failed_folders(node: core.Node | None) -> set[str]:
    """Returns the folders in the annotation FAILED_FOLDERS."""
    text = "" if node is None else node.metadata.annotations.get(FAILED_FOLDERS, "")
    return set(filter(None, text.split(",")))
