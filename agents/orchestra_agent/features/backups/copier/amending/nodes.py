"""Describes a file as a node of restic's trees."""

import base64
import stat
from typing import cast

from orchestra.features.backups.restic.nodes import Node, encode_mode, encode_text, encode_time
from orchestra_agent.features.volume_copies.copier.tree import TreeItem


def node_of(item: TreeItem) -> Node | None:
    """Returns a file's node without its name and content, or None for a socket.

    It has no ctime, so that the next backup reads the file, even if it changes without getting new times.
    """
    status = item.status
    if stat.S_ISSOCK(status.st_mode):
        return None
    node_type, mode = encode_mode(status.st_mode)
    mtime = encode_time(status.st_mtime_ns)
    node = Node(
        type=node_type,
        mode=mode,
        mtime=mtime,
        atime=mtime,
        uid=status.st_uid,
        gid=status.st_gid,
        inode=status.st_ino,
        device_id=status.st_dev,
        size=item.entry.size,
        links=status.st_nlink,
        device=status.st_rdev,
        extended_attributes=[
            encode_text("name", each.name) | {"value": base64.b64encode(each.value).decode()}
            for each in item.entry.attributes
        ],
    )
    return node | cast(Node, encode_text("linktarget", item.entry.target))
