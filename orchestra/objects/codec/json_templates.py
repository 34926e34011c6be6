"""Stencils, which turn encoded messages of one form into JSON text without a step for each field.

The pods of a workload differ only in their strings and times, and mostly not in the lengths of these. A
stencil is made from one such message. It cuts those values out of another, checks that all other bytes are
the same, and puts the values into the holes of a text.

That text comes from the usual encoder, for a message with a marker in place of each value. So a stencil knows
nothing of how fields are written.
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

# The bytes that stand in a JSON string as they are.
_PLAIN: Final = bytes(each for each in range(0x20, 0x7F) if each not in b'"\\')
# A time in the year 9000.
_MARKED_SECONDS: Final = 221_845_392_000
_MEMO_BYTES: Final = 256 << 10


class _Unfit(ValueError):
    """A message has no stencil, or does not fit one."""


class _Hole(NamedTuple):
    """Where a value is in a message, and the text of the marker that stands for it."""

    start: int
    end: int
    shape: Shape
    marker: bytes


class Stencil:
    """Made by `stencil_of`. size: about how many bytes of memory it takes."""

    __slots__ = ("_cut_others", "_cut_rest", "_cut_strings", "_in_order", "_rest", "_text", "_texts", "size")

    def __init__(self, sample: bytes, holes: list[_Hole], text: bytes) -> None:
        strings = [hole for hole in holes if hole.shape is Shape.STRING]
        others = [hole for hole in holes if hole.shape is not Shape.STRING]
        edges = [0, *(edge for hole in holes for edge in hole[:2]), len(sample)]
        self._cut_rest = _cutter(zip(edges[::2], edges[1::2], strict=True), len(sample))
        self._cut_strings = _cutter((hole[:2] for hole in strings), len(sample))
        self._cut_others = _cutter((hole[:2] for hole in others), len(sample))
        self._rest = self._cut_rest(sample)
        self._texts = [_texts_of(hole.shape) for hole in others]
        markers = [hole.marker for hole in strings + others]
        if len(markers) < 2 or any(text.count(marker) != 1 for marker in markers):
            raise _Unfit
        self._in_order = itemgetter(*sorted(range(len(markers)), key=lambda at: text.index(markers[at])))
        self._text = text.replace(b"%", b"%%")
        for marker in markers:
            self._text = self._text.replace(marker, b"%b")
        self.size = len(sample) + len(text) + 130 * len(holes)

    def fill(self, data: bytes) -> str | None:
        """The text of a message of the sample's length; None if it does not fit."""
        if self._cut_rest(data) != self._rest:
            return None
        strings = self._cut_strings(data)
        if b"".join(strings).translate(None, _PLAIN):
            return None
        try:
            values = (*strings, *map(getitem, self._texts, self._cut_others(data)))
        except (ValueError, DecodeError):
            return None
        text: bytes = self._text % self._in_order(values)
        return text.decode()


def stencil_of(schema: Schema, sample: bytes, write: Callable[[bytes], str]) -> Stencil | None:
    """A stencil that gives what `write` gives, or None if the sample is too odd. `write` has to take it."""
    holes: list[_Hole] = []
    try:
        marked = _marked(schema.direct.get, sample, 0, len(sample), holes)
        made = Stencil(sample, holes, write(marked).encode())
    except (ValueError, IndexError):
        return None
    # A key of a map may look like a marker.
    return made if made.fill(sample) == write(sample) else None


def _marked(
    field_of: Callable[[int], Field | None], data: bytes, at: int, end: int, holes: list[_Hole], *,
    is_entry: bool = False,
) -> bytes:  # fmt: skip
    """A message or a map's entry with markers for its values, which it adds to `holes`."""
    parts = []
    while at < end:
        tag, start = read_varint(data, begun := at)
        value, at = read_varint(data, start)
        if tag & 7 == 0:
            parts.append(data[begun:at])
            continue
        if tag & 7 != 2 or at + value > end:
            raise _Unfit
        start, at = at, at + value
        field = field_of(tag >> 3)
        content = data[start:at]
        if field is None or not content:
            pass
        elif field.mapping and not is_entry:
            content = _marked({2: field}.get, data, start, at, holes, is_entry=True)
        elif field.schema is not None:
            content = _marked(field.schema.direct.get, data, start, at, holes)
        elif (marker := _marker(field.shape, content, len(holes))) is not None:
            content = marker
            text = marker if field.shape is Shape.STRING else _text(field.shape, marker)
            holes.append(_Hole(start, at, field.shape, text))
        parts.append(varint(tag) + varint(len(content)) + content)
    return b"".join(parts)


def _marker(shape: Shape, value: bytes, number: int) -> bytes | None:
    """What replaces a value; None for one that has to be the same in every message."""
    name = f"\ue000{number}\ue001".encode()
    match shape:
        case Shape.STRING if not value.translate(None, _PLAIN):
            return name
        case Shape.TIME:
            return meta.Time(seconds=_MARKED_SECONDS + number).SerializeToString()
        case Shape.RAW:
            return meta.FieldsV1(Raw=b'"%b"' % name).SerializeToString()
    return None


def _text(shape: Shape, encoded: bytes) -> bytes:
    """The JSON of a time or a raw value. Raises: ValueError if it has none, DecodeError."""
    value = value_to_json(shape, (meta.Time if shape is Shape.TIME else meta.FieldsV1).FromString(encoded))
    if value is None:
        raise _Unfit
    return compact(value).encode()


@cache
def _texts_of(shape: Shape) -> Memo[bytes, bytes]:
    return Memo(lambda encoded: (_text(shape, encoded), 2 * len(encoded)), _MEMO_BYTES)


def _cutter(spans: Iterable[tuple[int, int]], size: int) -> Callable[[bytes], tuple[bytes, ...]]:
    """What cuts these spans out of so many bytes."""
    ordered = [(0, 0), *spans]
    codes = [f"{start - before}x{end - start}s" for (_, before), (start, end) in pairwise(ordered)]
    return Struct(f"{''.join(codes)}{size - ordered[-1][1]}x").unpack
