"""The limits and the framing of HTTP/1.1 connections."""

import asyncio

import h11
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.http1 import BadHead, Connection, NoHead, ServerConnection

LIMIT = 4096


def head(*headers: str, line: str = "GET /metrics HTTP/1.1") -> bytes:
    return "\r\n".join((line, "Host: a", *headers, "", "")).encode("latin-1")


def serving(data: bytes) -> ServerConnection:
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    reader.feed_eof()
    return ServerConnection(reader.read, LIMIT)


@pytest.mark.parametrize(
    ("request_head", "status"),
    [
        (head(line="GET /metrics"), 400),
        (head(line="PRI * HTTP/2.0"), 400),
        (head(line="CONNECT /healthz HTTP/1.1"), 400),
        (head(line="GET /\xe4 HTTP/1.1"), 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (head("Content-Length : 5"), 400),
        (head("Content-Length: 0", "Content-Length: 5"), 400),
        (head(*["A: b"] * 100), 400),
        (head("A: " + "b" * LIMIT), 431),
    ],
    ids=lambda value: repr(value)[:45],
)
async def test_a_malformed_request_is_refused(request_head, status):
    http = serving(request_head)
    with pytest.raises(BadHead) as raised:
        await http.read_request()
    assert http.text(raised.value.status, str(raised.value)).startswith(b"HTTP/1.1 %d " % status)


async def test_pipelined_requests_are_answered_in_turn():
    http = serving(head("A: b", "a: c", line="HEAD /one HTTP/1.1") + head("Content-Length: 0"))
    assert await http.read_request() == ("HEAD", "/one", {"host": "a", "a": "b,c"})
    assert http.response(200, {}, b"body", close=False) == b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n"
    assert (await http.read_request()).target == "/metrics"
    assert http.response(200, {}, b"body", close=False).endswith(b"\r\n\r\nbody")
    assert http.keeps_alive
    with pytest.raises(NoHead):
        await http.read_request()


@pytest.mark.parametrize("header", ["Content-Length: 5", "Transfer-Encoding: chunked", "Connection: Close"])
async def test_a_body_is_never_taken_for_the_next_request(header):
    http = serving(head(header) + head())
    await http.read_request()
    assert b"Connection: close" in http.response(200, {}, b"", close=False)
    assert not http.keeps_alive


@pytest.mark.parametrize(("version", "body"), [("1.1", b"2\r\nab\r\n0\r\n\r\n"), ("1.0", b"ab")])
async def test_a_stream_is_chunked_if_the_client_understands_that(version, body):
    http = serving(head(line=f"GET / HTTP/{version}"))
    await http.read_request()
    http.head(200, {})
    assert http.piece(b"") + http.piece(b"ab") + http.end() == body


def body_of(response: bytes, piece_bytes: int) -> bytes:
    http = Connection(h11.CLIENT)
    http.send(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
    body = b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            http.receive_data(response[:piece_bytes])
            response = response[piece_bytes:]
        elif isinstance(event, h11.Data):
            body += event.data
    return body


@pytest.mark.parametrize("piece_bytes", [1, 200, 10_000])
@pytest.mark.parametrize("gap", [b" " * 300, b"\n " * 300], ids=["spaces", "folded"])
@pytest.mark.parametrize("before", [b"", b"Transfer-Encoding: chunked\r\n\r\n0\r\n"], ids=["head", "trailer"])
def test_a_long_gap_in_a_header_never_reaches_the_parser(before, gap, piece_bytes):
    with pytest.raises(h11.RemoteProtocolError, match="too much white space"):
        body_of(b"HTTP/1.1 200 OK\r\n%bA:%b\0\r\n\r\n" % (before, gap), piece_bytes)


@pytest.mark.parametrize("piece_bytes", [1, 200, 10_000])
def test_a_long_gap_after_a_chunks_size_never_reaches_the_parser(piece_bytes):
    response = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5;a%b\nb\r\n" % (b" " * 300)
    with pytest.raises(h11.RemoteProtocolError, match="too much white space"):
        body_of(response, piece_bytes)


@given(st.lists(st.sampled_from([b":", b"a", b"\r\n", b" " * 255, b" " * 300])), st.integers(1, 1000))
def test_a_body_may_have_any_gaps(parts, piece_bytes):
    body = b"".join(parts)
    assert body_of(b"HTTP/1.1 200 OK\r\n\r\n" + body, piece_bytes) == body
    chunks = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in (*parts, b""))
    assert body_of(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks, piece_bytes) == body
