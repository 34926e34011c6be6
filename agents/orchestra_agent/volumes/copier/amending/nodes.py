"""Encodes restic's trees. A tree is a directory, with a node for each file."""

import base64
import json
import re
import stat
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Final, TypedDict

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.volumes.copier.tree import TreeItem

# restic's name and the bits in Go's fs.FileMode for each type of file. restic leaves out sockets.
_TYPES: Final = {
    stat.S_IFREG: ("file", 0),
    stat.S_IFDIR: ("dir", 1 << 31),
    stat.S_IFLNK: ("symlink", 1 << 27),
    stat.S_IFBLK: ("dev", 1 << 26),
    stat.S_IFCHR: ("chardev", 1 << 26 | 1 << 21),
    stat.S_IFIFO: ("fifo", 1 << 25),
}
_GO_MODE_BITS: Final = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}
_ESCAPE: Final = re.compile(rb"\\(x..|u.{4}|U.{8}|.)")
# The Unix times of the years 1 to 9999, which are all that restic can parse.
_SECONDS_MIN: Final = -62_135_596_800
_SECONDS_MAX: Final = 253_402_300_799


class Node(TypedDict, total=False):
    """The fields that we use. Others are passed through."""

    name: str
    type: str
    mode: int
    mtime: str
    atime: str
    uid: int
    gid: int
    inode: int
    device_id: int
    size: int
    links: int
    linktarget: str
    linktarget_raw: str
    extended_attributes: list[dict[str, str]]
    device: int
    content: list[str]
    subtree: str


def decode_tree(blob: bytes) -> dict[bytes, Node]:
    """Returns the nodes by file name."""
    return {_unquote(node["name"]): node for node in json.loads(blob)["nodes"] or ()}


def encode_tree(nodes: Mapping[bytes, Node]) -> bytes:
    named = [{**nodes[name], "name": _quote(name)} for name in sorted(nodes)]
    return json.dumps({"nodes": named}, separators=(",", ":")).encode() + b"\n"


def node_of(item: TreeItem) -> Node | None:
    """Returns a file's node without its name and content, or None for a socket.

    It has no ctime, so that the next backup reads the file, even if it changes without getting new times.
    """
    status = item.status
    if stat.S_ISSOCK(status.st_mode):
        return None
    node_type, mode = _TYPES[stat.S_IFMT(status.st_mode)]
    mode |= status.st_mode & 0o777 | sum(bit for unix, bit in _GO_MODE_BITS.items() if status.st_mode & unix)
    mtime = _format_time(status.st_mtime_ns)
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
        linktarget=item.entry.target.decode(errors="replace"),
        extended_attributes=[
            {"name": each.name.decode(errors="replace"), "value": base64.b64encode(each.value).decode()}
            for each in item.entry.attributes
        ],
    )
    if node["linktarget"].encode() != item.entry.target:
        node["linktarget_raw"] = base64.b64encode(item.entry.target).decode()
    return node


def _format_time(time_ns: int) -> str:
    seconds, nanos = divmod(time_ns, NS_PER_SECOND)
    seconds = min(max(seconds, _SECONDS_MIN), _SECONDS_MAX)
    moment = datetime.fromisoformat("1970-01-01") + timedelta(seconds=seconds)
    return f"{moment.isoformat()}.{nanos:09}Z"


def _quote(name: bytes) -> str:
    """Writes a name as the inside of a Go string literal."""
    return name.decode("latin-1").encode("unicode_escape").decode().replace('"', '\\"')


def _unquote(text: str) -> bytes:
    return _ESCAPE.sub(_unescape, text.encode())


def _unescape(match: re.Match[bytes]) -> bytes:
    # Go's escapes are also Python's. `\u` and `\U` stand for a character, and the others for a byte.
    return match[0].decode("unicode_escape").encode("utf-8" if match[1][:1] in b"uU" else "latin-1")
