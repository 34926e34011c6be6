"""What a peer may not do: each broken rule of RFC 9113 ends the stream or the connection with its code."""

from typing import Any

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.http2.stream import DATA, GOING_AWAY, HEADERS, RESET
from tests.unit.aio.http2.wire import (
    ACK,
    END,
    END_HEADERS,
    NOW,
    OK,
    PADDED,
    POST,
    PRIORITIZED,
    REQUEST,
    RESPONSE,
    begun,
    client,
    data,
    ending,
    frame,
    goaway,
    headers,
    kinds,
    ping,
    reset,
    sent,
    server,
    settings,
    window,
    written,
)

PROTOCOL = ErrorCode.PROTOCOL_ERROR
SIZE = ErrorCode.FRAME_SIZE_ERROR
FLOW = ErrorCode.FLOW_CONTROL_ERROR
CLOSED_STREAM = ErrorCode.STREAM_CLOSED
WHOLE = headers(1, flags=END | END_HEADERS)


def priority(depends: int) -> bytes:
    return depends.to_bytes(4, "big") + b"\x10"


def request(*fields: tuple[bytes, bytes]) -> bytes:
    return encode((*POST, *fields))


def without(name: bytes) -> bytes:
    return encode([field for field in POST if field[0] != name])


CONNECTION = {
    "§4.2 a frame above the limit": (frame(0, 0, 1, bytes(1 << 14) * 17), SIZE),
    "§4.3 a block that is no HPACK": (headers(1, b"\xff\xff\xff\xff\xff\xff"), ErrorCode.COMPRESSION_ERROR),
    "§5.1 DATA on an idle stream": (data(1), PROTOCOL),
    "§5.1 RST_STREAM on an idle stream": (reset(1), PROTOCOL),
    "§5.1 WINDOW_UPDATE on an idle stream": (window(1, 5), PROTOCOL),
    "§5.1 DATA on a stream that was reset by its peer": (WHOLE + reset(1) + data(1), CLOSED_STREAM),
    "§5.1 HEADERS on a stream that was reset by its peer": (WHOLE + reset(1) + headers(1), CLOSED_STREAM),
    "§5.1.1 an even stream": (headers(2), PROTOCOL),
    "§5.1.1 a stream that was left out": (headers(5) + headers(3), PROTOCOL),
    "§6.1 DATA of no stream": (data(0), PROTOCOL),
    "§6.1 padding as long as its frame": (headers(1) + data(1, b"\x05hell", PADDED), PROTOCOL),
    "§6.1 padding without its length": (headers(1) + data(1, b"", PADDED), PROTOCOL),
    "§6.2 HEADERS of no stream": (headers(0), PROTOCOL),
    "§6.2 a frame inside a header block": (headers(1, flags=0) + ping(), PROTOCOL),
    "§6.2 HEADERS too short for their priority": (headers(1, b"abc", PRIORITIZED | END_HEADERS), SIZE),
    "§6.3 PRIORITY of no stream": (frame(frames.PRIORITY, 0, 0, priority(1)), PROTOCOL),
    "§6.3 PRIORITY of another size, on an idle stream": (frame(frames.PRIORITY, 0, 1, b"1234"), SIZE),
    "§6.4 RST_STREAM of no stream": (reset(0), PROTOCOL),
    "§6.4 RST_STREAM of another size": (headers(1) + frame(frames.RST_STREAM, 0, 1, b"123"), SIZE),
    "§6.5 SETTINGS of a stream": (frame(frames.SETTINGS, 0, 1), PROTOCOL),
    "§6.5 SETTINGS of another size": (frame(frames.SETTINGS, 0, 0, b"12345"), SIZE),
    "§6.5 SETTINGS that acknowledge and set": (frame(frames.SETTINGS, ACK, 0, bytes(6)), SIZE),
    "§6.5.2 ENABLE_PUSH 2": (settings((2, 2)), PROTOCOL),
    "§6.5.2 INITIAL_WINDOW_SIZE above its maximum": (settings((4, 1 << 31)), FLOW),
    "§6.5.2 MAX_FRAME_SIZE below its minimum": (settings((5, 16_383)), PROTOCOL),
    "§6.5.2 MAX_FRAME_SIZE above its maximum": (settings((5, 1 << 24)), PROTOCOL),
    "§6.7 PING of a stream": (frame(frames.PING, 0, 1, bytes(8)), PROTOCOL),
    "§6.7 PING of another size": (ping(b"1234567"), SIZE),
    "§6.8 GOAWAY of a stream": (frame(frames.GOAWAY, 0, 1, bytes(8)), PROTOCOL),
    "§6.8 GOAWAY without its code": (frame(frames.GOAWAY, 0, 0, bytes(7)), SIZE),
    "§6.9 WINDOW_UPDATE of another size": (frame(frames.WINDOW_UPDATE, 0, 0, b"123"), SIZE),
    "§6.9 WINDOW_UPDATE of 0": (window(0, 0), PROTOCOL),
    "§6.9.1 a connection's window above its maximum": (window(0, (1 << 31) - 1), FLOW),
    "§6.9.2 streams' windows above their maximum": (
        headers(1) + window(1, (1 << 31) - 1 - 65_535) + settings((4, 65_536)),
        FLOW,
    ),
    "§6.10 CONTINUATION without HEADERS": (frame(frames.CONTINUATION, END_HEADERS, 1), PROTOCOL),
    "§6.10 CONTINUATION of another stream": (
        headers(1, flags=0) + frame(frames.CONTINUATION, END_HEADERS, 3),
        PROTOCOL,
    ),
    "§8.4 a client's PUSH_PROMISE": (headers(1) + frame(frames.PUSH_PROMISE, 4, 1, bytes(4)), PROTOCOL),
}  # fmt: skip


