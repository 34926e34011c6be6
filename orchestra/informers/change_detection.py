"""Detects which parts of an object (metadata, spec, status) an update has changed, from its protobuf bytes.

Most updates change only the status, which most of an informer's handlers and indexes ignore. Calling
`changed_parts` once for each update is cheaper than if each handler compared decoded messages.
"""

from typing import Final

from orchestra.base.varint import read_varint
from orchestra.objects.ownership.packing import without_pack

# Bits of a mask of parts. A change of only the managed fields does not count as a change of METADATA.
NO_PART = 0
METADATA = 1
SPEC = 2
STATUS = 4
ALL_PARTS = METADATA | SPEC | STATUS

# The protobuf tags of the length-delimited fields 1, 2 and 3.
_METADATA_TAG: Final = 0x0A
_SPEC_TAG: Final = 0x12
_STATUS_TAG_BYTE: Final = b"\x1a"


def _split(stored: bytes) -> tuple[bytes, bytes, bytes] | None:
    """Returns the bytes of an object's metadata (without the managed fields), spec and status.

    Returns None unless the message consists of exactly these fields, in this order. The status is optional.
    Raises IndexError if the bytes end too early.
    """
    if stored[0] != _METADATA_TAG:
        return None
    metadata_size, metadata_start = read_varint(stored, 1)
    metadata_end = metadata_start + metadata_size
    if stored[metadata_end] != _SPEC_TAG:
        return None
    spec_size, spec_start = read_varint(stored, metadata_end + 1)
    spec_end = spec_start + spec_size
    # Protobuf allows fields in any order, and even repeated, so check that only one status field follows.
    if spec_end < len(stored):
        status_size, status_start = read_varint(stored, spec_end + 1)
        if status_start + status_size != len(stored) or stored[spec_end : spec_end + 1] != _STATUS_TAG_BYTE:
            return None
    metadata = without_pack(stored[metadata_start:metadata_end])
    return metadata, stored[spec_start:spec_end], stored[spec_end:]


def changed_parts(old: bytes, new: bytes) -> int:
    """Returns the mask of the parts that may differ between two serialized states of an object.

    The message's fields 2 and 3 must be the spec and status. The result is ALL_PARTS for an unusual layout.
    """
    try:
        before = _split(old)
        after = _split(new)
    except IndexError:
        return ALL_PARTS
    if before is None or after is None:
        return ALL_PARTS
    old_metadata, old_spec, old_status = before
    new_metadata, new_spec, new_status = after
    parts = NO_PART
    if old_metadata != new_metadata:
        parts |= METADATA
    if old_spec != new_spec:
        parts |= SPEC
    if old_status != new_status:
        parts |= STATUS
    return parts
