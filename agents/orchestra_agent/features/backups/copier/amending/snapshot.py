"""Applies changed files to a restic snapshot. Only changed chunks, and the trees above them, are written."""

import base64
import functools
import hashlib
import json
import os
import stat
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import cast

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic.nodes import (
    Node,
    decode_tree,
    encode_mode,
    encode_text,
    encode_time,
    encode_tree,
)
from orchestra.features.backups.restic.packs import CHUNK_BYTES_MIN, Packs
from orchestra_agent.features.backups.copier.amending.staging import Staging
from orchestra_agent.features.volume_copies.copier import tree
from orchestra_agent.features.volume_copies.copier.live.changes import ChangeTracker
from orchestra_agent.features.volume_copies.copier.live.fingerprints import fingerprint
from orchestra_agent.features.volume_copies.copier.live.rounds import Phase
from orchestra_agent.features.volume_copies.copier.tree import TreeItem


@dataclass(frozen=True, slots=True)
class _Chunk:
    """A part of a file. It is either a blob in the repository, or staged."""

    size: int
    blob: str = ""
    staged_at: int | None = None
    # Empty until we have read the chunk ourselves.
    fingerprint: bytes = b""


@dataclass(frozen=True, slots=True)
class _File:
    node: Node | None
    chunks: list[_Chunk] = field(default_factory=list)
    # The path that has the node and the chunks of this hard link.
    same_as: bytes = b""


