"""Sends the HTTP GET request of a container's probe or lifecycle hook.

Responses are read only up to a size limit, and are parsed with the library h11. That library is imported at
the first request, so the agent never loads it on a node without HTTP probes.

Source: Kubernetes' pkg/probe/http, also for the error messages.
"""

import asyncio
import os
import re
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.system.trusted_authorities import unverified_context
from orchestra.base.versions import KUBERNETES_VERSION
from orchestra_agent.network.kernel import netns

_HEAD_BYTES_MAX = 64 << 10
# A body is read up to this size before the connection is closed, so that a server can finish a short one.
_BODY_BYTES_MAX = 10 << 10
_REDIRECTS_MAX = 10
_USER_AGENT = f"kube-probe/{KUBERNETES_VERSION.rpartition('.')[0]}"
_READ_BYTES = 16 << 10
# The characters that have to be percent-encoded in a request's path: spaces, and all but printable ASCII.
_UNSAFE = re.compile(r"[^!-~]")
_OWN_HEADERS = ("host", "content-length", "transfer-encoding")
_NO_LINE_BREAKS = str.maketrans("", "", "\r\n")
_HEAD_END = re.compile(rb"\r?\n\r?\n")
_STATUS_LINE = re.compile(rb"[ \t]*HTTP/\S*[ \t]+(\d{3})\s")
_LOCATION = re.compile(rb"^[ \t]*location[ \t]*:(.*)", re.IGNORECASE | re.MULTILINE)

# Opens a non-blocking TCP socket in the network namespace from which a probe connects to the given host.
SocketOpener = Callable[[str], Awaitable[socket.socket]]


class HttpFailure(OrchestraError):
    """The server could not be reached, or it sent no valid response."""


@dataclass(frozen=True, slots=True)
class ProbeUrl:
    """The URL that a probe or a hook requests."""

    scheme: str
    host: str
    port: int
    # The path includes the query.
    path: str

    def __str__(self) -> str:
        return f"{self.scheme}://{self.authority}{self.path}"

    @property
    def authority(self) -> str:
        """The host and the port, as the Host header has them."""
        return host_port(self.host, self.port)

    def join(self, location: str) -> "ProbeUrl":
        """Returns the URL to which a redirect from this one leads. Raises: ValueError."""
        from urllib.parse import urljoin, urlsplit

        parts = urlsplit(urljoin(str(self), location))
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        port = parts.port or (443 if parts.scheme == "https" else 80)
        return ProbeUrl(parts.scheme, parts.hostname or "", port, path)


class _Response:
    """Parses a response incrementally, and keeps its status code, Location header and body.

    The head of a response is its status line and its headers.
    """

    def __init__(self) -> None:
        self._head = bytearray()
        self._body_bytes = 0
        # The code is 0 until the head of the final response has arrived.
        self.code = 0
        self.location = b""
        self.body = b""

    def feed(self, data: bytes) -> bool:
        """Parses the next bytes, or b"" at the end of the connection. Returns whether enough has been read.

        Once the status code has arrived, a malformed or truncated body is not an error.
        Raises: HttpFailure.
        """
        import h11

        if not data:
            if not self.code:
                raise HttpFailure("EOF")
            return True
        # Each head is collected first, so that `_parse_head_leniently` has all of it if h11 refuses it.
        while not self.code:
            self._head += data
            end = _HEAD_END.search(self._head)
            if end is None:
                if len(self._head) > _HEAD_BYTES_MAX:
                    raise HttpFailure(f"server response headers exceeded {_HEAD_BYTES_MAX} bytes; aborted")
                return False
            head = bytes(self._head[: end.end()])
            data = bytes(self._head[end.end() :])
            self._head.clear()
            self._parse_head(head)
        self._body_bytes += len(data)
        if data:
            self._http.receive_data(data)
        try:
            event = self._http.next_event()
            while isinstance(event, h11.Data):
                self.body += event.data
                event = self._http.next_event()
        except h11.RemoteProtocolError:
            return True
        return event is not h11.NEED_DATA or self._body_bytes >= _BODY_BYTES_MAX

    def _parse_head(self, head: bytes) -> None:
        import h11

        from orchestra.aio.http1 import Connection

        self._http = Connection(h11.CLIENT)
        # Each head gets a new parser, which must have seen a request. Only its method matters.
        self._http.send(h11.Request(method="GET", target="/", headers=[("Host", "")]))
        self._http.receive_data(head)
        try:
            event = self._http.next_event()
        except h11.RemoteProtocolError:
            self._parse_head_leniently(head)
        else:
            if isinstance(event, h11.Response):
                self.code = event.status_code
                self.location = dict(event.headers).get(b"location", b"")

    def _parse_head_leniently(self, head: bytes) -> None:
        """Reads only the code and Location of a head that h11 refuses, as for a space in a header's name.

        Go's client accepts many of these, so such a server passes its probes in Kubernetes.
        """
        status = _STATUS_LINE.match(head)
        if status is None:
            line = head[:80].splitlines()[0].decode("latin-1")
            raise HttpFailure(f'malformed HTTP response "{line}"')
        # The codes from 100 to 199 belong to interim responses.
        if not status[1].startswith(b"1"):
            self.code = int(status[1])
            self.location = b"".join(_LOCATION.findall(head)[-1:]).strip()


