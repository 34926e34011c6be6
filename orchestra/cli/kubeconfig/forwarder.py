"""The forwarder: a background process that relays a port of 127.0.0.1 to whichever master is ready.

It lets a kubeconfig, which names one server, use a cluster with several masters. The kubeconfig's credential
plugin starts it with the path of a profile.

If the masters use TLS, the forwarder does not terminate it. So clients still verify the master, and another
local user who connects gains no access. The masters of an "insecure" cluster have no TLS. There the forwarder
terminates it, because clients run a plugin only for an HTTPS server.

It exits when it has been idle for a while and every client (such as kubectl) that ran the plugin has exited.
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
from orchestra.cli.kubeconfig.profiles import (
    FORWARDER_ADDRESS,
    RENEWAL_SECONDS,
    clients_folder,
    greeting,
    load_profile,
)
from orchestra.cli.relay import (
    CHUNK_BYTES,
    LONG_TIMEOUT_SECONDS,
    MasterRelay,
    connect,
    marked_as_relay,
    relay_bytes,
)

# Longer than RENEWAL_SECONDS, the time for which clients cache their credentials. So a client that returns
# after the forwarder has exited runs the plugin first, which starts a new forwarder.
IDLE_SECONDS: Final = 5 * RENEWAL_SECONDS


def has_living_clients(path: str) -> bool:
    """Whether a client that ran the plugin is still alive. `path` is the profile's path."""
    if IS_WINDOWS:
        # On Windows the plugin cannot find out the pid of the client that ran it, so assume that one runs.
        return True
    # The plugin leaves an empty file here, named by its client's pid. Those of dead clients are removed.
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


class Forwarder(MasterRelay):
    """The relay for one profile."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._profile = load_profile(path)
        super().__init__(self._profile.masters)

    async def run(self) -> None:
        """Serves until it is idle, or its profile is gone or has another port. Raises: OSError."""
        with socket.create_server((FORWARDER_ADDRESS, self._profile.port)) as listener:
            await self.serve(listener)

    def _should_keep_running(self) -> bool:
        """Reloads the profile, and returns whether the forwarder is still needed."""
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

    async def _serve(self, client: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        # The plugin sends this line to check that the port belongs to the forwarder of its own profile.
        hello = greeting(self._path)
        # A broken connection is not logged here: the client reports it, or retries.
        with client, contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(LONG_TIMEOUT_SECONDS):
                first = await loop.sock_recv(client, CHUNK_BYTES)
            if first == hello:
                # This connection is the plugin's check. It gets the greeting back, followed by an error
                # message if no master answers. `_should_keep_running` is called only to reload the profile.
                self._should_keep_running()
                await loop.sock_sendall(client, hello)
                master, problem = await self._choose_master()
                if not master:
                    await loop.sock_sendall(client, problem.encode())
            elif first.startswith(b"\x16"):
                # That byte is the record type of a TLS handshake.
                master = await self._assign_master()
                if master:
                    # `own_key` is set only for an insecure cluster.
                    relay = self._relay_without_tls if self._profile.own_key else relay_bytes
                    await relay(client, first, master)

    async def _relay_without_tls(self, client: socket.socket, first: bytes, master: str) -> None:
        """Terminates TLS, and relays plain text to an insecure master. `first` begins the handshake."""
        loop = asyncio.get_running_loop()
        profile = self._profile
        reader, writer = await connect(master)
        tls = _Tls(profile.own_certificate, profile.own_key)
        # Both tasks send to the client, and TLS records must stay in order.
        send_lock = asyncio.Lock()

        async def to_master() -> None:
            data = first
            while data:
                writer.write(tls.decrypt(data))
                if tls.has_output:
                    # Encrypting no data returns just the pending TLS messages.
                    async with send_lock:
                        await loop.sock_sendall(client, tls.encrypt(b""))
                await writer.drain()
                data = await loop.sock_recv(client, CHUNK_BYTES)

        async def to_client() -> None:
            while data := await reader.read(CHUNK_BYTES):
                async with send_lock:
                    await loop.sock_sendall(client, tls.encrypt(data))

        with contextlib.closing(writer):
            await first_of(to_master(), to_client())


class _Tls:
    """The server side of a TLS connection, on in-memory buffers. Its methods raise ssl.SSLError."""

    def __init__(self, certificate: str, key: str) -> None:
        from orchestra.aio.rpc.contract import Tls
        from orchestra.aio.rpc.native.certificates import server_context

        context = server_context(Tls(certificate=certificate.encode(), key=key.encode()))
        context.set_alpn_protocols(["http/1.1"])
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)

    @property
    def has_output(self) -> bool:
        """Whether TLS has messages of its own to send, such as those of the handshake."""
        return bool(self._outgoing.pending)

    def decrypt(self, received: bytes) -> bytes:
        """Takes bytes from the client, and returns the plain text of the records that are now complete."""
        self._incoming.write(received)
        parts = []
        with contextlib.suppress(ssl.SSLWantReadError):
            while part := self._tls.read(CHUNK_BYTES):
                parts.append(part)
        return b"".join(parts)

    def encrypt(self, data: bytes) -> bytes:
        """Encrypts `data`, and returns all bytes that are waiting to be sent to the client."""
        while data:
            data = data[self._tls.write(data) :]
        return self._outgoing.read()


async def _main(path: str) -> None:
    with marked_as_relay():
        await Forwarder(path).run()


if __name__ == "__main__":
    try:
        asyncio.run(_main(sys.argv[1]))
    except (OrchestraError, OSError) as failure:
        sys.exit(str(failure))
