"""The frames of SPDY/3.1, as far as the server of Kubernetes' streams needs them. Pure.

Kubernetes' clients ignore SPDY's flow control, and so does this module: TCP alone slows a sender down.
Source: "SPDY Protocol - Draft 3.1", sections 2.2 and 2.6.
"""

import struct
import zlib
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

# A client's header block has three short headers. The limit holds for it both packed and unpacked.
CONTROL_BYTES_MAX: Final = 16 << 10
HEADERS_MAX: Final = 64

_HEAD: Final = struct.Struct(">II")
_WORD: Final = struct.Struct(">I")
_CONTROL: Final = 0x8003_0000
_ID: Final = 0x7FFF_FFFF
_FIN: Final = 1 << 24
_SYN_STREAM = 1
_SYN_REPLY = 2
_RST_STREAM = 3
_PING = 6
_GOAWAY = 7
_HEADERS = 8
_REFUSED_STREAM: Final = 3
# Where the header block begins, in the frames that have one.
_BLOCK_AT: Final = {_SYN_STREAM: 10, _SYN_REPLY: 4, _HEADERS: 4}


def _counted(text: bytes) -> bytes:
    return _WORD.pack(len(text)) + text


# The protocol fixes every byte of this: zlib starts both directions of a connection with it.
DICTIONARY: Final = b"".join(
    map(
        _counted,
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
    """The client has broken the protocol, so that the connection cannot go on."""


class Opened(NamedTuple):
    """The client has opened a stream. The names of the headers are lower case."""

    stream: int
    headers: Mapping[str, str]
    is_last: bool


class Data(NamedTuple):
    """Bytes of a stream. A long frame comes in pieces, as it arrives."""

    stream: int
    data: bytes
    is_last: bool


class Reset(NamedTuple):
    """The client has given a stream up."""

    stream: int


class Ping(NamedTuple):
    """The client asks for a sign of life if the number is odd, and answers ours otherwise."""

    number: int


class Ignored(NamedTuple):
    """A frame without meaning here, such as one about settings. After GOAWAY, open streams go on too."""

    type: int


Event = Opened | Data | Reset | Ping | Ignored


class Decoder:
    """Turns a client's bytes into events. Bound: it keeps less than one control frame between two feeds."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._zlib = zlib.decompressobj(zdict=DICTIONARY)
        self._newest = 0
        # The data frame that is being read: its stream, its missing bytes, and whether it is the last.
        self._stream = 0
        self._missing = 0
        self._is_last = False

    def feed(self, data: bytes) -> Iterator[Event]:
        """Yields the events that these bytes complete. Raises: SpdyError."""
        buffer = self._buffer
        buffer += data
        while buffer:
            if self._missing:
                piece = self._take(self._missing)
                self._missing -= len(piece)
                yield Data(self._stream, piece, self._is_last and not self._missing)
                continue
            if len(buffer) < _HEAD.size:
                return
            first, second = _HEAD.unpack_from(buffer)
            size = second & 0xFF_FFFF
            is_last = bool(second & _FIN)
            if first <= _ID:
                self._take(_HEAD.size)
                self._stream = first
                self._missing = size
                self._is_last = is_last
                if not size:
                    yield Data(first, b"", is_last)
            elif first >> 16 != _CONTROL >> 16:
                raise SpdyError("a frame is not of SPDY/3")
            elif size > CONTROL_BYTES_MAX:
                raise SpdyError(f"a control frame has more than {CONTROL_BYTES_MAX} bytes")
            elif len(buffer) < _HEAD.size + size:
                return
            else:
                yield self._control(first & 0xFFFF, self._take(_HEAD.size + size)[_HEAD.size :], is_last)

    def _take(self, size: int) -> bytes:
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken

    def _control(self, type_: int, body: bytes, is_last: bool) -> Event:
        if type_ not in (_RST_STREAM, _PING, *_BLOCK_AT):
            return Ignored(type_)
        number = _word(body, 0)
        if type_ == _PING:
            return Ping(number)
        stream = number & _ID
        if type_ == _RST_STREAM:
            return Reset(stream)
        # Every block has to pass through zlib, because later ones refer to it.
        headers = self._headers(body[_BLOCK_AT[type_] :])
        if type_ != _SYN_STREAM:
            return Data(stream, b"", is_last)
        if stream <= self._newest or not stream % 2:
            raise SpdyError("the numbers of a client's streams have to be odd, and to grow")
        self._newest = stream
        return Opened(stream, headers, is_last)

    def _headers(self, packed: bytes) -> dict[str, str]:
        try:
            block = self._zlib.decompress(packed, CONTROL_BYTES_MAX + 1)
        except zlib.error as error:
            raise SpdyError(f"a header block cannot be unpacked: {error}") from None
        count = _word(block, 0)
        if len(block) > CONTROL_BYTES_MAX or count > HEADERS_MAX:
            raise SpdyError(
                f"a header block has more than {CONTROL_BYTES_MAX} bytes or {HEADERS_MAX} headers"
            )
        texts = []
        at = _WORD.size
        for _ in range(2 * count):
            start = at + _WORD.size
            at = start + _word(block, at)
            texts.append(block[start:at].decode("latin-1"))
        if at != len(block) or self._zlib.eof:
            raise SpdyError("a header block does not end with its last header")
        return {name.lower(): value for name, value in zip(texts[::2], texts[1::2], strict=True)}


def _word(data: bytes, at: int) -> int:
    if len(data) < at + _WORD.size:
        raise SpdyError("a frame is cut short")
    return int(_WORD.unpack_from(data, at)[0])


class Encoder:
    """Makes the frames that accept streams. They have to be sent in the order in which they are made."""

    def __init__(self) -> None:
        # The smallest window that holds the dictionary: zlib's usual state has 256 KiB.
        self._zlib = zlib.compressobj(wbits=11, memLevel=1, zdict=DICTIONARY)

    def accept(self, stream: int) -> bytes:
        """Returns a SYN_REPLY without headers."""
        block = self._zlib.compress(_WORD.pack(0)) + self._zlib.flush(zlib.Z_SYNC_FLUSH)
        return _control_frame(_SYN_REPLY, _WORD.pack(stream) + block)


def data_frame(stream: int, data: bytes, is_last: bool) -> bytes:
    """Returns a frame with less than 16 MiB of a stream."""
    return _HEAD.pack(stream, _FIN * is_last | len(data)) + data


def refusal(stream: int) -> bytes:
    """Returns the frame that refuses a stream."""
    return _control_frame(_RST_STREAM, _HEAD.pack(stream, _REFUSED_STREAM))


def ping(number: int) -> bytes:
    """Returns a PING. It answers the client's if the number is odd."""
    return _control_frame(_PING, _WORD.pack(number))


def _control_frame(type_: int, body: bytes) -> bytes:
    return _HEAD.pack(_CONTROL | type_, len(body)) + body
