"""Sends a scenario's requests to one proxy. `scenarios/README.md` explains how a request is written."""

import asyncio
import base64
import contextlib
import re
import ssl
from dataclasses import dataclass, field

import h2.config
import h2.connection
import h2.events
from cryptography import x509

from tests.integration.features.ingress.haproxy import tls_peers
from tests.integration.features.ingress.peers.messages import Message, chunked, read_body, read_head
from tests.integration.features.ingress.peers.objects import IDENTITIES

CLIENT_ADDRESS = "127.2.0.1"
_REQUEST_LINE = re.compile(r"(?:([A-Z]+) )?(?:(https?)://([^/]*))?(.*)", re.DOTALL)
_WEBSOCKET_HEADERS = [
    ("Connection", "Upgrade"),
    ("Upgrade", "websocket"),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ("Sec-WebSocket-Version", "13"),
]


@dataclass
class Request:
    message: Message
    host: str
    is_secure: bool
    # The parts that begin with "@".
    options: dict[str, str]


@dataclass
class Outcome:
    """The client's observations. `response` is None if the connection ended without a whole response."""

    response: Message | None = None
    certificate: str = ""
    interim_statuses: list[str] = field(default_factory=list)


def parse_request(scenario: str, text: str) -> Request:
    # Other characters than ASCII are sent as UTF-8.
    first, *parts = text.encode().decode("latin-1").split(" | ")
    method, scheme, host, target = _REQUEST_LINE.fullmatch(first).groups()
    host = host or f"{scenario}.test"
    fields = [(name, value.strip(" ")) for name, _, value in (each.partition(":") for each in parts)]
    options = {name[1:]: value for name, value in fields if name.startswith("@")}
    headers = [each for each in fields if not each[0].startswith("@")]
    if "no-host" not in options:
        headers.insert(0, ("Host", host))
    if "user" in options:
        headers.append(("Authorization", f"Basic {base64.b64encode(options['user'].encode()).decode()}"))
    if "websocket" in options:
        headers += _WEBSOCKET_HEADERS
    if "long-header" in options:
        headers.append(("x-long", "x" * int(options["long-header"])))
    body = b"x" * int(options.get("body", "0"))
    if "chunked" in options:
        headers.append(("Transfer-Encoding", "chunked"))
    elif "body" in options:
        headers.append(("Content-Length", str(len(body))))
    line = f"{method or 'GET'} {options.get('target', target)} HTTP/{options.get('version', '1.1')}"
    return Request(Message(line, headers, body), host, scheme == "https", options)


async def _exchange_http1(
    request: Request, outcome: Outcome, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    message = request.message
    body = chunked(message.body) if "chunked" in request.options else message.body
    waits = bool(message.all("expect"))
    writer.write(message.head() + (b"" if waits else body))
    response = await read_head(reader)
    while response.line.split()[1] in ("100", "103"):
        outcome.interim_statuses.append(response.line.split()[1])
        if waits:
            writer.write(body)
            waits = False
        response = await read_head(reader)
    status = response.line.split()[1]
    if status == "101":
        writer.write(b"ping")
        response.body = await reader.readexactly(4)
    elif status not in ("204", "304") and not message.line.startswith("HEAD "):
        response.body = await read_body(reader, response, may_end_with_close=True)
    outcome.response = response


async def _exchange_http2(
    request: Request, outcome: Outcome, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """The request's body has to fit into one frame."""
    message = request.message
    method, target, _ = message.line.split()
    headers = [(":method", method), (":scheme", "https"), (":authority", request.host), (":path", target)]
    headers += [(name.lower(), value) for name, value in message.headers if name != "Host"]
    connection = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="latin-1"))
    connection.initiate_connection()
    connection.send_headers(1, headers, end_stream=not message.body)
    if message.body:
        connection.send_data(1, message.body, end_stream=True)
    response = Message("", [])
    while True:
        writer.write(connection.data_to_send())
        data = await reader.read(65536)
        if not data:
            return
        for event in connection.receive_data(data):
            if isinstance(event, h2.events.ResponseReceived):
                (_, status), *response.headers = event.headers
                response.line = f"HTTP/2 {status}"
            elif isinstance(event, h2.events.DataReceived):
                response.body += event.data
                connection.acknowledge_received_data(event.flow_controlled_length, 1)
            elif isinstance(event, h2.events.StreamEnded):
                outcome.response = response
                return
            elif isinstance(event, h2.events.StreamReset):
                return


async def _start_tls(request: Request, outcome: Outcome, writer: asyncio.StreamWriter) -> None:
    context = tls_peers.client(IDENTITIES.get(request.options.get("certificate")))
    context.set_alpn_protocols(["h2" if "http2" in request.options else "http/1.1"])
    await writer.start_tls(
        context, server_hostname=request.options.get("sni", request.host.partition(":")[0])
    )
    presented = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    certificate = x509.load_der_x509_certificate(presented)
    is_ours = certificate.issuer == IDENTITIES["ca"].subject
    outcome.certificate = certificate.subject.rfc4514_string() if is_ours else "the default"


async def send(address: str, request: Request) -> Outcome:
    """Sends a request on a new connection."""
    outcome = Outcome()
    port = 443 if request.is_secure else 80
    source = (request.options.get("from", CLIENT_ADDRESS), 0)
    reader, writer = await asyncio.open_connection(address, port, local_addr=source, limit=2**20)
    with (
        contextlib.suppress(ConnectionError, ssl.SSLError, asyncio.IncompleteReadError),
        contextlib.closing(writer),
    ):
        if "proxy-protocol" in request.options:
            writer.write(f"PROXY TCP4 {request.options['proxy-protocol']}\r\n".encode())
        if request.is_secure:
            await _start_tls(request, outcome, writer)
        exchange = _exchange_http2 if "http2" in request.options else _exchange_http1
        async with asyncio.timeout(30):
            await exchange(request, outcome, reader, writer)
    return outcome