@pytest.mark.parametrize(("sent_by_client", "code"), CONNECTION.values(), ids=CONNECTION.keys())
def test_the_connection_ends(sent_by_client: bytes, code: ErrorCode) -> None:
    connection = server()
    assert ending(connection, sent_by_client) == ("connection", code)
    assert connection.receive(ping(), NOW) == []


STREAM = {
    "§5.1 DATA behind the end": (WHOLE + data(1), CLOSED_STREAM),
    "§5.1 HEADERS behind the end": (WHOLE + headers(1), CLOSED_STREAM),
    "§6.3 PRIORITY of another size": (headers(1) + frame(frames.PRIORITY, 0, 1, b"1234"), SIZE),
    "RFC 7540 §5.3.1 a stream that depends on itself": (
        headers(1) + frame(frames.PRIORITY, 0, 1, priority(1)),
        PROTOCOL,
    ),
    "§6.9 WINDOW_UPDATE of 0": (headers(1) + window(1, 0), PROTOCOL),
    "§6.9.1 a window above its maximum": (headers(1) + window(1, (1 << 31) - 1), FLOW),
    "§8.1 header fields in the middle of a request": (headers(1) + headers(1, OK), PROTOCOL),
    "§8.1 pseudo-fields in trailers": (headers(1) + headers(1, flags=END | END_HEADERS), PROTOCOL),
    "§8.1.1 a content-length that is no number": (headers(1, request((b"content-length", b"x"))), PROTOCOL),
    "§8.1.1 a content-length without end": (headers(1, request((b"content-length", b"9" * 5000))), PROTOCOL),
    "§8.1.1 two content-lengths": (
        headers(1, request((b"content-length", b"1"), (b"content-length", b"2"))),
        PROTOCOL,
    ),
    "§8.1.1 more data than the content-length": (
        headers(1, request((b"content-length", b"4"))) + data(1, b"hello"),
        PROTOCOL,
    ),
    "§8.1.1 less data than the content-length": (
        headers(1, request((b"content-length", b"6"))) + data(1, b"hello", END),
        PROTOCOL,
    ),
    "§8.1.1 less data than the content-length, and trailers": (
        headers(1, request((b"content-length", b"6"))) + data(1, b"hello") + headers(1, OK, END | END_HEADERS),
        PROTOCOL,
    ),
    "§8.1.1 no data and a content-length": (
        headers(1, request((b"content-length", b"6")), END | END_HEADERS),
        PROTOCOL,
    ),
    "§8.2.1 a name in upper case": (headers(1, request((b"Te", b"trailers"))), PROTOCOL),
    "§8.2.1 an empty name": (headers(1, request((b"", b"x"))), PROTOCOL),
    "§8.2.1 a line end in a value": (headers(1, request((b"a", b"x\ny"))), PROTOCOL),
    "§8.2.1 an empty value of a pseudo-field": (headers(1, encode((*POST[1:], (b":method", b"")))), PROTOCOL),
    "§8.2.2 a field of one connection": (headers(1, request((b"connection", b"close"))), PROTOCOL),
    "§8.2.2 te for HTTP/1": (headers(1, request((b"te", b"gzip"))), PROTOCOL),
    "§8.3 an unknown pseudo-field": (headers(1, encode((*POST, (b":x", b"y")))), PROTOCOL),
    "§8.3 a response's pseudo-field": (headers(1, encode((*POST, (b":status", b"200")))), PROTOCOL),
    "§8.3 a pseudo-field behind others": (headers(1, encode(((b"a", b"b"), *POST))), PROTOCOL),
    "§8.3 a pseudo-field twice": (headers(1, encode((*POST, POST[0]))), PROTOCOL),
    "§8.3.1 no method": (headers(1, without(b":method")), PROTOCOL),
    "§8.3.1 no scheme": (headers(1, without(b":scheme")), PROTOCOL),
    "§8.3.1 no path": (headers(1, without(b":path")), PROTOCOL),
    "§8.3.1 an empty path": (headers(1, encode((*POST[:2], (b":path", b"")))), PROTOCOL),
    "§8.5 CONNECT with a path": (headers(1, encode(((b":method", b"CONNECT"), *POST[1:]))), PROTOCOL),
}  # fmt: skip


