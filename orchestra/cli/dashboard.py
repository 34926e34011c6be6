"""Leads a browser on this machine to the masters' dashboard.

A browser does not know the cluster's authority. So it speaks plain text to a port of 127.0.0.1, and this
relay speaks TLS to the master and verifies it. It has no credentials: a stranger who connects gains nothing.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlencode

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import CLUSTER_TLS_NAME, host_and_port
from orchestra.base.system.local_sockets import peer_socket_owner
from orchestra.cli.relay import ANSWER_SECONDS, CHUNK_BYTES, Relay

HOST: Final = "127.0.0.1"
# On Linux every user can read a browser's arguments. So it gets this path, which leads its owner to the link.
OPEN_PATH: Final = "/open"
# A browser opens connections before it needs them.
_SILENCE_SECONDS: Final = 60.0


def sign_in_link(page: str, code: str, namespace: str = "") -> str:
    """Returns the address that signs a browser in. No request carries the part after the "#"."""
    return f"{page}#{urlencode({'code': code, **({'namespace': namespace} if namespace else {})})}"


def _response(status: str, text: str = "", location: str = "") -> bytes:
    body = text.encode()
    head = f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n"
    head += f"Location: {location}\r\n" if location else "Content-Type: text/plain; charset=utf-8\r\n"
    return f"{head}\r\n".encode() + body


class BrowserRelay(Relay):
    """Without `authorities` it speaks plain text to the masters too. OPEN_PATH leads to `link`, once."""

    def __init__(self, masters: Sequence[str], authorities: bytes, link: str) -> None:
        super().__init__(masters)
        self._link = link
        self._tls = None
        if authorities:
            from orchestra.aio.rpc.contract import Tls
            from orchestra.aio.rpc.http2.certificates import new_client_context

            self._tls = new_client_context(Tls(authorities, server_name=CLUSTER_TLS_NAME))
            self._tls.set_alpn_protocols(["http/1.1"])

    async def _serve(self, peer: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        # A broken connection needs no word here: the page says so, and tries again.
        with peer, contextlib.suppress(OSError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(_SILENCE_SECONDS):
                first = await loop.sock_recv(peer, CHUNK_BYTES)
            if first.startswith(f"GET {OPEN_PATH} ".encode()):
                await loop.sock_sendall(peer, _response("302 Found", location=self._location_for(peer)))
            elif first:
                await self._pass_on(peer, first)

    def _location_for(self, peer: socket.socket) -> str:
        owner = peer_socket_owner(peer.getsockname(), peer.getpeername()) if self._link else None
        if owner is None or owner.uid != os.getuid():
            return "/dashboard/"
        link, self._link = self._link, ""
        return link

    async def _pass_on(self, peer: socket.socket, first: bytes) -> None:
        loop = asyncio.get_running_loop()
        try:
            if not (master := await self._master_for_this()):
                raise ConnectionError("no master answers")
            async with asyncio.timeout(ANSWER_SECONDS):
                reader, writer = await asyncio.open_connection(
                    *host_and_port(master), ssl=self._tls, server_hostname=self._tls and CLUSTER_TLS_NAME
                )
        except OSError as error:
            why = f"The cluster cannot be reached: {str(error) or 'it does not answer'}.\n"
            await loop.sock_sendall(peer, _response("502 Bad Gateway", why))
            return

        async def up() -> None:
            data = first
            while data:
                writer.write(data)
                await writer.drain()
                data = await loop.sock_recv(peer, CHUNK_BYTES)

        async def down() -> None:
            while data := await reader.read(CHUNK_BYTES):
                await loop.sock_sendall(peer, data)

        with contextlib.closing(writer):
            await first_of(up(), down())
