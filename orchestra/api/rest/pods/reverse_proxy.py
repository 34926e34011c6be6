"""One HTTP request and its response, between a client of the proxy and a port. Both bodies are streamed."""

import asyncio
import zlib
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import Final
from urllib.parse import quote

import h11

from orchestra.aio.pipes import Pipe
from orchestra.aio.rpc.web import Headers, HttpRequest
from orchestra.aio.waiting import first_of
from orchestra.api.requests.http_responses import ZLIB_WBITS_BY_ENCODING, headers_of, next_event
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.tunnel import ByteStream, TlsTunnel, tunnel_to
from orchestra.api.rest.calls import Call
from orchestra.api.rest.pods.link_rewriting import HtmlRewriter, Links
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.filters.guard import TOKEN_PROTOCOL

# Source: RFC 9110 §7.6.1.
_OF_ONE_HOP: Final = frozenset(
    [
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ]
)
# The caller's credentials are for the master alone. The others are replaced.
_NOT_PASSED: Final = (
    "authorization",
    "expect",
    "cookie",
    "sec-websocket-protocol",
    "x-forwarded-for",
    "x-forwarded-uri",
)
_IN_URLS: Final = "".join(map(chr, range(0x21, 0x7F)))
# A page is rewritten in pieces of this size, between which other tasks run.
_PAGE_BYTES: Final = 32 << 10


async def exchange(
    call: Call, pod_streams: PodStreams, asked: streams.StreamRequest, scheme: str, prefix: str, address: str
) -> None:
    """Sends the request to a port, and its response to the client. `prefix` is the path of the proxy.

    Raises: ApiError, and ConnectionError if the response breaks off.
    """
    request = call.request
    http = h11.Connection(h11.CLIENT)
    host = f"[{address}]" if ":" in address else address
    links = Links(prefix, request.header("host"), (host, f"{host}:{asked.port.port}"))
    first = b"" if request.header("upgrade") else await request.read()
    head = _head(http, call, prefix, host, has_body=bool(first))
    try:
        async with tunnel_to(pod_streams, asked, Pipe()) as tunnel:
            port: ByteStream = tunnel
            if scheme == "https":
                port = secured = TlsTunnel(tunnel)
                await secured.handshake()
            await port.write(head)
            await first_of(_send_body(request, first, http, port), _answer(request, http, port, links))
    except (BadRequest, OSError, h11.ProtocolError, zlib.error) as error:
        if request.has_begun:
            raise ConnectionAbortedError("the response has broken off") from error
        raise Unavailable(f"error trying to reach service: {str(error)[:300]}") from None


def escaped(target: str) -> str:
    """Returns a path or a query, as the client sent it, in the characters that HTTP/1.1 takes."""
    return quote(target, _IN_URLS, "latin-1")


def passed_headers(request: HttpRequest, uri: str) -> list[tuple[str, str]]:
    """Returns the headers that a proxy passes on. `uri` is the path that the client has asked for."""
    headers = [
        (name, value)
        for name, value in end_to_end(request.headers)
        if name not in _NOT_PASSED and not name.startswith("impersonate-")
    ]
    protocols = request.values("sec-websocket-protocol")
    client = request.peer().rpartition(":")[0].strip("[]")
    added = {
        # HTTP/2 may send each cookie as a header of its own.
        "cookie": "; ".join(value for name, value in request.headers if name == "cookie"),
        "sec-websocket-protocol": ", ".join(each for each in protocols if TOKEN_PROTOCOL not in each),
        "x-forwarded-for": ", ".join((*request.values("x-forwarded-for"), client)),
        "x-forwarded-uri": uri,
        "upgrade": request.header("upgrade"),
    }
    return headers + [(name, value) for name, value in added.items() if value]


