"""Encodes and decodes restic's trees. A tree is a directory, with a node for each file."""

import base64
import json
import re
import stat
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Final, TypedDict

from orchestra.base.units import NS_PER_SECOND

# restic's name and the bits in Go's fs.FileMode for each type of file. restic leaves out sockets.
_TYPES: Final = {
    stat.S_IFREG: ("file", 0),
    stat.S_IFDIR: ("dir", 1 << 31),
    stat.S_IFLNK: ("symlink", 1 << 27),
    stat.S_IFBLK: ("dev", 1 << 26),
    stat.S_IFCHR: ("chardev", 1 << 26 | 1 << 21),
    stat.S_IFIFO: ("fifo", 1 << 25),
}
_UNIX_TYPES: Final = {name: unix for unix, (name, _) in _TYPES.items()} | {"socket": stat.S_IFSOCK}
_GO_MODE_BITS: Final = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}
_ESCAPE: Final = re.compile(rb"\\(x..|u.{4}|U.{8}|.)")
# The Unix times of the years 1 to 9999, which are all that restic can parse.
_SECONDS_MIN: Final = -62_135_596_800
_SECONDS_MAX: Final = 253_402_300_799
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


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


def encode_mode(unix_mode: int) -> tuple[str, int]:
    """Returns a node's `type` and `mode`."""
    node_type, mode = _TYPES[stat.S_IFMT(unix_mode)]
    special = sum(bit for unix, bit in _GO_MODE_BITS.items() if unix_mode & unix)
    return node_type, mode | special | unix_mode & 0o777


def mode_of(node: Node) -> int:
    """Returns `st_mode`, with the type of the file."""
    mode = node.get("mode", 0)
    special = sum(unix for unix, bit in _GO_MODE_BITS.items() if mode & bit)
    return _UNIX_TYPES.get(node["type"], 0) | special | mode & 0o777


def encode_time(time_ns: int) -> str:
    seconds, nanos = divmod(time_ns, NS_PER_SECOND)
    moment = _EPOCH + timedelta(seconds=min(max(seconds, _SECONDS_MIN), _SECONDS_MAX))
    return f"{moment.replace(tzinfo=None).isoformat()}.{nanos:09}Z"


def mtime_of(node: Node) -> int:
    """Returns `st_mtime_ns`."""
    whole, fraction, zone = re.split(r"(?<=T........)\.?(\d*)", node["mtime"])
    if whole.startswith("0000"):
        return _SECONDS_MIN * NS_PER_SECOND
    seconds = (datetime.fromisoformat(whole + zone) - _EPOCH) // timedelta(seconds=1)
    return seconds * NS_PER_SECOND + int(fraction.ljust(9, "0"))


def encode_text(field: str, text: bytes) -> dict[str, str]:
    """JSON has only valid UTF-8, so any other text gets a second field.

    restic knows that field for link targets. It ignores the one for the names of extended attributes.
    """
    decoded = text.decode(errors="replace")
    if decoded.encode() == text:
        return {field: decoded}
    return {field: decoded, f"{field}_raw": base64.b64encode(text).decode()}


def link_target_of(node: Node) -> bytes:
    return base64.b64decode(node.get("linktarget_raw", "")) or node.get("linktarget", "").encode()


def attributes_of(node: Node) -> dict[bytes, bytes]:
    """Returns the extended attributes by name."""
    attributes = {}
    for each in node.get("extended_attributes") or ():
        name = base64.b64decode(each.get("name_raw", "")) or each["name"].encode()
        attributes[name] = base64.b64decode(each["value"] or "")
    return attributes


def _quote(name: bytes) -> str:
    """Writes a name as the inside of a Go string literal."""
    return name.decode("latin-1").encode("unicode_escape").decode().replace('"', '\\"')


def _unquote(text: str) -> bytes:
    return _ESCAPE.sub(_unescape, text.encode())


def _unescape(match: re.Match[bytes]) -> bytes:
    # Go's escapes are also Python's. `\u` and `\U` stand for a character, and the others for a byte.
    return match[0].decode("unicode_escape").encode("utf-8" if match[1][:1] in b"uU" else "latin-1")
