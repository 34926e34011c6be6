"""Reads the files of a restic snapshot without restic, whatever their names and their depth are."""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic.nodes import Node, decode_tree
from orchestra.features.backups.restic.packs import Packs

# Stands for the ID of the newest snapshot.
LATEST: Final = "latest"


class SnapshotFiles:
    """Paths are relative, like `data/albums/a.jpg`. The methods block, and raise OrchestraError."""

    def __init__(self, packs: Packs, snapshot: str) -> None:
        self.packs = packs
        names = packs.names_in("snapshots") if snapshot == LATEST else [snapshot]
        try:
            snapshots = [packs.read_json("snapshots", name) for name in names]
            newest = max(snapshots, key=lambda each: datetime.fromisoformat(each["time"]))
            self.root = Node(type="dir", subtree=newest["tree"])
        except (ValueError, KeyError, TypeError) as error:
            raise OrchestraError("the restic repository has no readable snapshot") from error

    def entries(self, folder: Node) -> dict[bytes, Node]:
        """Returns a directory's nodes by name. Any other file has none."""
        if folder["type"] != "dir":
            return {}
        try:
            nodes = decode_tree(self.packs.read_tree(folder["subtree"]))
        except (ValueError, KeyError, TypeError) as error:
            raise OrchestraError("a directory in the restic snapshot is damaged") from error
        # The node that wrote the snapshot is not trusted.
        for name in nodes:
            if name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
                raise OrchestraError(f"the restic snapshot has the invalid name {name[:100]!r}")
        return nodes

    def find(self, path: bytes) -> Node | None:
        """Follows no symbolic link."""
        node: Node | None = self.root
        for name in filter(None, path.split(b"/")):
            node = self.entries(node).get(name) if node else None
        return node

    def walk(self, top: Node) -> Iterator[tuple[bytes, Node]]:
        """Yields all nodes below `top` with their paths from there, each directory before its content."""
        stack = [*reversed(self.entries(top).items())]
        while stack:
            path, node = stack.pop()
            yield path, node
            stack += ((path + b"/" + name, each) for name, each in reversed(self.entries(node).items()))

    def content(self, file: Node) -> Iterator[bytes]:
        """Yields a regular file's chunks, each of them verified."""
        return self.packs.read_chunks(file.get("content") or ())
