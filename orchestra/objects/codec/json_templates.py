"""JSON templates, which turn similar protobuf encodings into JSON text without visiting each field.

`text.py` uses them to speed up large lists. The pods of a workload differ only in their strings and times,
and these mostly have the same lengths. A template is made from one sample message. For another message of the
same length, it slices out those variable values, checks that all other bytes equal the sample's, and inserts
the values into the holes of a prepared JSON text.

That text comes from the normal encoder, which is run on the "marked sample": a copy of the sample that has a
unique marker in place of each variable value. So a template needs no knowledge of how fields are written.

A `Schema` describes a message type. `schema.direct` has the type's own `Field`s (not those of nested
messages), by protobuf field number. `field.shape` is the type of the field's JSON value, such as STRING or
TIME. `field.schema` is the schema of a nested message, or None. For a list or a map, `shape` and `schema`
describe each item.
"""

from collections.abc import Callable, Iterable
from functools import cache
from itertools import pairwise
from operator import getitem, itemgetter
from struct import Struct
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from orchestra.base.memo import Memo
from orchestra.base.varint import read_varint, varint
from orchestra.objects.codec.encode import compact, value_to_json
from orchestra.objects.codec.schema import Field, Schema, Shape
from orchestra.pb import meta

# The bytes that need no escaping in a JSON string.
_UNESCAPED_BYTES: Final = bytes(each for each in range(0x20, 0x7F) if each not in b'"\\')
# The markers for times count from this time in the year 9000, which real objects do not have.
_MARKED_SECONDS: Final = 221_845_392_000
# The size limit of each cache that `_json_cache_of` returns: 256 KiB.
_CACHE_BYTES_MAX: Final = 256 << 10
# Protobuf's wire types, which are the lowest three bits of a tag.
_VARINT: Final = 0
_LENGTH_DELIMITED: Final = 2


class _DoesNotFit(ValueError):
    """No template can be made from a sample, or a message does not fit a template."""


class _Hole(NamedTuple):
    """One variable value in the sample."""

    # The value's byte range in the encoded sample.
    start: int
    end: int
    # The type of the value: STRING, TIME or RAW (embedded JSON).
    shape: Shape
    # The text that stands for the value in the JSON of the marked sample.
    marker: bytes


class JsonTemplate:
    """Writes the JSON of messages that have the same layout as a sample. Create it with `make_template`."""

    __slots__ = (
        "_fixed_parts",
        "_in_text_order",
        "_json_caches",
        "_slice_fixed",
        "_slice_others",
        "_slice_strings",
        "_text",
        "size",
    )

    def __init__(self, sample: bytes, holes: list[_Hole], text: bytes) -> None:
        """`text` is the JSON of the sample with markers. Raises: _DoesNotFit."""
        strings = [hole for hole in holes if hole.shape is Shape.STRING]
        others = [hole for hole in holes if hole.shape is not Shape.STRING]
        edges = [0, *(edge for hole in holes for edge in (hole.start, hole.end)), len(sample)]
        # These slice a message into the bytes between the holes, its strings, and its other variable values.
        self._slice_fixed = _slicer(zip(edges[::2], edges[1::2], strict=True), len(sample))
        self._slice_strings = _slicer(((hole.start, hole.end) for hole in strings), len(sample))
        self._slice_others = _slicer(((hole.start, hole.end) for hole in others), len(sample))
        self._fixed_parts = self._slice_fixed(sample)
        # For each of the other values, the cache that maps its bytes to its JSON.
        self._json_caches = [_json_cache_of(hole.shape) for hole in others]
        markers = [hole.marker for hole in strings + others]
        # itemgetter returns a tuple only for two or more indexes.
        if len(markers) < 2 or any(text.count(marker) != 1 for marker in markers):
            raise _DoesNotFit
        # Reorders the strings and the other values into the order in which the JSON has them.
        self._in_text_order = itemgetter(*sorted(range(len(markers)), key=lambda at: text.index(markers[at])))
        # The JSON as a format string, with %b for each hole.
        self._text = text.replace(b"%", b"%%")
        for marker in markers:
            self._text = self._text.replace(marker, b"%b")
        # An estimate of the template's memory in bytes. It assumes an overhead of 130 bytes per hole.
        self.size = len(sample) + len(text) + 130 * len(holes)

    def fill(self, data: bytes) -> str | None:
        """Returns the JSON of a message that is as long as the sample, or None if it does not fit."""
        if self._slice_fixed(data) != self._fixed_parts:
            return None
        strings = self._slice_strings(data)
        if b"".join(strings).translate(None, _UNESCAPED_BYTES):
            # A string has a byte that may need escaping.
            return None
        try:
            values = (*strings, *map(getitem, self._json_caches, self._slice_others(data)))
        except (ValueError, DecodeError):
            return None
        text: bytes = self._text % self._in_text_order(values)
        return text.decode()


