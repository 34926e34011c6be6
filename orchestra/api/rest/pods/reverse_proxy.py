"""The HTTP reverse proxy behind `pods/proxy`, `services/proxy` and `nodes/proxy`.

It sends one request as HTTP/1.1 to the backend, a port of a pod or a node. The request goes through a tunnel
that the node's agent provides. Both bodies are streamed, and links in HTML are rewritten.
"""

import asyncio
import zlib
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import Final
from urllib.parse import quote

import h11

from orchestra.aio import http1
from orchestra.aio.pipes import Pipe
from orchestra.aio.rpc.web import Headers, HttpRequest
from orchestra.aio.waiting import first_of
from orchestra.api.requests.http_responses import ZLIB_WBITS_BY_ENCODING, headers_of, next_event
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.tunnel import ByteStream, TlsTunnel, tunnel_to
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.link_rewriting import HtmlRewriter, UrlRewriter
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.filters.web_context import TOKEN_PROTOCOL

# Source: RFC 9110 §7.6.1.
_HOP_BY_HOP_HEADERS: Final = frozenset(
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
# Request headers that are not copied. `authorization` is for the API server alone, and `expect` concerns only
# the client's connection. `forwarded_headers` computes new values for the remaining four.
_NOT_COPIED_HEADERS: Final = (
    "authorization",
    "expect",
    "cookie",
    "sec-websocket-protocol",
    "x-forwarded-for",
    "x-forwarded-uri",
)
# All printable ASCII characters except the space.
_URL_CHARACTERS: Final = "".join(map(chr, range(0x21, 0x7F)))
# An HTML page is rewritten in pieces of this size, between which other tasks run.
_HTML_PIECE_BYTES: Final = 32 << 10


async def proxy_request(
    call: RestCall,
    pod_streams: PodStreams,
    stream_request: streams.StreamRequest,
    scheme: str,
    prefix: str,
    address: str,
) -> None:
    """Sends the request to the port that `stream_request` names, and the response to the client.

    `prefix` is the request's path up to and including `/proxy`, and `address` is the backend's address.
    Raises: ApiError, and ConnectionError if the response is cut off.
    """
    request = call.request
    http = http1.Connection(h11.CLIENT)
    host = f"[{address}]" if ":" in address else address
    port = stream_request.port.port
    url_rewriter = UrlRewriter(
        prefix, proxy_host=request.header("host"), backend_hosts=(host, f"{host}:{port}")
    )
    first_chunk = b"" if request.header("upgrade") else await request.read()
    head = _request_head(http, call, prefix, host, has_body=bool(first_chunk))
    try:
        async with tunnel_to(pod_streams, stream_request, outbox=Pipe()) as tunnel:
            backend: ByteStream = tunnel
            if scheme == "https":
                tls = TlsTunnel(tunnel)
                await tls.handshake()
                backend = tls
            await backend.write(head)
            await first_of(
                _send_body(request, first_chunk, http, backend),
                _relay_response(request, http, backend, url_rewriter),
            )
    except (BadRequest, OSError, h11.ProtocolError, zlib.error) as error:
        # Once the response's headers have been sent, an error status is no longer possible.
        if request.has_begun:
            raise ConnectionAbortedError("the response was cut off") from error
        raise Unavailable(f"error trying to reach service: {str(error)[:300]}") from None


def escape_target(target: str) -> str:
    """Percent-encodes the characters of a path or a query that HTTP/1.1 does not allow. Escapes are kept."""
    return quote(target, _URL_CHARACTERS, "latin-1")


def forwarded_headers(request: HttpRequest, uri: str) -> list[tuple[str, str]]:
    """Returns the request headers that a proxy forwards. `uri` is the path that the client has requested."""
    headers = [
        (name, value)
        for name, value in end_to_end_headers(request.headers)
        if name not in _NOT_COPIED_HEADERS and not name.startswith("impersonate-")
    ]
    protocols = request.values("sec-websocket-protocol")
    client = request.peer().rpartition(":")[0].strip("[]")
    added = {
        # HTTP/2 may send each cookie as a header of its own.
        "cookie": "; ".join(value for name, value in request.headers if name == "cookie"),
        # A browser sends its bearer token in a WebSocket subprotocol, marked by the text TOKEN_PROTOCOL. The
        # backend must not see the token.
        "sec-websocket-protocol": ", ".join(each for each in protocols if TOKEN_PROTOCOL not in each),
        "x-forwarded-for": ", ".join((*request.values("x-forwarded-for"), client)),
        "x-forwarded-uri": uri,
        "upgrade": request.header("upgrade"),
    }
    return headers + [(name, value) for name, value in added.items() if value]


def _request_head(http: h11.Connection, call: RestCall, prefix: str, host: str, *, has_body: bool) -> bytes:
    """Returns the request line and the headers for the backend. Raises: BadRequest."""
    request = call.request
    target = call.target
    path = escape_target(target.path_suffix or "/")
    query = escape_target(f"?{target.query.raw}" if target.query.raw else "")
    headers = forwarded_headers(request, prefix + path)
    is_chunked = has_body and not any(name == "content-length" for name, _ in headers)
    added = {
        "host": "" if any(name == "host" for name, _ in headers) else host,
        "transfer-encoding": "chunked" if is_chunked else "",
        "connection": "Upgrade" if request.header("upgrade") else "close",
    }
    headers += [(name, value) for name, value in added.items() if value]
    fields = [(name.title().encode(), value.strip().encode()) for name, value in headers]
    try:
        return http.send(h11.Request(method=request.method, target=path + query, headers=fields))
    except h11.LocalProtocolError as error:
        raise BadRequest(f"the request cannot be passed on: {str(error)[:300]}") from None


def end_to_end_headers(headers: Headers) -> list[tuple[str, str]]:
    """Removes the hop-by-hop headers, which apply to only one connection."""
    dropped = set(_HOP_BY_HOP_HEADERS)
    for name, value in headers:
        if name == "connection":
            dropped.update(each.strip().lower() for each in value.split(","))
        elif name == "transfer-encoding":
            dropped.add("content-length")
    return [(name, value) for name, value in headers if name not in dropped]


async def _send_body(request: HttpRequest, data: bytes, http: h11.Connection, backend: ByteStream) -> None:
    """Sends the request's body, whose first chunk is `data`.

    It then waits until it is cancelled, because the response determines when the exchange ends.
    """
    while data:
        await backend.write(http.send(h11.Data(data)))
        data = await request.read()
    if end := http.send(h11.EndOfMessage()):
        await backend.write(end)
    await asyncio.Event().wait()


async def _relay_response(
    request: HttpRequest, http: h11.Connection, backend: ByteStream, url_rewriter: UrlRewriter
) -> None:
    """Relays the backend's response to the client. After a protocol upgrade, it relays bytes both ways."""
    head = await next_event(http, backend)
    while not isinstance(head, h11.Response):
        if isinstance(head, h11.InformationalResponse) and head.status_code == 101:
            await splice(request, headers_of(head), http.trailing_data[0], backend)
            return
        head = await next_event(http, backend)
    headers = [
        (name, url_rewriter.rewrite(value.encode()).decode() if name == "location" else value)
        for name, value in end_to_end_headers(headers_of(head))
    ]
    by_name = dict(headers)
    body = _read_body(http, backend)
    encoding = by_name.get("content-encoding", "").lower()
    is_html = by_name.get("content-type", "").partition(";")[0].strip().lower() == "text/html"
    # A partial response (206) cannot be rewritten, because that changes the offsets.
    if is_html and head.status_code != 206 and (not encoding or encoding in ZLIB_WBITS_BY_ENCODING):
        headers = [each for each in headers if each[0] not in ("content-length", "content-encoding")]
        body = _rewrite_page(body, url_rewriter, encoding)
    await request.begin(head.status_code, headers)
    async for data in body:
        await request.write(data)


async def _read_body(http: h11.Connection, backend: ByteStream) -> AsyncIterator[bytes]:
    event = await next_event(http, backend)
    while isinstance(event, h11.Data):
        yield bytes(event.data)
        event = await next_event(http, backend)


async def _rewrite_page(
    body: AsyncIterator[bytes], url_rewriter: UrlRewriter, encoding: str
) -> AsyncIterator[bytes]:
    """Yields an HTML page with its links rewritten. It is decompressed if it has a content encoding."""
    page = HtmlRewriter(url_rewriter)
    decompressor = zlib.decompressobj(ZLIB_WBITS_BY_ENCODING[encoding]) if encoding else None

    def pieces(data: bytes) -> Iterator[bytes]:
        if decompressor is None:
            yield from (data[at : at + _HTML_PIECE_BYTES] for at in range(0, len(data), _HTML_PIECE_BYTES))
            return
        while not decompressor.eof:
            piece = decompressor.decompress(data, _HTML_PIECE_BYTES)
            if not piece:
                return
            yield piece
            data = decompressor.unconsumed_tail

    async for data in body:
        for piece in pieces(data):
            yield page.feed(piece)
            await asyncio.sleep(0)
    yield page.feed(b"")


async def splice(request: HttpRequest, headers: Headers, early_bytes: bytes, backend: ByteStream) -> None:
    """Relays the backend's 101 Switching Protocols, and then copies bytes in both directions.

    `early_bytes` are those that were read from the backend together with its headers.
    """
    await request.switch(headers)
    await request.write(early_bytes)
    await first_of(_copy(request, backend), _copy(backend, request))


async def _copy(source: ByteStream, sink: ByteStream) -> None:
    with suppress(ConnectionError):
        while data := await source.read():
            await sink.write(data)