@pytest.mark.parametrize(("sent_by_client", "code"), STREAM.values(), ids=STREAM.keys())
def test_the_stream_ends_and_the_connection_goes_on(sent_by_client: bytes, code: ErrorCode) -> None:
    connection = server()
    assert ending(connection, sent_by_client) == ("stream", code)
    assert not connection.streams
    assert kinds(connection.receive(headers(3), NOW)) == [HEADERS]


@pytest.mark.parametrize(
    "allowed",
    [
        headers(1, flags=END | END_HEADERS) + window(1, 5) + frame(frames.PRIORITY, 0, 1, priority(0)),
        frame(frames.PRIORITY, 0, 7, priority(0)),
        frame(0x42, 0xFF, 0, b"unknown"),
        settings((0x42, 1)),
        headers(1, b"\x02" + priority(0) + REQUEST + b"xx", PADDED | PRIORITIZED | END_HEADERS),
        headers(1, request((b"content-length", b"5"))) + data(1, b"\x02helloxx", PADDED | END),
        headers(1, encode(((b":method", b"CONNECT"), (b":authority", b"h:1")))),
        ping(flags=ACK),
    ],
    ids=[
        "frames for a half-closed stream",
        "PRIORITY on an idle stream",
        "an unknown frame",
        "an unknown setting",
        "padding and priority",
        "padding is not part of the content-length",
        "CONNECT",
        "an answer to no ping",
    ],
)
def test_what_is_allowed_ends_nothing(allowed: bytes) -> None:
    assert ending(server(), allowed) is None


@pytest.mark.parametrize(
    "begins", [b"GET / HTTP/1.1\r\n", b"PRI * HTTP/2.0\r\n\r\nXX", frames.PREFACE + ping()]
)
def test_who_does_not_speak_http2_is_disconnected_at_the_first_wrong_byte(begins: bytes) -> None:
    connection = Http2Connection(client=False)
    assert ending(connection, begins) == ("connection", PROTOCOL)


def test_frames_on_their_way_to_a_stream_that_this_end_has_reset_are_ignored() -> None:
    """Also for the oldest of thousands, and their header blocks still change the table."""
    connection = client()
    streams = [connection.sender.open() for _ in range(5000)]
    for stream in streams:
        connection.sender.send_headers(stream, REQUEST)
        connection.sender.reset(stream, ErrorCode.CANCEL)
    indexed = b"\x40\x01a\x01b"
    late = (
        headers(1, RESPONSE + indexed) + data(1, b"late") + window(1, 9) + reset(1) + headers(9999, RESPONSE)
    )
    assert connection.receive(late, NOW) == []
    connection.sender.send_headers(connection.sender.open(), REQUEST)
    ((kind, _, fields, _),) = connection.receive(headers(10_001, RESPONSE + b"\xbe"), NOW)
    assert kind == HEADERS
    assert fields.fields[-1] == (b"a", b"b")


def test_a_refused_streams_body_is_ignored() -> None:
    connection = server(streams_max=1)
    begun(connection)
    refused = headers(3) + data(3, b"hello") + data(3, b"", END)
    assert ending(connection, refused) == ("stream", ErrorCode.REFUSED_STREAM)
    assert kinds(connection.receive(data(1, b"x"), NOW)) == [DATA]


def test_a_refused_streams_body_is_ignored_after_the_client_has_skipped_an_id() -> None:
    connection = server(streams_max=1)
    begun(connection)
    assert ending(connection, headers(3)) == ("stream", ErrorCode.REFUSED_STREAM)
    assert ending(connection, headers(7)) == ("stream", ErrorCode.REFUSED_STREAM)
    assert ending(connection, data(3, b"late")) is None
    assert ending(connection, data(5, b"never opened")) == ("connection", PROTOCOL)


