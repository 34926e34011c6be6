"""Measures the disk space that the restore of a restic snapshot needs."""

import hashlib
from typing import Final

from orchestra.features.backups.restic.packs import CHUNK_BYTES_MIN
from orchestra.features.backups.restic.snapshot_files import SnapshotFiles

_DISK_BLOCK_BYTES: Final = 4096


def restored_bytes(files: SnapshotFiles) -> int:
    """Unlike `restic stats`, this counts whole disk blocks, and no holes. Raises: OrchestraError."""
    zeros = hashlib.sha256(bytes(CHUNK_BYTES_MIN)).hexdigest()
    linked = set()
    total = 0
    for _, node in files.walk(files.root):
        inode = node.get("device_id"), node.get("inode")
        if node["type"] != "file" or inode in linked:
            continue
        if node.get("links", 1) > 1:
            linked.add(inode)
        total += -(-node.get("size", 0) // _DISK_BLOCK_BYTES) * _DISK_BLOCK_BYTES
        total -= node["content"].count(zeros) * CHUNK_BYTES_MIN
    return total
