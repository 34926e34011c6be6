"""Wraps an encoded object in the gRPC message `api.Object`, without decoding and encoding it again.

`api.Object`, the envelope, is a protobuf oneof with a field for each kind. Its wire format is that field's
tag, the length and the object's bytes.

Source: https://protobuf.dev/programming-guides/encoding
"""

from typing import Final

from orchestra.base.varint import varint
from orchestra.objects.kinds import KINDS, Kind

# Protobuf's wire type for embedded messages.
_LENGTH_DELIMITED: Final = 2
# The tag of each built-in kind's field in api.Object, in one or two bytes.
_TAGS: Final = {kind: varint(kind.number << 3 | _LENGTH_DELIMITED) for kind in KINDS}
# Field 1000 holds the custom resources of all CRDs.
_CUSTOM_TAG: Final = varint(1000 << 3 | _LENGTH_DELIMITED)


def tag_of(kind: Kind) -> bytes:
    """Returns the tag of the field of api.Object that holds a kind. All custom kinds share one field."""
    return _TAGS.get(kind, _CUSTOM_TAG)


def envelope(kind: Kind, encoded: bytes) -> bytes:
    """Returns the wire format of an api.Object that holds an encoded object."""
    return tag_of(kind) + varint(len(encoded)) + encoded