class AmendedSnapshot:
    """A `rounds.Copy` that begins as the snapshot in the file `original`.

    `top` is the snapshot's directory that the paths are relative to, or empty for its root. `open_packs` is
    called with the first change, since it loads the repository's index.
    """

    def __init__(
        self,
        original: bytes,
        top: bytes,
        open_packs: Callable[[], Packs],
        staging: Staging,
        tracker: ChangeTracker,
    ) -> None:
        self._original = original
        self._top = top
        self._packs = functools.cache(open_packs)
        self._staging = staging
        self._files: dict[bytes, _File] = {}
        self._tracker = tracker
        self._read_tree = functools.lru_cache(32)(lambda blob: decode_tree(self._packs().read_tree(blob)))
        self._original_tree = functools.lru_cache(1)(self._find_original_tree)
        self._hole = functools.cache(self._add_hole)

    @property
    def is_changed(self) -> bool:
        return bool(self._files)

    def is_copied(self, path: bytes, inode: int | None, size: int) -> bool:
        folder, _, name = path.rpartition(b"/")
        node = self._original_tree(folder).get(name)
        return node is not None and node.get("size", 0) == size and inode in (None, node.get("inode"))

    def retain(self, exists: Callable[[bytes], bool]) -> None:
        # `write` removes the paths. But loading the index must not be left to the pause.
        self._packs()

    def update(self, item: tree.TreeItem, phase: Phase) -> None:
        entry = item.entry
        file = _File(None, same_as=entry.same_as)
        if not entry.same_as:
            with self._tracker.reading(entry.path):
                file = _File(node_of(item), self._read_chunks(item, phase) if entry.size else [])
        self._files[entry.path] = file

    def _read_chunks(self, item: tree.TreeItem, phase: Phase) -> list[_Chunk]:
        """Reads a file along its earlier chunks, which suits writes in place and appends."""
        path = item.entry.path
        size = item.entry.size
        if path in self._files:
            earlier = iter(self._files[path].chunks)
        else:
            earlier = iter(self._original_chunks(path) if size >= CHUNK_BYTES_MIN else [])
        chunks = []
        offset = 0
        with tree.opened_for_reading(item) as fd:
            while offset < size:
                old = next(earlier, None)
                if old is None or old.size > size - offset:
                    old = _Chunk(min(CHUNK_BYTES_MIN, size - offset))
                if tree.next_data(fd, offset, size) >= offset + old.size:
                    chunks.append(self._hole(old.size))
                else:
                    self._tracker.check_root()
                    # A file that shrinks meanwhile is read again in the next round.
                    data = os.pread(fd, old.size, offset).ljust(old.size, b"\0")
                    chunks.append(self._updated_chunk(old, data, phase))
                offset += old.size
        return chunks

    def _add_hole(self, size: int) -> _Chunk:
        return _Chunk(size, self._packs().add("data", bytes(size)), fingerprint=fingerprint(bytes(size)))

    def _updated_chunk(self, old: _Chunk, data: bytes, phase: Phase) -> _Chunk:
        current = fingerprint(data)
        if current == old.fingerprint:
            return old
        if old.blob and not old.fingerprint and hashlib.sha256(data).hexdigest() == old.blob:
            return _Chunk(old.size, old.blob, fingerprint=current)
        offset = self._staging.write(data, old.staged_at, phase)
        return _Chunk(old.size, self._packs().add("data", data) if offset is None else "", offset, current)

    def _original_chunks(self, path: bytes) -> list[_Chunk]:
        folder, name = os.path.split(path)
        node = self._original_tree(folder).get(name, Node())
        sizes = self._packs().chunk_sizes
        return [_Chunk(sizes.get(blob, CHUNK_BYTES_MIN), blob) for blob in node.get("content") or ()]

    def _original_root(self) -> dict[bytes, Node]:
        return self._read_tree(json.loads(self._packs().decode(self._original))["tree"])

    def _find_original_tree(self, folder: bytes) -> dict[bytes, Node]:
        nodes = self._original_root()
        for name in filter(None, [self._top, *folder.split(b"/")]):
            subtree = nodes.get(name, Node()).get("subtree")
            nodes = self._read_tree(subtree) if subtree else {}
        return nodes

    def write(self) -> None:
        """Uploads the staged chunks, the changed trees, and last the snapshot. Raises: OrchestraError."""
        packs = self._packs()
        nodes = {path: self._uploaded(path) for path in self._files if self._tracker.has(path)}
        top_node = nodes.pop(b"", None)
        root = self._write_trees(nodes)
        if self._top:
            top_node = top_node or self._original_root()[self._top]
            root = packs.add("tree", encode_tree({self._top: top_node | {"subtree": root}}))
        packs.flush()
        packs.write_json("snapshots", json.loads(packs.decode(self._original)) | {"tree": root})

    def _uploaded(self, path: bytes) -> Node | None:
        """Uploads a file's staged chunks, and returns its node."""
        file = self._files.get(self._files[path].same_as or path, _File(None))
        if file.node is None or file.node["type"] != "file":
            return file.node
        return file.node | {"content": [self._blob_of(chunk) for chunk in file.chunks]}

    def _blob_of(self, chunk: _Chunk) -> str:
        if chunk.staged_at is None:
            return chunk.blob
        data = self._staging.read(chunk.staged_at, chunk.size)
        if fingerprint(data) != chunk.fingerprint:
            raise OrchestraError("the node's disk has damaged the changes that were staged on it")
        return self._packs().add("data", data)

    def _write_trees(self, changed: dict[bytes, Node | None]) -> str:
        """Writes the changed directories and their ancestors, and returns the ID of the topmost."""
        changed_in: dict[bytes, dict[bytes, Node | None]] = defaultdict(dict)
        folders = {b""}
        for path, node in changed.items():
            parent, name = os.path.split(path)
            changed_in[parent][name] = node
            folder = path if node and node["type"] == "dir" else parent
            while folder not in folders:
                folders.add(folder)
                folder = os.path.dirname(folder)
        written: dict[bytes, str] = {}
        # A directory sorts before its descendants.
        for folder in sorted(folders, reverse=True):
            nodes = {}
            for name, node in (self._original_tree(folder) | changed_in[folder]).items():
                path = os.path.join(folder, name)
                if node and self._tracker.has(path):
                    is_rewritten = node["type"] == "dir" and path in written
                    nodes[name] = node | {"subtree": written[path]} if is_rewritten else node
            written[folder] = self._packs().add("tree", encode_tree(nodes))
        return written[b""]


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
