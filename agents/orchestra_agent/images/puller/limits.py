"""The limits on unpacking an image layer, which protect the node from hostile archives such as tar bombs.

A layer's unpacked size and its number of tar entries each have an absolute limit. Each also has a limit that
grows with the compressed size, which stops a small hostile archive early.
"""

from typing import Final

from orchestra.base.errors import OrchestraError

# The most layers of an image. It is the kernel's limit for overlayfs, so containerd cannot run an image with
# more either. Docker builds images of at most 127 layers.
LAYERS_MAX: Final = 500
# The most directories that Orchestra puts into one overlay mount. The mount options name them all, and must
# fit into one memory page. If an image has more layers, its lowest layers are combined into one directory.
MOUNTED_LAYERS_MAX: Final = 200
# The absolute limit of a layer's unpacked size.
LAYER_BYTES_MAX: Final = 128 << 30
# A layer may unpack to this many bytes, plus `_EXPANSION_MAX` times its compressed size.
_BASE_BYTES_ALLOWANCE: Final = 1 << 30
# For comparison: programs compress to about a third, and zeros to a thousandth.
_EXPANSION_MAX: Final = 100
# The absolute limit of a layer's tar entries.
_ENTRIES_MAX: Final = 800_000
# A layer may have this many entries, plus one for each `_COMPRESSED_BYTES_PER_ENTRY` of its compressed size.
_BASE_ENTRIES_ALLOWANCE: Final = 50_000
# For comparison: the entry of an empty file compresses to about 10 bytes.
_COMPRESSED_BYTES_PER_ENTRY: Final = 64
# The limits for one path in an archive: its directory levels, and its length.
DEPTH_MAX: Final = 200
PATH_BYTES_MAX: Final = 3500
# The most bytes that the long names, extended attributes and sparse map of one entry may take.
HEADER_BYTES_MAX: Final = 2 << 20
# The unpacker keeps a table of a layer's directories in memory. This is the limit of its size, in bytes.
DIRECTORY_MEMORY_MAX: Final = 64 << 20


class LayerRejected(OrchestraError):
    """An archive is damaged or hostile, or exceeds a limit."""


def check_bytes(unpacked: int, compressed: int) -> None:
    """Raises LayerRejected if the unpacked size is too large for the compressed size. Both are in bytes."""
    limit = min(LAYER_BYTES_MAX, _BASE_BYTES_ALLOWANCE + _EXPANSION_MAX * compressed)
    if unpacked > limit:
        raise LayerRejected(
            f"it unpacks to more than {limit >> 20} MiB, the limit for {compressed} compressed bytes"
        )


def check_length(length: int) -> None:
    """Raises LayerRejected if the total length of a layer's files, including sparse holes, is too large.

    Holes take no disk space when they are unpacked, but a program that copies the file may write them out.
    """
    if length > LAYER_BYTES_MAX:
        raise LayerRejected(f"its sparse files are longer than {LAYER_BYTES_MAX >> 30} GiB")


def check_entries(count: int, compressed: int) -> None:
    """Raises LayerRejected if the number of entries is too large for the compressed size in bytes."""
    limit = min(_ENTRIES_MAX, _BASE_ENTRIES_ALLOWANCE + compressed // _COMPRESSED_BYTES_PER_ENTRY)
    if count > limit:
        raise LayerRejected(f"it has more than {limit} entries, the limit for {compressed} compressed bytes")
