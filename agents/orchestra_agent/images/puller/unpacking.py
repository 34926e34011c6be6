"""Turns the bytes of a blob into a layer's folder, in one pass."""

import json
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.oci.digests import Digester
from orchestra_agent.images.layout import FACTS, FILES
from orchestra_agent.images.puller.compression import decompressed
from orchestra_agent.images.puller.limits import Refused, check_bytes, check_entries, check_length
from orchestra_agent.images.puller.plans import Layer
from orchestra_agent.images.puller.tar import TarReader
from orchestra_agent.images.puller.tree import Tree


class _Meter:
    """Counts and digests the bytes that pass."""

    def __init__(self, digest: str) -> None:
        self.digester = Digester(digest)
        self.count = 0

    def over(self, pieces: Iterator[bytes], check: Callable[[], None] = lambda: None) -> Iterator[bytes]:
        for piece in pieces:
            self.count += len(piece)
            check()
            self.digester.update(piece)
            yield piece


def unpack(chunks: Iterator[bytes], layer: Layer, folder: Path, thresholds: Sequence[int] = ()) -> None:
    """Unpacks a blob into `folder`, and checks its digest and its diff id.

    The folder may be used only if this returns. `thresholds` are those of a Room.
    Raises: Refused, OSError, ImageFailure.
    """
    blob = _Meter(layer.blob.digest)
    archive = _Meter(layer.diff_id)
    entries = size_bytes = length = 0
    room = DiskBudget(folder, thresholds)

    def count() -> None:
        nonlocal entries
        entries += 1
        check_entries(entries, blob.count)
        room.check()

    def check() -> None:
        check_bytes(archive.count, blob.count)
        room.check()

    pieces = archive.over(decompressed(blob.over(chunks)), check)
    reader = TarReader(pieces, count)
    tree = Tree(folder / FILES, count)
    for entry in reader:
        size_bytes += entry.disk_bytes
        length += entry.size
        check_bytes(size_bytes, layer.blob.size)
        check_length(length)
        tree.add(entry, reader.contents(entry))
    # The digests also cover what follows the last entry.
    for _ in pieces:
        pass
    if blob.digester.digest() != layer.blob.digest:
        raise Refused("it does not match its digest")
    if archive.digester.digest() != layer.diff_id:
        raise Refused("it does not match the diff id in the image's config")
    with (folder / FACTS).open("w") as file:
        # An agent of 0.4.0 that finds the layer after a downgrade needs `is_opaque`.
        json.dump({"size_bytes": size_bytes, "is_opaque": False, **tree.finish()}, file)
