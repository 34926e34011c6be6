"""Finds the data that a bind mount has had on a node, in the records of the project's namespace."""

import posixpath

from orchestra.features.compose.conversion.context import Context
from orchestra.objects import kinds
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord, read_records
from orchestra.objects.volumes.folder_uses import compose_name, compose_prefix


def recorded_data(context: Context, source: str, target: str) -> FolderRecord | None:
    """Returns the folder in which one of the project's services has left data through such a mount."""
    prefix = compose_prefix(context.project_label)
    suffix = f" {compose_name(source, posixpath.normpath(target))}"
    for record in read_records(context.existing(kinds.CONFIG_MAP, RECORDS)):
        is_used = any(each.startswith(prefix) and each.endswith(suffix) for each in record.uses)
        if is_used and record.file_count and not record.former_node:
            return record
    return None
