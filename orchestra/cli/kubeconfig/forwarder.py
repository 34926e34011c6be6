"""Passes connections from a port of 127.0.0.1 to a master that is ready, and ends when it is idle.

It passes TLS on unopened, so clients still verify the master, and a stranger who connects gains nothing.
"""

import asyncio
import contextlib
import socket
import ssl
import sys
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_and_port
from orchestra.base.errors import OrchestraError
from orchestra.cli.kubeconfig.profiles import HOST, RENEWAL_SECONDS, greeting, load_profile
from orchestra.cli.relay import ANSWER_SECONDS, CHUNK_BYTES, Relay, untrusted

# It is longer than clients keep their credentials, so a client that comes back runs the plugin first.
IDLE_SECONDS: Final = 5 * RENEWAL_SECONDS


class Forwarder(Relay):
    """Serves one profile."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._profile = load_profile(path)
        super().__init__(self._profile.masters)

    async def run(self) -> None:
        """Serves until it is idle, or its profile is gone or has another port. Raises: OSError."""
        with socket.create_server((HOST, self._profile.port)) as listener:
            await self.serve(listener)

    def _is_wanted(self) -> bool:
        try:
            profile = load_profile(self._path)
        except OrchestraError:
            return False
        if profile.port != self._profile.port:
            return False
        self._profile, self._masters = profile, profile.masters
        return bool(self._connections) or asyncio.get_running_loop().time() < self._used_at + IDLE_SECONDS

    async def _serve(self, peer: socket.socket) -> None:
        loop, hello = asyncio.get_running_loop(), greeting(self._path)
        # A broken connection needs no word here: its client says so, or tries again.
        with peer, contextlib.suppress(OSError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(ANSWER_SECONDS):
                first = await loop.sock_recv(peer, CHUNK_BYTES)
            if first == hello:
                self._is_wanted()
                master, problem = await self._choose()
                await loop.sock_sendall(peer, hello + (b"" if master else problem.encode()))
            elif first.startswith(b"\x16") and (master := await self._master_for_this()):
                await self._pass_on(peer, first, master)

    async def _pass_on(self, peer: socket.socket, first: bytes, master: str) -> None:
        """Copies bytes both ways until either end closes. `first` is the start of the TLS handshake."""
        loop, profile = asyncio.get_running_loop(), self._profile
        async with asyncio.timeout(ANSWER_SECONDS):
            reader, writer = await asyncio.open_connection(*host_and_port(master))
        tls = _Tls(profile.own_certificate, profile.own_key) if profile.own_key else None
        # Both directions send to the client where this end speaks TLS.
        sending = asyncio.Lock()

        async def up() -> None:
            data = first
            while data:
                writer.write(tls.opened(data) if tls else data)
                if tls and tls.has_output:
                    async with sending:
                        await loop.sock_sendall(peer, tls.sealed(b""))
                await writer.drain()
                data = await loop.sock_recv(peer, CHUNK_BYTES)

        async def down() -> None:
            while data := await reader.read(CHUNK_BYTES):
                async with sending:
                    await loop.sock_sendall(peer, tls.sealed(data) if tls else data)

        with contextlib.closing(writer):
            await first_of(up(), down())


class _Tls:
    """The server's end of TLS, in memory, in front of an open cluster. Its methods raise ssl.SSLError."""

    def __init__(self, certificate: str, key: str) -> None:
        from orchestra.aio.rpc.contract import Tls
        from orchestra.aio.rpc.http2.certificates import server_context

        context = server_context(Tls(certificate=certificate.encode(), key=key.encode()))
        context.set_alpn_protocols(["http/1.1"])
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)

    @property
    def has_output(self) -> bool:
        """Whether TLS itself has something to send."""
        return bool(self._outgoing.pending)

    def opened(self, received: bytes) -> bytes:
        """Returns the plain text that has become complete."""
        self._incoming.write(received)
        parts = []
        with contextlib.suppress(ssl.SSLWantReadError):
            while part := self._tls.read(CHUNK_BYTES):
                parts.append(part)
        return b"".join(parts)

    def sealed(self, data: bytes) -> bytes:
        """Returns what to send for a plain text."""
        while data:
            data = data[self._tls.write(data) :]
        return self._outgoing.read()


async def _main(path: str) -> None:
    with untrusted():
        await Forwarder(path).run()


if __name__ == "__main__":
    try:
        asyncio.run(_main(sys.argv[1]))
    except (OrchestraError, OSError) as failure:
        sys.exit(str(failure))
