"""The local relay through which `orchestra dashboard` connects a browser to the cluster's dashboard.

The masters serve the dashboard, but a browser does not trust the cluster's certificate authority. So the
browser speaks plain HTTP to a port of 127.0.0.1, and this relay speaks TLS to a ready master and verifies its
certificate. The relay adds no credentials to the requests that it forwards: the browser signs in with a
secret link. So another local user who connects to the port gains no access.
"""

import asyncio
import base64
import contextlib
import hashlib
import html
import os
import socket
import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from orchestra.aio.http1 import ServerConnection
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import CLUSTER_TLS_NAME, host_and_port
from orchestra.cli.relay import CHUNK_BYTES, PROBE_TIMEOUT_SECONDS, MasterRelay

HOST: Final = "127.0.0.1"
# The page holds a WebSocket to this path, and discards its session when the relay has ended.
_PRESENCE_PATH: Final = "/dashboard/relay"
# From RFC 6455, section 1.3.
_WEBSOCKET_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
# How long a new connection may send nothing. A browser opens connections before it needs them.
_IDLE_TIMEOUT_SECONDS: Final = 60.0


def sign_in_link(page: str, code: str, namespace: str = "") -> str:
    """Returns the URL that signs a browser in to the dashboard at the URL `page`.

    `code` is a secret that a master has issued for signing in as the user who runs the command. It is in the
    URL's fragment, which a browser leaves out of its HTTP requests.
    """
    return f"{page}#{urlencode({'code': code, **({'namespace': namespace} if namespace else {})})}"


@contextlib.contextmanager
def opening_page(link: str) -> Iterator[str]:
    """Yields the URL of a file that only this user can read, and that redirects a browser to the link.

    On Linux every user can read a browser's arguments, so the secret link must not be among them. The file
    is in the home directory if possible, and not hidden, because a browser in a snap can read no other.
    """
    home = os.path.expanduser("~")
    folder = home if os.access(home, os.W_OK) else None
    with tempfile.NamedTemporaryFile("w", prefix="orchestra-sign-in-", suffix=".html", dir=folder) as page:
        page.write(f'<!doctype html><meta http-equiv="refresh" content="0;url={html.escape(link)}">\n')
        page.flush()
        yield Path(page.name).as_uri()


async def _hold_websocket(client: socket.socket, http: ServerConnection) -> None:
    """Accepts the page's WebSocket, and returns when the page closes it."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(_IDLE_TIMEOUT_SECONDS):
        headers = (await http.read_request()).headers
    if not headers.get("upgrade") or "sec-websocket-key" not in headers:
        await loop.sock_sendall(client, http.text(400, "the request is not a WebSocket handshake"))
        return
    digest = hashlib.sha1(
        headers["sec-websocket-key"].encode() + _WEBSOCKET_GUID, usedforsecurity=False
    ).digest()
    accept = base64.b64encode(digest).decode()
    await loop.sock_sendall(
        client, http.switch({"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Accept": accept})
    )
    # The page sends nothing but the frame that closes the socket.
    await loop.sock_recv(client, CHUNK_BYTES)


class BrowserRelay(MasterRelay):
    """Relays a browser's connections to a ready master.

    `authorities` has the PEM certificates of the cluster's certificate authorities. If it is empty, the relay
    speaks plain HTTP to the masters too.
    """

    def __init__(self, masters: Sequence[str], authorities: bytes) -> None:
        super().__init__(masters)
        self._tls = None
        if authorities:
            from orchestra.aio.rpc.contract import Tls
            from orchestra.aio.rpc.native.certificates import new_client_context

            self._tls = new_client_context(Tls(authorities, server_name=CLUSTER_TLS_NAME))
            self._tls.set_alpn_protocols(["http/1.1"])

    async def _serve(self, client: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        # A broken connection is not logged: the dashboard shows the error in the browser, and retries.
        with client, contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(_IDLE_TIMEOUT_SECONDS):
                first = await loop.sock_recv(client, CHUNK_BYTES)
            http = ServerConnection(partial(loop.sock_recv, client), CHUNK_BYTES, received=first)
            if first.startswith(f"GET {_PRESENCE_PATH} ".encode()):
                await _hold_websocket(client, http)
            elif first:
                await self._relay(client, http, first)

    async def _relay(self, client: socket.socket, http: ServerConnection, first: bytes) -> None:
        """Copies bytes between the browser and a master. `first` was already received from the browser."""
        loop = asyncio.get_running_loop()
        try:
            master_address = await self._assign_master()
            if not master_address:
                raise ConnectionError("no master answers")
            async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
                reader, writer = await asyncio.open_connection(
                    *host_and_port(master_address),
                    ssl=self._tls,
                    server_hostname=self._tls and CLUSTER_TLS_NAME,
                )
        except OSError as error:
            why = f"The cluster cannot be reached: {str(error) or 'it does not answer'}."
            await loop.sock_sendall(client, http.text(502, why))
            return

        async def to_master() -> None:
            data = first
            while data:
                writer.write(data)
                await writer.drain()
                data = await loop.sock_recv(client, CHUNK_BYTES)

        async def to_browser() -> None:
            while data := await reader.read(CHUNK_BYTES):
                await loop.sock_sendall(client, data)

        with contextlib.closing(writer):
            await first_of(to_master(), to_browser())
