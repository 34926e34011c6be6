"""Passes connections from a port of 127.0.0.1 to a master that is ready, for a kubeconfig with a plugin.

It passes TLS on unopened, so clients still verify the master, and a stranger who connects gains nothing.
It exits when it has been idle for a while and no process that has run the plugin is left.
"""

import asyncio
import contextlib
import os
import socket
import ssl
import sys
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.kubeconfig.profiles import HOST, RENEWAL_SECONDS, clients_folder, greeting, load_profile
from orchestra.cli.relay import CHUNK_BYTES, PATIENT_SECONDS, Relay, connect, pass_on, untrusted

# It is longer than clients keep their credentials, so a client that comes back runs the plugin first.
IDLE_SECONDS: Final = 5 * RENEWAL_SECONDS


def has_living_clients(path: str) -> bool:
    """Whether a process that has run the profile's plugin still runs. Forgets those that have ended."""
    if IS_WINDOWS:
        # There the plugin's parent is the launcher of a virtual environment, and the client is unknown.
        return True
    folder = clients_folder(path)
    found = False
    with contextlib.suppress(FileNotFoundError):
        for name in filter(str.isdecimal, os.listdir(folder)):
            try:
                os.kill(int(name), 0)
                found = True
            except (ProcessLookupError, PermissionError):
                os.unlink(os.path.join(folder, name))
    return found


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
        self._profile = profile
        self._masters = profile.masters
        was_used = asyncio.get_running_loop().time() < self._used_at + IDLE_SECONDS
        return has_living_clients(self._path) or bool(self._connections) or was_used

    async def _serve(self, peer: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        hello = greeting(self._path)
        # A broken connection needs no word here: its client says so, or tries again.
        with peer, contextlib.suppress(OSError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(PATIENT_SECONDS):
                first = await loop.sock_recv(peer, CHUNK_BYTES)
            if first == hello:
                self._is_wanted()
                await loop.sock_sendall(peer, hello)
                master, problem = await self._choose()
                if not master:
                    await loop.sock_sendall(peer, problem.encode())
            elif first.startswith(b"\x16") and (master := await self._master_for_this()):
                await (self._pass_on_without_tls if self._profile.own_key else pass_on)(peer, first, master)

    async def _pass_on_without_tls(self, peer: socket.socket, first: bytes, master: str) -> None:
        """Does what `pass_on` does for an open cluster: TLS ends here. `first` begins the handshake."""
        loop = asyncio.get_running_loop()
        profile = self._profile
        reader, writer = await connect(master)
        tls = _Tls(profile.own_certificate, profile.own_key)
        # Both directions send to the client.
        sending = asyncio.Lock()

        async def up() -> None:
            data = first
            while data:
                writer.write(tls.opened(data))
                if tls.has_output:
                    async with sending:
                        await loop.sock_sendall(peer, tls.sealed(b""))
                await writer.drain()
                data = await loop.sock_recv(peer, CHUNK_BYTES)

        async def down() -> None:
            while data := await reader.read(CHUNK_BYTES):
                async with sending:
                    await loop.sock_sendall(peer, tls.sealed(data))

        with contextlib.closing(writer):
            await first_of(up(), down())


class _Tls:
    """The server's end of TLS, in memory, in front of an open cluster. Its methods raise ssl.SSLError."""

    def __init__(self, certificate: str, key: str) -> None:
        from orchestra.aio.rpc.contract import Tls
        from orchestra.aio.rpc.http2.certificates import server_context

        context = server_context(Tls(certificate=certificate.encode(), key=key.encode()))
        context.set_alpn_protocols(["http/1.1"])
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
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