def test_interim_responses_are_no_responses() -> None:
    """§8.1."""
    connection = client()
    stream = connection.sender.open()
    connection.sender.send_headers(stream, REQUEST)
    interim = headers(1, encode(((b":status", b"103"),)))
    events = connection.receive(interim + headers(1, RESPONSE), NOW)
    assert [(kind, value.fields[0][1]) for kind, _, value, _ in events] == [(HEADERS, b"200")]


def test_a_peer_with_a_smaller_header_table_hears_that_this_end_uses_none() -> None:
    """RFC 7541 §4.2."""
    connection = client((frames.HEADER_TABLE_SIZE, 0))
    for _ in range(2):
        connection.sender.send_headers(connection.sender.open(), REQUEST)
    assert [block for _, block in sent(connection, frames.HEADERS)] == [b"\x20" + REQUEST, REQUEST]


def test_a_long_header_block_is_sent_in_frames_of_the_peers_size() -> None:
    """§6.10."""
    connection, peer = client(), server()
    block = encode((*POST, (b"long", b"x" * 50_000)))
    connection.sender.send_headers(connection.sender.open(), block, end=True)
    output = connection.sender.take_output()
    assert [(kind, flags) for kind, flags, _, _ in split(output)] == [
        (frames.HEADERS, END),
        (frames.CONTINUATION, 0),
        (frames.CONTINUATION, 0),
        (frames.CONTINUATION, END_HEADERS),
    ]
    ((kind, _, fields, ended),) = peer.receive(output, NOW)
    assert (kind, fields.fields[-1], ended) == (HEADERS, (b"long", b"x" * 50_000), True)


def split(output: bytes) -> list[Any]:
    connection = client()
    connection.sender.output.append(output)
    return written(connection)


# The end of a connection. §6.8.


def test_a_draining_server_serves_what_was_on_its_way() -> None:
    connection = server()
    connection.control.drain()
    (_, _, _, announced), (kind, _, _, payload) = written(connection)
    assert announced[:4] == b"\x7f\xff\xff\xff"
    assert kind == frames.PING
    stream = begun(connection)
    events = connection.receive(ping(payload, ACK), NOW)
    assert len(events) == 1
    ((_, final),) = sent(connection, frames.GOAWAY)
    assert final[:4] == b"\x00\x00\x00\x01"
    assert ending(connection, headers(3)) == ("stream", ErrorCode.REFUSED_STREAM)
    connection.sender.send_headers(stream, RESPONSE)
    assert written(connection)


def test_a_client_hears_which_streams_its_server_has_not_seen() -> None:
    connection = client()
    connection.sender.open()
    events = connection.receive(goaway(0, ErrorCode.ENHANCE_YOUR_CALM), NOW)
    assert events == [(GOING_AWAY, None, (0, ErrorCode.ENHANCE_YOUR_CALM, ""), False)]
    assert connection.sender.going_away


def test_a_client_takes_a_new_connection_when_stream_numbers_run_out() -> None:
    """§5.1.1."""
    connection = client()
    connection.sender.last_local_stream_id = frames.STREAM_ID_MAX - 4
    connection.sender.open()
    assert not connection.sender.going_away
    connection.sender.open()
    assert connection.sender.going_away


def test_an_unknown_code_means_an_internal_error() -> None:
    """§7."""
    connection = server()
    stream = begun(connection)
    assert connection.receive(reset(1, 999), NOW) == [(RESET, stream, ErrorCode.INTERNAL_ERROR, True)]


def test_pings_that_follow_closely_are_answered_at_a_pace() -> None:
    connection = server(ping_delay_seconds=0.1)

    def answers(payload: bytes, after: float) -> list[bytes]:
        connection.receive(ping(payload * 8), NOW + after)
        return [each[:1] for _, each in sent(connection, frames.PING)]

    assert answers(b"a", 0) == [b"a"]
    assert answers(b"b", 0.01) == []
    # At most one is held.
    assert answers(b"c", 0.02) == [b"b", b"c"]
    assert answers(b"d", 1) == [b"d"]


@pytest.mark.parametrize(
    ("last", "expected"), [(b"", None), (b"x", ("stream", ErrorCode.FLOW_CONTROL_ERROR))]
)
def test_only_an_empty_frame_passes_a_negative_window(last: bytes, expected: object) -> None:
    """Source: RFC 9113 §6.9.1, §6.9.3."""
    connection = Http2Connection(client=False, limits=Http2Limits(stream_window_bytes=64))
    connection.receive(frames.PREFACE + settings() + headers(1) + data(1, bytes(1000)), NOW)
    connection.receive(frame(frames.SETTINGS, frames.ACK, 0), NOW)
    assert ending(connection, data(1, last, frames.END_STREAM)) == expected
