"""Decompresses, verifies and unpacks one image layer, in a single pass over its bytes.

It runs in a thread while the layer is being downloaded. The result is a folder with the layer's files and a
JSON file of metadata.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from orchestra.base.system.disk_space import DiskBudget
from orchestra.images.oci.digests import Digester
from orchestra_agent.images.layout import FILES_FOLDER, METADATA_FILE
from orchestra_agent.images.puller.compression import decompressed
from orchestra_agent.images.puller.limits import LayerRejected, check_bytes, check_entries, check_length
from orchestra_agent.images.puller.plans import ImageLayer
from orchestra_agent.images.puller.tar import TarReader
from orchestra_agent.images.puller.tree import LayerTree


class _StreamDigester:
    """Computes the size and the digest of a stream of bytes. `digest` only selects the hash algorithm."""

    def __init__(self, digest: str) -> None:
        self.digester = Digester(digest)
        self.byte_count = 0

    def pass_through(
        self, pieces: Iterator[bytes], check: Callable[[], None] = lambda: None
    ) -> Iterator[bytes]:
        """Yields the pieces unchanged, and calls `check` after counting each."""
        for piece in pieces:
            self.byte_count += len(piece)
            check()
            self.digester.update(piece)
            yield piece


def unpack(chunks: Iterator[bytes], layer: ImageLayer, folder: Path, thresholds: Sequence[int] = ()) -> None:
    """Unpacks a blob into `folder`, and verifies its digest and its diff id.

    The folder may be used only if this returns. `thresholds` is the pair (free bytes, free inodes) below
    which the node evicts pods, or empty for the default pair.

    Raises: LayerRejected, OSError.
    """
    blob = _StreamDigester(layer.blob.digest)
    archive = _StreamDigester(layer.diff_id)
    entries = 0
    disk_bytes = 0
    length_with_holes = 0
    disk_budget = DiskBudget(folder, thresholds)

    def count_work() -> None:
        """Counts one unit of work toward the limit on tar entries, and checks the free disk space."""
        nonlocal entries
        entries += 1
        check_entries(entries, blob.byte_count)
        disk_budget.check()

    def check_expansion() -> None:
        """Checks the expansion so far, against decompression bombs, and the free disk space."""
        check_bytes(unpacked=archive.byte_count, compressed=blob.byte_count)
        disk_budget.check()

    pieces = archive.pass_through(decompressed(blob.pass_through(chunks)), check_expansion)
    reader = TarReader(pieces, count_work)
    tree = LayerTree(folder / FILES_FOLDER, count_work)
    for entry in reader:
        disk_bytes += entry.disk_bytes
        length_with_holes += entry.size
        check_bytes(unpacked=disk_bytes, compressed=layer.blob.size)
        # The length including the holes of sparse files is limited too: copying a file may fill its holes.
        check_length(length_with_holes)
        tree.add(entry, reader.contents(entry))
    # The digests also cover what follows the last entry.
    for _ in pieces:
        pass
    if blob.digester.digest() != layer.blob.digest:
        raise LayerRejected("it does not match its digest")
    if archive.digester.digest() != layer.diff_id:
        raise LayerRejected("it does not match the diff id in the image's config")
    with (folder / METADATA_FILE).open("w") as file:
        metadata = {"size_bytes": disk_bytes, "has_stand_ins": tree.has_stand_ins}
        json.dump({**metadata, **tree.finish()}, file)
