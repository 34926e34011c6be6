"""The pods behind the proxies of the differential test. They record each request, and respond as it asks.

A request steers the response with these headers. The Service `auth` reads `auth-` in place of `reply-`, and
the Services `errors` and `mirror` read neither.

- `reply-status: 302`, or `close` for no response at all
- `reply-header: Name: value`, any number of times
- `reply-delay: SECONDS`
- `reply-size: BYTES`
- `reply-framing: chunked` or `close`
"""

import asyncio
import base64
import contextlib
import hashlib
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus

from tests.integration.features.ingress.haproxy import tls_peers
from tests.integration.features.ingress.peers.messages import Message, chunked, read_body, read_head
from tests.integration.features.ingress.peers.objects import DEAD_ADDRESS, ENDPOINTS, IDENTITIES

NAME_SERVER = "127.0.0.53"
_WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


@dataclass
class Received:
    service: str
    address: str
    request: Message


def _response(service: str, request: Message) -> tuple[Message, str]:
    """Returns the response and its framing."""
    prefix = {"auth": "auth", "errors": "none", "mirror": "none"}.get(service, "reply")
    status = int(request.get(f"{prefix}-status") or request.get("x-code", "200"))
    headers = [("served-by", service), ("Date", "Wed, 01 Jan 2020 00:00:00 GMT")]
    headers += [tuple(each.split(": ", 1)) for each in request.all(f"{prefix}-header")]
    if request.get("upgrade").lower() == "websocket" and service != "auth" and status == 200:
        digest = hashlib.sha1((request.get("sec-websocket-key") + _WEBSOCKET_GUID).encode()).digest()
        headers += [("Connection", "upgrade"), ("Upgrade", "websocket")]
        headers.append(("Sec-WebSocket-Accept", base64.b64encode(digest).decode()))
        return Message("HTTP/1.1 101 Switching Protocols", headers), "tunnel"
    if service == "secure":
        # nginx would reuse the connection for other routes, whatever their settings for TLS are.
        headers.append(("Connection", "close"))
    response = Message(f"HTTP/1.1 {status} {HTTPStatus(status).phrase}", headers)
    if status in (204, 304):
        return response, "none"
    if not response.all("content-type"):
        headers.append(("Content-Type", "text/plain"))
    response.body = f"from {service}".encode().ljust(int(request.get(f"{prefix}-size", "0")), b".")
    framing = request.get(f"{prefix}-framing", "length")
    if framing == "chunked" and request.line.endswith("/1.0"):
        framing = "close"
    headers.append(
        {
            "length": ("Content-Length", str(len(response.body))),
            "chunked": ("Transfer-Encoding", "chunked"),
            "close": ("Connection", "close"),
        }[framing]
    )
    return response, framing


async def _serve(
    journal: list[Received], service: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    prefix = "auth" if service == "auth" else "reply"
    is_steered = service not in ("errors", "mirror")
    ended = (OSError, asyncio.IncompleteReadError, asyncio.CancelledError)
    with contextlib.suppress(*ended), contextlib.closing(writer):
        while True:
            request = await read_head(reader)
            if request.get("expect").lower() == "100-continue":
                writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            request.body = await read_body(reader, request, may_end_with_close=False)
            if certificate := writer.get_extra_info("peercert"):
                request.headers.append(("tls-client", str(certificate["subject"])))
            journal.append(Received(service, writer.get_extra_info("sockname")[0], request))
            if is_steered:
                await asyncio.sleep(float(request.get(f"{prefix}-delay", "0")))
                if request.get(f"{prefix}-status") == "close":
                    return
            response, framing = _response(service, request)
            writer.write(response.head())
            if not request.line.startswith("HEAD "):
                writer.write(chunked(response.body) if framing == "chunked" else response.body)
            if framing == "tunnel":
                while data := await reader.read(100):
                    writer.write(data)
            if framing in ("close", "tunnel") or request.line.endswith("/1.0"):
                return


class _NameServer(asyncio.DatagramProtocol):
    """Resolves the name of a Service to its first endpoint, for the peers' requests to `auth-url` and the like."""

    def connection_made(self, transport) -> None:
        self._transport = transport

    def datagram_received(self, query: bytes, client) -> None:
        question = query[12 : query.index(b"\0", 12) + 5]
        service = question[1 : 1 + question[0]].decode()
        is_for_ipv4 = question[-4:-2] == b"\0\1"
        addresses = ENDPOINTS.get(service, [])[:1] if is_for_ipv4 else []
        header = query[:2] + bytes.fromhex(f"8180 0001 000{len(addresses)} 0000 0000")
        record = bytes.fromhex("c00c 0001 0001 0000003c 0004")
        answers = b"".join(record + bytes(map(int, each.split("."))) for each in addresses)
        self._transport.sendto(header + question + answers, client)


@contextlib.asynccontextmanager
async def running_backends() -> AsyncIterator[list[Received]]:
    """Yields the journal, to which each pod appends the requests that it receives."""
    journal: list[Received] = []
    secure = tls_peers.server(IDENTITIES["backend"], IDENTITIES["ca"])
    secure.verify_mode = ssl.CERT_OPTIONAL
    with contextlib.ExitStack() as stack:
        for service, addresses in ENDPOINTS.items():
            for address in set(addresses) - {DEAD_ADDRESS}:
                context = secure if service == "secure" else None
                serve = partial(_serve, journal, service)
                stack.callback(
                    (await asyncio.start_server(serve, address, 80, ssl=context, limit=2**20)).close
                )
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(_NameServer, (NAME_SERVER, 53))
        stack.callback(transport.close)
        yield journal
