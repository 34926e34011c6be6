"""Frames made by hand, and connections that have exchanged their settings."""

import struct
from typing import Any

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.http2.stream import CLOSED, Event, Http2Stream

NOW = 1000.0
ACK = END = 0x1
END_HEADERS = 0x4
PADDED = 0x8
PRIORITIZED = 0x20
POST = ((b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/a.B/C"), (b":authority", b"h"))
REQUEST = encode((*POST, (b"te", b"trailers"), (b"content-type", b"application/grpc")))
RESPONSE = encode(((b":status", b"200"), (b"content-type", b"application/grpc")))
OK = encode(((b"grpc-status", b"0"),))

frame = frames.frame


def settings(*pairs: tuple[int, int]) -> bytes:
    """A SETTINGS frame, whose settings may come twice."""
    return frame(frames.SETTINGS, 0, 0, b"".join(struct.pack(">HI", *pair) for pair in pairs))


def headers(id: int, block: bytes = REQUEST, flags: int = END_HEADERS) -> bytes:
    return frame(frames.HEADERS, flags, id, block)


def data(id: int, payload: bytes = b"", flags: int = 0) -> bytes:
    return frame(frames.DATA, flags, id, payload)


def reset(id: int, code: int = ErrorCode.CANCEL) -> bytes:
    return frame(frames.RST_STREAM, 0, id, code.to_bytes(4, "big"))


def window(id: int, size: int) -> bytes:
    return frames.window_update(id, size)


def ping(payload: bytes = b"12345678", flags: int = 0) -> bytes:
    return frame(frames.PING, flags, 0, payload)


def goaway(last: int, code: int = 0) -> bytes:
    return frame(frames.GOAWAY, 0, 0, last.to_bytes(4, "big") + code.to_bytes(4, "big"))


def server(*first: tuple[int, int], **limits: Any) -> Http2Connection:
    """A server whose client has sent its preface and these settings. Its own output was read."""
    connection = Http2Connection(client=False, limits=Http2Limits(**limits))
    connection.receive(frames.PREFACE + settings(*first) + frame(frames.SETTINGS, ACK, 0), NOW)
    written(connection)
    return connection


def client(*first: tuple[int, int], **limits: Any) -> Http2Connection:
    """A client whose server has sent these settings. Its own output was read."""
    connection = Http2Connection(client=True, limits=Http2Limits(**limits))
    connection.receive(settings(*first) + frame(frames.SETTINGS, ACK, 0), NOW)
    written(connection)
    return connection


def written(connection: Http2Connection) -> list[tuple[int, int, int, bytes]]:
    """What the connection sends, as (kind, flags, stream, payload)."""
    output = b"".join(iter(connection.sender.take_output, b""))
    if output.startswith(frames.PREFACE):
        output = output[len(frames.PREFACE) :]
    found, at = [], 0
    while at < len(output):
        kind, flags, id = frames.HEADER.unpack_from(output, at)
        stop = at + frames.HEADER_BYTES + (kind >> 8)
        found.append((kind & 0xFF, flags, id, output[at + frames.HEADER_BYTES : stop]))
        at = stop
    assert at == len(output)
    return found


def sent(connection: Http2Connection, kind: int) -> list[tuple[int, bytes]]:
    """The streams and payloads of the frames of a kind that the connection sends."""
    return [(id, payload) for found, _, id, payload in written(connection) if found == kind]


def kinds(events: list[Event]) -> list[int]:
    return [event[0] for event in events]


def begun(connection: Http2Connection, id: int = 1, more: bytes = b"") -> Http2Stream:
    """The stream of a request that a server gets."""
    connection.receive(headers(id) + more, NOW)
    return connection.streams[id]


def ending(
    connection: Http2Connection, sent_by_peer: bytes, now: float = NOW
) -> tuple[str, ErrorCode] | None:
    """How the connection or a stream ends because of these bytes: ("connection" or "stream", its code)."""
    events = connection.receive(sent_by_peer, now)
    frames_written = written(connection)
    for kind, _, value, _ in events:
        if kind == CLOSED:
            last = frames_written[-1]
            assert last[0] == frames.GOAWAY
            assert last[3][4:8] == value.code.to_bytes(4, "big")
            return "connection", value.code
    for kind, _, _, payload in frames_written:
        if kind == frames.RST_STREAM:
            return "stream", ErrorCode(int.from_bytes(payload, "big"))
    return None