def _head(http: h11.Connection, call: Call, prefix: str, host: str, *, has_body: bool) -> bytes:
    request = call.request
    target = call.target
    path = escaped(target.rest or "/")
    query = escaped(f"?{target.query.raw}" if target.query.raw else "")
    headers = passed_headers(request, prefix + path)
    is_chunked = has_body and not any(name == "content-length" for name, _ in headers)
    added = {
        "host": "" if any(name == "host" for name, _ in headers) else host,
        "transfer-encoding": "chunked" * is_chunked,
        "connection": "Upgrade" if request.header("upgrade") else "close",
    }
    headers += [(name, value) for name, value in added.items() if value]
    fields = [(name.title().encode(), value.strip().encode()) for name, value in headers]
    try:
        return http.send(h11.Request(method=request.method, target=path + query, headers=fields))
    except h11.LocalProtocolError as error:
        raise BadRequest(f"the request cannot be passed on: {str(error)[:300]}") from None


def end_to_end(headers: Headers) -> list[tuple[str, str]]:
    """Leaves out the headers that are about one connection."""
    dropped = set(_OF_ONE_HOP)
    for name, value in headers:
        if name == "connection":
            dropped.update(each.strip().lower() for each in value.split(","))
        elif name == "transfer-encoding":
            dropped.add("content-length")
    return [(name, value) for name, value in headers if name not in dropped]


async def _send_body(request: HttpRequest, data: bytes, http: h11.Connection, port: ByteStream) -> None:
    """Never returns, because the response decides when the exchange ends."""
    while data:
        await port.write(http.send(h11.Data(data)))
        data = await request.read()
    if end := http.send(h11.EndOfMessage()):
        await port.write(end)
    await asyncio.Event().wait()


async def _answer(request: HttpRequest, http: h11.Connection, port: ByteStream, links: Links) -> None:
    while not isinstance(head := await next_event(http, port), h11.Response):
        if isinstance(head, h11.InformationalResponse) and head.status_code == 101:
            await splice(request, headers_of(head), http.trailing_data[0], port)
            return
    headers = [
        (name, links.rewrite(value.encode()).decode() if name == "location" else value)
        for name, value in end_to_end(headers_of(head))
    ]
    found = dict(headers)
    body = _body(http, port)
    encoding = found.get("content-encoding", "").lower()
    is_page = found.get("content-type", "").partition(";")[0].strip().lower() == "text/html"
    if is_page and head.status_code != 206 and (not encoding or encoding in ZLIB_WBITS_BY_ENCODING):
        headers = [each for each in headers if each[0] not in ("content-length", "content-encoding")]
        body = _rewritten(body, links, encoding)
    await request.begin(head.status_code, headers)
    async for data in body:
        await request.write(data)


async def _body(http: h11.Connection, port: ByteStream) -> AsyncIterator[bytes]:
    while isinstance(event := await next_event(http, port), h11.Data):
        yield bytes(event.data)


async def _rewritten(body: AsyncIterator[bytes], links: Links, encoding: str) -> AsyncIterator[bytes]:
    page = HtmlRewriter(links)
    unpacker = zlib.decompressobj(ZLIB_WBITS_BY_ENCODING[encoding]) if encoding else None

    def pieces(data: bytes) -> Iterator[bytes]:
        if unpacker is None:
            yield from (data[at : at + _PAGE_BYTES] for at in range(0, len(data), _PAGE_BYTES))
            return
        while not unpacker.eof and (piece := unpacker.decompress(data, _PAGE_BYTES)):
            yield piece
            data = unpacker.unconsumed_tail

    async for data in body:
        for piece in pieces(data):
            yield page.feed(piece)
            await asyncio.sleep(0)
    yield page.feed(b"")


async def splice(request: HttpRequest, headers: Headers, early: bytes, port: ByteStream) -> None:
    """Switches protocols as the port has, and carries bytes both ways. `early` has come with its headers."""
    await request.switch(headers)
    await request.write(early)
    await first_of(_copy(request, port), _copy(port, request))


async def _copy(source: ByteStream, sink: ByteStream) -> None:
    with suppress(ConnectionError):
        while data := await source.read():
            await sink.write(data)
