"""JSON templates, which turn similar protobuf encodings into JSON text without visiting each field.

They speed up large lists. The pods of a workload differ only in their strings and times, and these mostly
have the same lengths. A template is made from one sample message. For another message of the same length, it
slices out those variable values, checks that all other bytes equal the sample's, and inserts the values into
the holes of a prepared JSON text.

That text comes from the normal encoder, which is run on the "marked sample": a copy of the sample that has a
unique marker in place of each variable value. So a template needs no knowledge of how fields are written.

Most strings, such as "Always" or "True", are in fact the same in all messages. So a hole stays closed, with
the sample's value as part of the prepared text, until a message has another value there.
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
# The size limit of each cache that `_json_cache_of` returns.
_CACHE_BYTES_MAX: Final = 256 << 10
# itemgetter returns a tuple only for two or more indexes.
_OPEN_HOLES_MIN: Final = 2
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

    def value_in(self, data: bytes) -> bytes:
        return data[self.start : self.end]


class _Filler:
    """What a template needs to fill its open holes. It is replaced when more holes open."""

    __slots__ = (
        "fixed_parts",
        "holes",
        "in_text_order",
        "json_caches",
        "slice_fixed",
        "slice_others",
        "slice_strings",
        "text",
    )

    def __init__(self, sample: bytes, holes: list[_Hole], text_parts: list[bytes]) -> None:
        """`holes` are in the order of the JSON, and `text_parts` is the JSON around them."""
        self.holes = sorted(holes, key=lambda hole: hole.start)
        strings = [hole for hole in self.holes if hole.shape is Shape.STRING]
        others = [hole for hole in self.holes if hole.shape is not Shape.STRING]
        # These slice a message into the bytes between the holes, its strings, and its other variable values.
        self.slice_fixed = _slicer_around(self.holes, len(sample))
        self.slice_strings = _slicer(((hole.start, hole.end) for hole in strings), len(sample))
        self.slice_others = _slicer(((hole.start, hole.end) for hole in others), len(sample))
        self.fixed_parts = self.slice_fixed(sample)
        # For each of the other values, the cache that maps its bytes to its JSON.
        self.json_caches = [_json_cache_of(hole.shape) for hole in others]
        positions = {hole: position for position, hole in enumerate(strings + others)}
        # Reorders the strings and the other values into the order in which the JSON has them.
        self.in_text_order = itemgetter(*(positions[hole] for hole in holes))
        # The JSON as a format string, with %b for each hole.
        self.text = b"%b".join(part.replace(b"%", b"%%") for part in text_parts)


class JsonTemplate:
    """Writes the JSON of messages that have the same layout as a sample. Create it with `make_template`."""

    __slots__ = ("_filler", "_holes", "_sample", "_slice_layout", "_text_parts", "size")

    def __init__(self, sample: bytes, holes: list[_Hole], text: bytes) -> None:
        """`text` is the JSON of the sample with markers. Raises: _DoesNotFit."""
        if len(holes) < _OPEN_HOLES_MIN or any(text.count(hole.marker) != 1 for hole in holes):
            raise _DoesNotFit
        self._sample = sample
        self._slice_layout = _slicer_around(holes, len(sample))
        # In the order in which the JSON has them.
        self._holes = sorted(holes, key=lambda hole: text.index(hole.marker))
        # The text before each hole, and that after the last one.
        self._text_parts = []
        rest = text
        for hole in self._holes:
            part, _, rest = rest.partition(hole.marker)
            self._text_parts.append(part)
        self._text_parts.append(rest)
        self._filler = self._new_filler(set(holes[:_OPEN_HOLES_MIN]))
        # An estimate of the template's memory in bytes. It assumes an overhead of 350 bytes per hole.
        self.size = 3 * len(sample) + 2 * len(text) + 350 * len(holes)

    def fill(self, data: bytes) -> str | None:
        """Returns the JSON of a message that is as long as the sample, or None if it does not fit."""
        # Another thread may replace the attribute meanwhile.
        filler = self._filler
        if filler.slice_fixed(data) != filler.fixed_parts:
            if self._slice_layout(data) != self._slice_layout(self._sample):
                return None
            changed = {hole for hole in self._holes if hole.value_in(data) != hole.value_in(self._sample)}
            filler = self._filler = self._new_filler(changed.union(filler.holes))
        strings = filler.slice_strings(data)
        if b"".join(strings).translate(None, _UNESCAPED_BYTES):
            # A string has a byte that may need escaping.
            return None
        try:
            values = (*strings, *map(getitem, filler.json_caches, filler.slice_others(data)))
        except (ValueError, DecodeError):
            return None
        text: bytes = filler.text % filler.in_text_order(values)
        return text.decode()

    def _new_filler(self, open_holes: set[_Hole]) -> _Filler:
        """Returns a filler whose text has the sample's values in all other holes."""
        # The text around the open holes.
        parts = [self._text_parts[0]]
        for hole, following in zip(self._holes, self._text_parts[1:], strict=True):
            if hole in open_holes:
                parts.append(following)
                continue
            value = hole.value_in(self._sample)
            parts[-1] += value if hole.shape is Shape.STRING else _json_cache_of(hole.shape)[value]
            parts[-1] += following
        return _Filler(self._sample, [hole for hole in self._holes if hole in open_holes], parts)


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
    return compact(value).encode()


@cache
def _json_cache_of(shape: Shape) -> Memo[bytes, bytes]:
    """Returns a dictionary from encoded values of this shape to their JSON, which fills itself on lookup."""

    def json_and_size(encoded: bytes) -> tuple[bytes, int]:
        estimated_entry_bytes = 2 * len(encoded)
        return _value_json(shape, encoded), estimated_entry_bytes

    return Memo(json_and_size, _CACHE_BYTES_MAX)


def _slicer_around(holes: list[_Hole], size: int) -> Callable[[bytes], tuple[bytes, ...]]:
    """Returns a function that slices out everything but the holes, which must be in ascending order."""
    edges = [0, *(edge for hole in holes for edge in (hole.start, hole.end)), size]
    return _slicer(zip(edges[::2], edges[1::2], strict=True), size)


def _slicer(spans: Iterable[tuple[int, int]], size: int) -> Callable[[bytes], tuple[bytes, ...]]:
    """Returns a function that slices these (start, end) ranges out of `size` bytes, in one call."""
    ordered = [(0, 0), *spans]
    # In a struct format, "3x" skips three bytes, and "3s" takes three.
    codes = [f"{start - before}x{end - start}s" for (_, before), (start, end) in pairwise(ordered)]
    return Struct(f"{''.join(codes)}{size - ordered[-1][1]}x").unpack
