"""Tells by its stored bytes which parts of an object a change has touched.

Most changes touch only a status, and most readers of a cache do not care for it. Comparing decoded messages
would cost each of them more than this costs once.
"""

from typing import Final

from orchestra.base.varint import read_varint
from orchestra.objects.ownership.packing import without_pack

# These are bits. The metadata's managed fields do not count, and STATUS stands for all that follows the spec.
NO_PART = 0
METADATA = 1
SPEC = 2
STATUS = 4
ALL_PARTS = 7

_METADATA_TAG: Final = 0x0A
_SPEC_TAG: Final = 0x12


def _split(stored: bytes) -> tuple[bytes, bytes, bytes] | None:
    if stored[0] != _METADATA_TAG:
        return None
    size, start = read_varint(stored, 1)
    spec_at = start + size
    if stored[spec_at] != _SPEC_TAG:
        return None
    spec_size, spec_start = read_varint(stored, spec_at + 1)
    rest_at = spec_start + spec_size
    # Another program may have stored the fields in another order, or one of them twice.
    if rest_at < len(stored) and sum(read_varint(stored, rest_at + 1)) != len(stored):
        return None
    if stored[rest_at : rest_at + 1] not in (b"", b"\x1a"):
        return None
    return without_pack(stored[start:spec_at]), stored[spec_start:rest_at], stored[rest_at:]


def changed_parts(old: bytes, new: bytes) -> int:
    """The parts that may differ between two states of an object whose fields 2 and 3 are spec and status."""
    try:
        before, after = _split(old), _split(new)
    except IndexError:
        return ALL_PARTS
    if before is None or after is None:
        return ALL_PARTS
    return (
        (before[0] != after[0]) * METADATA | (before[1] != after[1]) * SPEC | (before[2] != after[2]) * STATUS
    )
