"""The limits on what a layer may unpack to, which protect the node from hostile archives.

The limits that grow with the compressed size stop a small hostile archive long before the absolute ones.
"""

from typing import Final

from orchestra.base.errors import OrchestraError

# overlayfs stacks no more, so neither does containerd. Docker builds at most 127.
LAYERS_MAX: Final = 500
# The mount options of an overlay, which name all layers, must fit into one page. Lower layers are flattened.
MOUNTED_LAYERS_MAX: Final = 200
LAYER_BYTES_MAX: Final = 128 << 30
_BYTES_FREE: Final = 1 << 30
# Programs compress to a third, and zeros to a thousandth.
_EXPANSION_MAX: Final = 100
_ENTRIES_MAX: Final = 800_000
_ENTRIES_FREE: Final = 50_000
# An empty file compresses to about 10 bytes.
_COMPRESSED_BYTES_PER_ENTRY: Final = 64
DEPTH_MAX: Final = 200
PATH_BYTES_MAX: Final = 3500
# The most bytes that the long names, extended attributes and sparse map of one entry may take.
HEADER_BYTES_MAX: Final = 2 << 20
# The unpacker keeps each directory of a layer in memory, and may use this much for it.
DIRECTORY_MEMORY_MAX: Final = 64 << 20


class Refused(OrchestraError):
    """An archive is damaged or hostile, or exceeds a limit."""


def check_bytes(unpacked: int, compressed: int) -> None:
    """Raises Refused if so few compressed bytes have unpacked to too many bytes."""
    if unpacked > (limit := min(LAYER_BYTES_MAX, _BYTES_FREE + _EXPANSION_MAX * compressed)):
        raise Refused(
            f"it unpacks to more than {limit >> 20} MiB, the limit for {compressed} compressed bytes"
        )


def check_length(length: int) -> None:
    """Raises Refused if a layer's files are too long in all, with their holes, which a copy may fill."""
    if length > LAYER_BYTES_MAX:
        raise Refused(f"its sparse files are longer than {LAYER_BYTES_MAX >> 30} GiB")


def check_entries(count: int, compressed: int) -> None:
    """Raises Refused if so few compressed bytes have held too many entries."""
    if count > (limit := min(_ENTRIES_MAX, _ENTRIES_FREE + compressed // _COMPRESSED_BYTES_PER_ENTRY)):
        raise Refused(f"it has more than {limit} entries, the limit for {compressed} compressed bytes")