def make_template(schema: Schema, sample: bytes, write: Callable[[bytes], str]) -> JsonTemplate | None:
    """Returns a template that produces the same text as `write`, or None if the sample is unsuitable.

    `write` is the normal encoder from protobuf bytes to JSON text. The sample must be valid input for it.
    """
    holes: list[_Hole] = []
    try:
        marked = _with_markers(schema.direct.get, sample, 0, len(sample), holes)
        template = JsonTemplate(sample, holes, write(marked).encode())
    except (ValueError, IndexError):
        return None
    # Check that the template reproduces the sample. Map keys stay in the text as they are, so a key that
    # contains a marker's characters could have been mistaken for a hole.
    return template if template.fill(sample) == write(sample) else None


def _with_markers(
    field_of: Callable[[int], Field | None], data: bytes, at: int, end: int, holes: list[_Hole], *,
    is_entry: bool = False,
) -> bytes:  # fmt: skip
    """Returns the encoded message in data[at:end] with markers for its variable values.

    Adds each replaced value to `holes`. `field_of` finds a field by its number. `is_entry` is True if the
    message is an entry of a map, whose value is field 2.
    """
    parts = []
    while at < end:
        field_start = at
        tag, start = read_varint(data, at)
        # `value` is the number itself in a varint field, and otherwise the length of the content.
        value, at = read_varint(data, start)
        if tag & 7 == _VARINT:
            parts.append(data[field_start:at])
            continue
        if tag & 7 != _LENGTH_DELIMITED or at + value > end:
            raise _DoesNotFit
        start = at
        at += value
        field = field_of(tag >> 3)
        content = data[start:at]
        if field is None or not content:
            pass
        elif field.is_map and not is_entry:
            # The map's own `field` also describes the entry's value. The key (field 1) is left as it is.
            content = _with_markers({2: field}.get, data, start, at, holes, is_entry=True)
        elif field.schema is not None:
            content = _with_markers(field.schema.direct.get, data, start, at, holes)
        elif (marker := _marker(field.shape, content, len(holes))) is not None:
            content = marker
            text = marker if field.shape is Shape.STRING else _value_json(field.shape, marker)
            holes.append(_Hole(start, at, field.shape, text))
        parts.append(varint(tag) + varint(len(content)) + content)
    return b"".join(parts)


def _marker(shape: Shape, value: bytes, number: int) -> bytes | None:
    """Returns the encoded marker for hole `number`, or None if the value must be equal in every message."""
    # These two characters are in Unicode's private use area.
    marker_text = f"\ue000{number}\ue001".encode()
    match shape:
        case Shape.STRING if not value.translate(None, _UNESCAPED_BYTES):
            return marker_text
        case Shape.TIME:
            return meta.Time(seconds=_MARKED_SECONDS + number).SerializeToString()
        case Shape.RAW:
            # Every RAW value is encoded like a FieldsV1: as a message whose only field holds JSON text.
            return meta.FieldsV1(Raw=b'"%b"' % marker_text).SerializeToString()
    return None


def _value_json(shape: Shape, encoded: bytes) -> bytes:
    """Returns the JSON of an encoded time or raw value. Raises: DecodeError, or ValueError for JSON null."""
    value = value_to_json(shape, (meta.Time if shape is Shape.TIME else meta.FieldsV1).FromString(encoded))
    if value is None:
        raise _DoesNotFit
    # `compact` serializes a value to JSON text without spaces.
    return compact(value).encode()


@cache
def _json_cache_of(shape: Shape) -> Memo[bytes, bytes]:
    """Returns a dictionary from encoded values of this shape to their JSON, which fills itself on lookup."""

    def json_and_size(encoded: bytes) -> tuple[bytes, int]:
        estimated_entry_bytes = 2 * len(encoded)
        return _value_json(shape, encoded), estimated_entry_bytes

    return Memo(json_and_size, _CACHE_BYTES_MAX)


def _slicer(spans: Iterable[tuple[int, int]], size: int) -> Callable[[bytes], tuple[bytes, ...]]:
    """Returns a function that slices these (start, end) ranges out of `size` bytes, in one call."""
    ordered = [(0, 0), *spans]
    # In a struct format, "3x" skips three bytes, and "3s" takes three.
    codes = [f"{start - before}x{end - start}s" for (_, before), (start, end) in pairwise(ordered)]
    return Struct(f"{''.join(codes)}{size - ordered[-1][1]}x").unpack
