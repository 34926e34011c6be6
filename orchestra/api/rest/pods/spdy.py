"""Encodes and decodes the SPDY/3.1 frames that a server of exec, attach and port forwarding needs.

This module does no I/O. Kubernetes' clients ignore SPDY's flow control, and so does this module: only TCP
slows a sender down.

Source: "SPDY Protocol - Draft 3.1", sections 2.2 and 2.6.
"""

import struct
import zlib
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

# The limits of a control frame. They are generous: kubectl opens a stream with at most the three headers
# streamType, port and requestID. The byte limit applies before and after decompression.
CONTROL_BYTES_MAX: Final = 16 << 10
HEADERS_MAX: Final = 64

# A frame begins with two 32-bit words. In a control frame, the first has the control bit, the version and the
# type. In a data frame it is the stream's ID. The second word has 8 bits of flags and a 24-bit length.
_FRAME_HEADER: Final = struct.Struct(">II")
_WORD: Final = struct.Struct(">I")
# The control bit and version 3.
_CONTROL: Final = 0x8003_0000
_STREAM_ID_MASK: Final = 0x7FFF_FFFF
# The flag in the second word that ends a stream in one direction.
_FIN: Final = 1 << 24
# The types of control frames.
_SYN_STREAM = 1
_SYN_REPLY = 2
_RST_STREAM = 3
_PING = 6
_HEADERS = 8
# A status code of RST_STREAM.
_REFUSED_STREAM: Final = 3
# The offset of the header block in a frame's body, for the types that have one.
_HEADER_BLOCK_OFFSET: Final = {_SYN_STREAM: 10, _SYN_REPLY: 4, _HEADERS: 4}


def _length_prefixed(text: bytes) -> bytes:
    return _WORD.pack(len(text)) + text


# The preset zlib dictionary for header blocks in both directions. The protocol specifies every byte of it.
DICTIONARY: Final = b"".join(
    map(
        _length_prefixed,
        b"options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,accept-language,"
        b"accept-ranges,age,allow,authorization,cache-control,connection,content-base,content-encoding,"
        b"content-language,content-length,content-location,content-md5,content-range,content-type,date,etag,"
        b"expect,expires,from,host,if-match,if-modified-since,if-none-match,if-range,if-unmodified-since,"
        b"last-modified,location,max-forwards,pragma,proxy-authenticate,proxy-authorization,range,referer,"
        b"retry-after,server,te,trailer,transfer-encoding,upgrade,user-agent,vary,via,warning,"
        b"www-authenticate,method,get,status,200 OK,version,HTTP/1.1,url,public,set-cookie,keep-alive,"
        b"origin".split(b","),
    )
) + (
    b"100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505"
    b"203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized"
    b"403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service Unavailable"
    b"Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT"
    b"chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,"
    b"text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
)


class SpdyError(ConnectionAbortedError):
    """The client has violated the protocol, so the connection cannot continue."""


class Opened(NamedTuple):
    """The client has opened a stream. Header names are in lower case."""

    stream: int
    headers: Mapping[str, str]
    # Whether the client sends no data on this stream.
    is_last: bool


class Data(NamedTuple):
    """Bytes of a stream. A long frame is reported in pieces, as they arrive."""

    stream: int
    data: bytes
    # Whether the client sends nothing more on this stream.
    is_last: bool


class Reset(NamedTuple):
    """The client has aborted a stream."""

    stream: int


class Ping(NamedTuple):
    """A PING, whose ID is `number`. An odd ID must be echoed. An even ID answers this server's own ping."""

    number: int


class Ignored(NamedTuple):
    """A control frame that this server does not act on, such as SETTINGS or GOAWAY."""

    type: int


Event = Opened | Data | Reset | Ping | Ignored


