"""Measures the disk space that the restore of a restic snapshot needs."""

import hashlib
import json
from typing import Final

from orchestra.base.restic.packs import CHUNK_BYTES_MIN, Packs
from orchestra_agent.volumes.copier.amending.nodes import decode_tree

_DISK_BLOCK_BYTES: Final = 4096


def restored_bytes(packs: Packs, snapshot: str) -> int:
    """Unlike `restic stats`, this counts whole disk blocks, and no holes. Raises: OrchestraError."""
    zeros = hashlib.sha256(bytes(CHUNK_BYTES_MIN)).hexdigest()
    trees = [json.loads(packs.decode(packs.read_file("snapshots", snapshot)))["tree"]]
    linked = set()
    total = 0
    while trees:
        for node in decode_tree(packs.read_tree(trees.pop())).values():
            if node["type"] == "dir":
                trees.append(node["subtree"])
            inode = node.get("device_id"), node.get("inode")
            if node["type"] != "file" or inode in linked:
                continue
            if node.get("links", 1) > 1:
                linked.add(inode)
            total += -(-node.get("size", 0) // _DISK_BLOCK_BYTES) * _DISK_BLOCK_BYTES
            total -= node["content"].count(zeros) * CHUNK_BYTES_MIN
    return total
