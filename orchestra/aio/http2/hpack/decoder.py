"""Decodes the HPACK header blocks of an HTTP/2 connection, and maintains its dynamic table.

Clients send the same block again and again, so decoded blocks are cached. Source: RFC 7541 §3, §6.
"""

from collections import deque
from typing import TYPE_CHECKING, Final

from orchestra.aio.http2.hpack import huffman
from orchestra.aio.http2.hpack.integers import HpackError, read_integer
from orchestra.aio.http2.hpack.static_table import STATIC_TABLE

if TYPE_CHECKING:
    from orchestra.aio.http2.semantics import RequestFields

# A name and a value.
Field = tuple[bytes, bytes]

# The largest dynamic table that the peer may use: HTTP/2's default for SETTINGS_HEADER_TABLE_SIZE.
TABLE_BYTES_MAX: Final = 4096
# A field's size is the length of its name and value plus this overhead. Source: RFC 7541 §4.1.
FIELD_OVERHEAD_BYTES: Final = 32
# The most blocks in the cache, and the largest decoded size of a block that is cached.
CACHED_BLOCKS_MAX: Final = 128
CACHED_BLOCK_BYTES_MAX: Final = 4096
# A block may begin with at most this many table size updates. Source: RFC 7541 §4.2.
_RESIZES_MAX: Final = 2
_STATIC_FIELDS: Final = len(STATIC_TABLE)


class TooManyFields(HpackError):
    """A block has more fields than allowed.

    A single byte can encode a field, so without a limit a small block could take long to decode.
    """


class HeaderBlock:
    """A decoded header block. When the same bytes arrive again, the decoder may return the same object."""

    __slots__ = ("fields", "is_too_large", "parsed", "request", "size")

    def __init__(self, fields: tuple[Field, ...], size: int, is_too_large: bool) -> None:
        # Empty if the block `is_too_large`. That fails only the block's stream, not the connection.
        self.fields = fields
        # The decoded size in bytes, including each field's overhead.
        self.size = size
        self.is_too_large = is_too_large
        # The decoder's callers fill in these two, so that they parse a repeated block only once.
        # The HTTP/2 layer's result of validating the fields as a request.
        self.request: RequestFields | None = None
        # The gRPC layer's result of parsing the fields as request headers, response headers or trailers.
        self.parsed: object = None


class HpackDecoder:
    """Decodes the header blocks that one peer sends on one connection.

    list_bytes_max: a block with a larger decoded size (HTTP/2's "header list size") is marked `is_too_large`.
    fields_max: a block with more fields raises TooManyFields, which is fatal for the connection.
    """

    def __init__(self, list_bytes_max: int, fields_max: int) -> None:
        self._list_bytes_max = list_bytes_max
        self._fields_max = fields_max
        # The dynamic table, newest entry first.
        self._table: deque[Field] = deque()
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX
        # Decoded blocks by their bytes. `decode` fills it but never reads it: callers look here first, and
        # call `decode` only on a miss. Any change of the dynamic table clears it.
        self.cache: dict[bytes, HeaderBlock] = {}

    def decode(self, block: bytes) -> HeaderBlock:
        """Decodes a complete header block. Raises: HpackError, TooManyFields."""
        try:
            result, changed = self._decode(block)
        except IndexError:
            raise HpackError("a header block that ends too early") from None
        if changed:
            # The same bytes may mean other fields from now on.
            self.cache.clear()
        elif result.size <= CACHED_BLOCK_BYTES_MAX:
            if len(self.cache) >= CACHED_BLOCKS_MAX:
                self.cache.clear()
            self.cache[block] = result
        return result

    def _decode(self, block: bytes) -> tuple[HeaderBlock, bool]:
        """Returns the decoded block, and whether it has changed the dynamic table."""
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
                # An indexed field (§6.1).
                index = first & 0x7F
                if index == 0x7F:
                    index, at = read_integer(block, at, 7)
                else:
                    at += 1
                field = self._entry(index)
            elif first & 0xE0 == 0x20:
                # A dynamic table size update (§6.3).
                resizes += 1
                if count or resizes > _RESIZES_MAX:
                    raise HpackError("a new table size where none is allowed")
                table_bytes_max, at = read_integer(block, at, 5)
                self._resize(table_bytes_max)
                changed = True
                continue
            else:
                # A literal field (§6.2). The bit 0x40 adds it to the dynamic table.
                index, at = read_integer(block, at, 6 if first & 0x40 else 4)
                if index:
                    name = self._entry(index)[0]
                else:
                    name, at = _read_string(block, at)
                value, at = _read_string(block, at)
                field = (name, value)
                if first & 0x40:
                    self._add(field)
                    changed = True
            count += 1
            size += len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES
            if count > self._fields_max:
                raise TooManyFields(f"more than {self._fields_max} header fields")
            # A block that is too large is still decoded to its end, because it may change the table.
            if size <= self._list_bytes_max:
                fields.append(field)
        is_too_large = count > len(fields)
        return HeaderBlock(() if is_too_large else tuple(fields), size, is_too_large), changed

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


def _read_string(block: bytes, at: int) -> tuple[bytes, int]:
    """Decodes the string literal at `at`, and returns it and the position after it.

    Source: RFC 7541 §5.2.
    """
    first = block[at]
    size, at = read_integer(block, at, 7)
    end = at + size
    if end > len(block):
        raise HpackError("a string extends beyond its header block")
    data = block[at:end]
    return (huffman.decode(data) if first & 0x80 else data), end