class Decoder:
    """Turns a client's bytes into events.

    Between calls of `feed`, it buffers at most one incomplete control frame or frame header.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._zlib = zlib.decompressobj(zdict=DICTIONARY)
        self._last_stream_id = 0
        # The data frame that is being read: its stream, the number of bytes still to come, and its FIN flag.
        self._stream = 0
        self._missing_bytes = 0
        self._is_last = False

    def feed(self, data: bytes) -> Iterator[Event]:
        """Yields the events that these bytes complete. Raises: SpdyError."""
        buffer = self._buffer
        buffer += data
        while buffer:
            if self._missing_bytes:
                piece = self._take(self._missing_bytes)
                self._missing_bytes -= len(piece)
                yield Data(self._stream, piece, self._is_last and not self._missing_bytes)
                continue
            if len(buffer) < _FRAME_HEADER.size:
                return
            first_word, second_word = _FRAME_HEADER.unpack_from(buffer)
            size = second_word & 0xFF_FFFF
            is_last = bool(second_word & _FIN)
            if first_word <= _STREAM_ID_MASK:
                # The control bit is clear, so this is a data frame.
                self._take(_FRAME_HEADER.size)
                self._stream = first_word
                self._missing_bytes = size
                self._is_last = is_last
                if not size:
                    yield Data(first_word, b"", is_last)
            elif first_word >> 16 != _CONTROL >> 16:
                raise SpdyError("a frame is not of SPDY/3")
            elif size > CONTROL_BYTES_MAX:
                raise SpdyError(f"a control frame has more than {CONTROL_BYTES_MAX} bytes")
            elif len(buffer) < _FRAME_HEADER.size + size:
                return
            else:
                body = self._take(_FRAME_HEADER.size + size)[_FRAME_HEADER.size :]
                yield self._control(first_word & 0xFFFF, body, is_last)

    def _take(self, size: int) -> bytes:
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken

    def _control(self, type_: int, body: bytes, is_last: bool) -> Event:
        if type_ not in (_RST_STREAM, _PING, *_HEADER_BLOCK_OFFSET):
            return Ignored(type_)
        number = _read_word(body, 0)
        if type_ == _PING:
            return Ping(number)
        stream = number & _STREAM_ID_MASK
        if type_ == _RST_STREAM:
            return Reset(stream)
        # Every header block must be decompressed, because all blocks of a connection share one zlib stream.
        headers = self._headers(body[_HEADER_BLOCK_OFFSET[type_] :])
        if type_ != _SYN_STREAM:
            # Of SYN_REPLY and HEADERS, only the FIN flag matters.
            return Data(stream, b"", is_last)
        if stream <= self._last_stream_id or not stream % 2:
            raise SpdyError("the numbers of a client's streams have to be odd, and to grow")
        self._last_stream_id = stream
        return Opened(stream, headers, is_last)

    def _headers(self, compressed: bytes) -> dict[str, str]:
        """Decodes a header block: a count, then each name and value with its length. Raises: SpdyError."""
        try:
            block = self._zlib.decompress(compressed, CONTROL_BYTES_MAX + 1)
        except zlib.error as error:
            raise SpdyError(f"a header block cannot be unpacked: {error}") from None
        count = _read_word(block, 0)
        if len(block) > CONTROL_BYTES_MAX or count > HEADERS_MAX:
            raise SpdyError(
                f"a header block has more than {CONTROL_BYTES_MAX} bytes or {HEADERS_MAX} headers"
            )
        texts = []
        offset = _WORD.size
        for _ in range(2 * count):
            start = offset + _WORD.size
            offset = start + _read_word(block, offset)
            texts.append(block[start:offset].decode("latin-1"))
        if offset != len(block) or self._zlib.eof:
            raise SpdyError("a header block does not end with its last header")
        return {name.lower(): value for name, value in zip(texts[::2], texts[1::2], strict=True)}


def _read_word(data: bytes, offset: int) -> int:
    if len(data) < offset + _WORD.size:
        raise SpdyError("a frame is cut short")
    return int(_WORD.unpack_from(data, offset)[0])


class Encoder:
    """Builds the frames that accept streams. They share a zlib stream, so they must be sent in order."""

    def __init__(self) -> None:
        # This is the smallest window that holds the dictionary. zlib's default state would take 256 KiB.
        self._zlib = zlib.compressobj(wbits=11, memLevel=1, zdict=DICTIONARY)

    def accept(self, stream: int) -> bytes:
        """Returns a SYN_REPLY without headers."""
        block = self._zlib.compress(_WORD.pack(0)) + self._zlib.flush(zlib.Z_SYNC_FLUSH)
        return _control_frame(_SYN_REPLY, _WORD.pack(stream) + block)


def data_frame(stream: int, data: bytes, is_last: bool) -> bytes:
    """Returns a data frame. `data` must be shorter than 16 MiB."""
    flags = _FIN if is_last else 0
    return _FRAME_HEADER.pack(stream, flags | len(data)) + data


def refuse_stream(stream: int) -> bytes:
    """Returns the frame that refuses a stream."""
    return _control_frame(_RST_STREAM, _WORD.pack(stream) + _WORD.pack(_REFUSED_STREAM))


def ping(number: int) -> bytes:
    """Returns a PING frame. Pass the client's odd number to answer its ping, or an even number to ping it."""
    return _control_frame(_PING, _WORD.pack(number))


def _control_frame(type_: int, body: bytes) -> bytes:
    return _FRAME_HEADER.pack(_CONTROL | type_, len(body)) + body
