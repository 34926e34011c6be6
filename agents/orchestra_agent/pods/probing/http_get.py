"""Sends the HTTP GET of a probe or a hook, and returns the answer. Everything that it reads is bounded.

h11 parses the responses. It is imported at the first request, so an agent without HTTP probes does without.
Source: Kubernetes' pkg/probe/http, also for the messages.
"""

import asyncio
import os
import re
import socket
import ssl
from collections.abc import Mapping, Sequence
from functools import lru_cache

from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.base.records import dataclass
from orchestra_agent.network.kernel import netns

_HEAD_BYTES_MAX = 64 << 10
# So much of a body is read, so that a server can finish a short response before the connection closes.
_BODY_BYTES_MAX = 10 << 10
_REDIRECTS_MAX = 10
_PIECE = 16 << 10
_UNSAFE = lazy_pattern(r"[^!-~]")
_HEAD_END = lazy_pattern(rb"\r?\n\r?\n")
_LOCATION = lazy_pattern(rb"^[ \t]*location[ \t]*:(.*)", re.IGNORECASE | re.MULTILINE)


class HttpFailure(OrchestraError):
    """The server could not be reached, or it sent no valid response."""


@dataclass(frozen=True, slots=True)
class Url:
    """The URL that a probe or a hook asks for."""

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

    def join(self, location: str) -> "Url":
        """Returns the URL to which a redirect from this one leads. Raises: ValueError."""
        from urllib.parse import urljoin, urlsplit

        found = urlsplit(urljoin(str(self), location))
        path = (found.path or "/") + (f"?{found.query}" if found.query else "")
        port = found.port or (443 if found.scheme == "https" else 80)
        return Url(found.scheme, found.hostname or "", port, path)


class _Response:
    """A response that arrives piece by piece. Its status code, Location header and body are kept."""

    def __init__(self) -> None:
        self._head = bytearray()
        self._body_bytes = 0
        # The code is 0 until the head of the final response has arrived.
        self.code = 0
        self.location = b""
        self.body = b""

    def feed(self, data: bytes) -> bool:
        """Takes the next piece, or b"" at the connection's end. Returns whether enough has been read.

        Once the code is known, it stands, even if the body is malformed or cut short.
        Raises: HttpFailure.
        """
        import h11

        if not data:
            if not self.code:
                raise HttpFailure("EOF")
            return True
        # h11 gets each head whole, so that one which it refuses can still be read.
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
            self._take_head(head)
        self._body_bytes += len(data)
        if data:
            self._http.receive_data(data)
        try:
            while isinstance(event := self._http.next_event(), h11.Data):
                self.body += event.data
        except h11.RemoteProtocolError:
            return True
        return event is not h11.NEED_DATA or self._body_bytes >= _BODY_BYTES_MAX

    def _take_head(self, head: bytes) -> None:
        import h11

        self._http = h11.Connection(h11.CLIENT)
        # h11 needs only the method. It would refuse some of the headers that a manifest may give.
        self._http.send(h11.Request(method="GET", target="/", headers=[("Host", "")]))
        self._http.receive_data(head)
        try:
            event = self._http.next_event()
        except h11.RemoteProtocolError:
            self._take_sloppy_head(head)
        else:
            if isinstance(event, h11.Response):
                self.code, self.location = event.status_code, dict(event.headers).get(b"location", b"")

    def _take_sloppy_head(self, head: bytes) -> None:
        """Reads a head that h11 refuses, for instance for a space in a header's name.

        Go's client accepts many of these, so such a server passes its probes in Kubernetes.
        """
        line = head.decode("latin-1").splitlines()[0]
        words = line.split(None, 2)
        if len(words) < 2 or not words[0].startswith("HTTP/") or not words[1].isdigit():
            raise HttpFailure(f'malformed HTTP response "{line[:80]}"')
        # The codes from 100 to 199 belong to interim responses.
        if not 100 <= int(words[1]) < 200:
            self.code = int(words[1])
            self.location = b"".join(_LOCATION.findall(head)[-1:]).strip()


@lru_cache(maxsize=1)
def _any_certificate() -> ssl.SSLContext:
    """Returns TLS settings that accept any certificate, as Kubernetes' probes do."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def connect(host: str, port: int) -> socket.socket:
    """Returns a connected plain socket, because asyncio's transports cost more than the whole probe.

    Raises: HttpFailure.
    """
    link = netns.socket_towards(host, socket.SOCK_STREAM)
    try:
        await asyncio.get_running_loop().sock_connect(link, (host, port))
    except OSError as error:
        link.close()
        raise HttpFailure(f"dial tcp {host}:{port}: connect: {_reason(error)}") from None
    except BaseException:
        link.close()
        raise
    return link


def _reason(error: OSError) -> str:
    """Returns the error's text without numbers and addresses, such as `connection refused`."""
    return (os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)).lower()


async def _exchange(url: Url, request: bytes) -> _Response:
    response = _Response()
    link = await connect(url.host, url.port)
    try:
        if url.scheme == "https":
            await _read_tls(link, url.host, request, response)
            return response
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(link, request)
        while not response.feed(await loop.sock_recv(link, _PIECE)):
            pass
    except ssl.SSLError as error:
        raise HttpFailure(f"tls: {error.reason or error}") from None
    except OSError as error:
        raise HttpFailure(_reason(error)) from None
    finally:
        link.close()
    return response


async def _read_tls(link: socket.socket, host: str, request: bytes, response: _Response) -> None:
    reader, writer = await asyncio.open_connection(sock=link, ssl=_any_certificate(), server_hostname=host)
    try:
        writer.write(request)
        while not response.feed(await reader.read(_PIECE)):
            pass
    finally:
        writer.transport.abort()


def _request(url: Url, headers: Sequence[tuple[str, str]]) -> bytes:
    given = {name.lower() for name, _ in headers}
    defaults: Mapping[str, str] = {
        "Host": url.authority,
        "User-Agent": "kube-probe/1.37",
        "Accept": "*/*",
        "Connection": "close",
    }
    all_headers = [(name, value) for name, value in defaults.items() if name.lower() not in given]
    all_headers += [(name, value) for name, value in headers if value]
    path = _UNSAFE.sub(lambda found: "".join(f"%{byte:02X}" for byte in found[0].encode()), url.path)
    lines = [f"GET {path} HTTP/1.1", *(f"{name}: {value}" for name, value in all_headers)]
    return ("\r\n".join(line.replace("\r", "").replace("\n", "") for line in lines) + "\r\n\r\n").encode()


async def get(url: Url, headers: Sequence[tuple[str, str]]) -> tuple[int, bytes]:
    """Returns the status code and the start of the body, after following redirects on the same host.

    The caller sets the timeout. Bound: 64 KiB of headers, 10 KiB of a body, 10 redirects.
    Raises: HttpFailure.
    """
    current = url
    for _ in range(_REDIRECTS_MAX + 1):
        try:
            response = await _exchange(current, _request(current, headers))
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
    return response.code, response.body[:_BODY_BYTES_MAX]
