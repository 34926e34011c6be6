"""Decodes header blocks, and keeps the table that they refer to. Source: RFC 7541 §3, §6."""

from collections import deque
from typing import Any, Final

from orchestra.aio.http2.hpack import huffman
from orchestra.aio.http2.hpack.integers import HpackError, read_integer
from orchestra.aio.http2.hpack.static_table import STATIC_TABLE

Field = tuple[bytes, bytes]

TABLE_BYTES_MAX: Final = 4096
# What a field counts beyond its name and value. Source: RFC 7541 §4.1.
FIELD_OVERHEAD_BYTES: Final = 32
# Blocks that are kept decoded, with what was made of them: their number and the size of their fields.
KEPT_BLOCKS_MAX: Final = 128
KEPT_LIST_BYTES_MAX: Final = 4096
# Source: RFC 7541 §4.2.
_RESIZES_MAX: Final = 2
_STATIC: Final = (None, *STATIC_TABLE)
_STATIC_FIELDS: Final = len(STATIC_TABLE)


class TooManyFields(HpackError):
    """A byte can stand for a field, so that decoding them all would be work for nothing."""


class Fields:
    """The decoded fields of a block; none when they are too large, and then the connection can go on.

    size: with each field's overhead. request, meaning: room for what readers make of the fields. A block that
    repeats keeps it.
    """

    __slots__ = ("fields", "is_too_large", "meaning", "request", "size")

    def __init__(self, fields: tuple[Field, ...], size: int, is_too_large: bool) -> None:
        self.fields = fields
        self.size = size
        self.is_too_large = is_too_large
        self.request: Any = None
        self.meaning: Any = None


class Decoder:
    """One direction of a connection.

    list_bytes_max: of a block's fields, with overhead. fields_max: beyond it the connection cannot go on.
    """

    def __init__(self, list_bytes_max: int, fields_max: int) -> None:
        self._list_bytes_max = list_bytes_max
        self._fields_max = fields_max
        self._table: deque[Field] = deque()
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX
        # Decoded blocks, which mean the same if they come again. Any change of the table empties it.
        self.kept: dict[bytes, Fields] = {}

    def decode(self, block: bytes) -> Fields:
        """The fields of a whole block. Raises: HpackError, TooManyFields."""
        try:
            result, changed = self._decode(block)
        except IndexError:
            raise HpackError("a header block that ends too early") from None
        if changed:
            # The same bytes may mean other fields from now on.
            self.kept.clear()
        elif result.size <= KEPT_LIST_BYTES_MAX:
            if len(self.kept) >= KEPT_BLOCKS_MAX:
                self.kept.clear()
            self.kept[block] = result
        return result

    def _decode(self, block: bytes) -> tuple[Fields, bool]:
        fields: list[Field] = []
        at = 0
        end = len(block)
        size = 0
        count = 0
        resizes = 0
        changed = False
        while at < end:
            first = block[at]
            if first & 0x80:
                index = first & 0x7F
                if index == 0x7F:
                    index, at = read_integer(block, at, 7)
                else:
                    at += 1
                field = self._entry(index)
            elif first & 0xE0 == 0x20:
                resizes += 1
                if count or resizes > _RESIZES_MAX:
                    raise HpackError("a new table size where none is allowed")
                table_bytes_max, at = read_integer(block, at, 5)
                self._resize(table_bytes_max)
                changed = True
                continue
            else:
                index, at = read_integer(block, at, 6 if first & 0x40 else 4)
                if index:
                    name = self._entry(index)[0]
                else:
                    name, at = _string(block, at)
                value, at = _string(block, at)
                field = (name, value)
                if first & 0x40:
                    self._add(field)
                    changed = True
            count += 1
            size += len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES
            if count > self._fields_max:
                raise TooManyFields(f"more than {self._fields_max} header fields")
            # What is too large is decoded all the same, because it may change the table.
            if size <= self._list_bytes_max:
                fields.append(field)
        is_too_large = count > len(fields)
        return Fields(() if is_too_large else tuple(fields), size, is_too_large), changed

    def _entry(self, index: int) -> Field:
        if 0 < index <= _STATIC_FIELDS:
            return STATIC_TABLE[index - 1]
        if index == 0 or index - _STATIC_FIELDS > len(self._table):
            raise HpackError(f"a reference to entry {index}, which is not there")
        return self._table[index - _STATIC_FIELDS - 1]

    def _add(self, field: Field) -> None:
        """Adds a field to the dynamic table, and evicts old ones to make room. Source: RFC 7541 §4.4."""
        self._table.appendleft(field)
        self._table_bytes += len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES
        self._evict()

    def _resize(self, bytes_max: int) -> None:
        if bytes_max > TABLE_BYTES_MAX:
            raise HpackError(f"a table of {bytes_max} bytes: the limit is {TABLE_BYTES_MAX}")
        self._table_bytes_max = bytes_max
        self._evict()

    def _evict(self) -> None:
        while self._table_bytes > self._table_bytes_max:
            name, value = self._table.pop()
            self._table_bytes -= len(name) + len(value) + FIELD_OVERHEAD_BYTES


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    """Decodes the string literal at `at`, and returns it and the position after it.

    Source: RFC 7541 §5.2.
    """
    first = block[at]
    size, at = read_integer(block, at, 7)
    end = at + size
    if end > len(block):
        raise HpackError("a string that ends behind its block")
    data = block[at:end]
    return (huffman.decode(data) if first & 0x80 else data), end
