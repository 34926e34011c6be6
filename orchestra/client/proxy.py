"""Sends one HTTP request to a pod or a Service, like Kubernetes' `proxy` subresource.

The request is tunneled through the API server as a port-forward, so the caller needs no network route to
pods.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

import h11

from orchestra.aio import http1
from orchestra.base.errors import BadRequest, DeadlineExceeded, Unavailable
from orchestra.base.system.trusted_authorities import unverified_context
from orchestra.client.client import Client
from orchestra.client.exchange import PIECE_BYTES, Exchange
from orchestra.client.forward import pump
from orchestra.client.proxy_target import keep_awake, pod_port, service_endpoint
from orchestra.objects.network.proxy_targets import parse_target

TIMEOUT_S: Final = 60.0
LIMIT_BYTES: Final = 64 << 20


@dataclass(frozen=True, slots=True)
class ProxyResponse:
    """The complete HTTP response of a pod."""

    status: int
    reason: str
    # The headers in the order in which they came, with names in lower case.
    headers: tuple[tuple[str, str], ...]
    body: bytes


async def proxy_request(
    client: Client,
    kind: str,
    namespace: str,
    target: str,
    path: str = "/",
    *,
    method: str = "GET",
    headers: Mapping[str, str] | None = None,
    body: bytes = b"",
    timeout: float = TIMEOUT_S,
    limit_bytes: int = LIMIT_BYTES,
) -> ProxyResponse:
    """Sends a request once, and returns the response whatever its status.

        response = await proxy_request(client, "services", "default", "web:http", "/healthz")

    `kind` is "pods" or "services". `target` is NAME, NAME:PORT or SCHEME:NAME:PORT, where the last form may
    have an empty port, as in "https:web:". `path` is percent-encoded, and includes the query.

    `timeout` limits the whole request in seconds, and `limit_bytes` the response's body. Raises: ApiError.
    """
    if kind not in ("pods", "services"):
        raise BadRequest(f'only "pods" and "services" have a proxy, got "{kind}"')
    parsed = parse_target(target)
    http = http1.Connection(h11.CLIENT)
    request = _encode_request(http, method, path, {"Host": parsed.name, **(headers or {})}, body)
    try:
        async with asyncio.timeout(timeout), AsyncExitStack() as stack:
            if kind == "pods":
                pod = parsed.name
                port = await pod_port(client, namespace, parsed)
            else:
                # If this Service's workload can scale to zero, start it and keep it running until the request
                # ends.
                await keep_awake(client, namespace, parsed.name, stack)
                pod, port = await service_endpoint(client, namespace, parsed)
            async with client.connect(namespace, pod, port) as tunnel, _as_socket(tunnel) as sock:
                tls = {"ssl": unverified_context(), "server_hostname": ""} if parsed.scheme == "https" else {}
                reader, writer = await asyncio.open_connection(sock=sock, **tls)  # type: ignore[arg-type]
                try:
                    writer.write(request)
                    return await _read_response(http, reader, limit_bytes)
                finally:
                    writer.transport.abort()
    except TimeoutError:
        raise DeadlineExceeded(f"{kind}/{target} gave no complete response within {timeout:g}s") from None
    except (OSError, h11.RemoteProtocolError) as error:
        why = str(error)[:200] or "it closed the connection"
        raise Unavailable(f"{kind}/{target} gave no valid {parsed.scheme.upper()} response: {why}") from error


def _encode_request(
    http: h11.Connection, method: str, path: str, headers: Mapping[str, str], body: bytes
) -> bytes:
    fields = {name.title(): value for name, value in headers.items()} | {"Connection": "close"}
    if (body or method in ("POST", "PUT", "PATCH")) and "Transfer-Encoding" not in fields:
        fields["Content-Length"] = str(len(body))
    try:
        head = h11.Request(method=method, target="/" + path.removeprefix("/"), headers=list(fields.items()))
        return http.send(head) + (http.send(h11.Data(body)) if body else b"") + http.send(h11.EndOfMessage())
    except (h11.LocalProtocolError, UnicodeError) as error:
        raise BadRequest(f"invalid HTTP request (use ASCII, and percent-encode the path): {error}") from None


async def _read_response(
    http: h11.Connection, reader: asyncio.StreamReader, limit_bytes: int
) -> ProxyResponse:
    head = None
    body = bytearray()
    while True:
        event = http.next_event()
        if event is h11.NEED_DATA:
            data = await reader.read(PIECE_BYTES)
            if not data and head is None:
                raise ConnectionResetError
            http.receive_data(data)
        elif event is h11.PAUSED:
            raise BadRequest("the pod switched to another protocol: use port-forward for that")
        elif isinstance(event, h11.Response):
            head = event
        elif isinstance(event, h11.Data):
            body += event.data
            if len(body) > limit_bytes:
                raise BadRequest(f"the response is longer than {limit_bytes} bytes: use port-forward for it")
        elif head is not None:
            # The event is h11.EndOfMessage: the response is complete.
            headers = tuple((name.decode(), value.decode("latin-1")) for name, value in head.headers)
            return ProxyResponse(head.status_code, head.reason.decode("latin-1"), headers, bytes(body))


@asynccontextmanager
async def _as_socket(tunnel: Exchange) -> AsyncIterator[socket.socket]:
    """Wraps the tunnel to the pod in a socket, since asyncio speaks TLS only on sockets. Raises: ApiError."""
    http_side, tunnel_side = socket.socketpair()
    with http_side, tunnel_side:
        reader, writer = await asyncio.open_connection(sock=tunnel_side)
        pumping = asyncio.create_task(pump(reader, writer, tunnel))
        pumping.add_done_callback(lambda _: writer.close())
        try:
            yield http_side
        finally:
            pumping.cancel()
            writer.transport.abort()
            await asyncio.wait([pumping])
            # Raise the tunnel's error, so that a truncated body is not taken as complete. A ConnectionError
            # only means that we have closed the socket pair.
            with suppress(ConnectionError, asyncio.CancelledError):
                pumping.result()