async def open_node_socket(host: str) -> socket.socket:
    """The default SocketOpener, for a pod that the agent reaches from its own network."""
    # If the agent runs without root, pods can only be reached from another network namespace than the
    # agent's.
    return netns.socket_towards(host, socket.SOCK_STREAM)


async def connect(host: str, port: int, open_socket: SocketOpener = open_node_socket) -> socket.socket:
    """Opens a TCP connection. It returns a plain socket, which takes less CPU time than an asyncio transport.

    Raises: HttpFailure.
    """
    connection = await open_socket(host)
    try:
        await asyncio.get_running_loop().sock_connect(connection, (host, port))
    except OSError as error:
        connection.close()
        raise HttpFailure(f"dial tcp {host}:{port}: connect: {_reason(error)}") from None
    except BaseException:
        connection.close()
        raise
    return connection


def _reason(error: OSError) -> str:
    """Returns the error's text without numbers and addresses, such as `connection refused`."""
    return (os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)).lower()


async def _exchange(url: ProbeUrl, request: bytes, open_socket: SocketOpener) -> _Response:
    response = _Response()
    connection = await connect(url.host, url.port, open_socket)
    try:
        if url.scheme == "https":
            await _exchange_over_tls(connection, url.host, request, response)
            return response
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(connection, request)
        while not response.feed(await loop.sock_recv(connection, _READ_BYTES)):
            pass
    except ssl.SSLError as error:
        raise HttpFailure(f"tls: {error.reason or error}") from None
    except OSError as error:
        raise HttpFailure(_reason(error)) from None
    finally:
        connection.close()
    return response


async def _exchange_over_tls(
    connection: socket.socket, host: str, request: bytes, response: _Response
) -> None:
    reader, writer = await asyncio.open_connection(
        sock=connection, ssl=unverified_context(), server_hostname=host
    )
    try:
        writer.write(request)
        while not response.feed(await reader.read(_READ_BYTES)):
            pass
    finally:
        writer.transport.abort()


def _request(url: ProbeUrl, headers: Sequence[tuple[str, str]]) -> bytes:
    """Builds the request. The manifest's `headers` replace the defaults, and an empty value removes one.

    As with Go's client, it has exactly one Host, and announces no body. Raises: HttpFailure.
    """
    import h11

    host = next((value for name, value in headers if name.lower() == "host"), "") or url.authority
    custom_names = {name.lower() for name, _ in headers}
    defaults: Mapping[str, str] = {
        "User-Agent": _USER_AGENT,
        "Accept": "*/*",
        "Connection": "close",
    }
    all_headers = [("Host", host)]
    all_headers += [(name, value) for name, value in defaults.items() if name.lower() not in custom_names]
    all_headers += [(name, value) for name, value in headers if value and name.lower() not in _OWN_HEADERS]
    fields = [
        (name.encode(), value.translate(_NO_LINE_BREAKS).encode().strip()) for name, value in all_headers
    ]
    path = _UNSAFE.sub(lambda match: "".join(f"%{byte:02X}" for byte in match[0].encode()), url.path)
    try:
        return h11.Connection(h11.CLIENT).send(h11.Request(method="GET", target=path, headers=fields))
    except h11.LocalProtocolError as error:
        raise HttpFailure(f"net/http: invalid header field: {error}") from None


async def get(
    url: ProbeUrl, headers: Sequence[tuple[str, str]], open_socket: SocketOpener = open_node_socket
) -> tuple[int, bytes]:
    """Returns the status code and the start of the body, after following redirects on the same host.

    The caller sets the timeout. The body is cut at 10 KiB.
    Raises: HttpFailure, also for more than 64 KiB of headers and at the tenth redirect.
    """
    current = url
    for _ in range(_REDIRECTS_MAX):
        try:
            response = await _exchange(current, _request(current, headers), open_socket)
            if response.code not in (301, 302, 303, 307, 308) or not response.location:
                break
            following = current.join(response.location.decode("latin-1"))
        except ValueError:
            raise HttpFailure(f'Get "{current}": failed to parse Location header') from None
        except HttpFailure as error:
            raise HttpFailure(f'Get "{current}": {error}') from None
        if following.host != url.host:
            break
        current = following
    else:
        raise HttpFailure(f'Get "{current}": stopped after {_REDIRECTS_MAX} redirects')
    return response.code, response.body[:_BODY_BYTES_MAX]
