"""Passes connections from a port of 127.0.0.1 to a master that is ready, and ends when it is idle.

It passes TLS on unopened, so clients still verify the master, and a stranger who connects gains nothing.
"""

import asyncio
import contextlib
import socket
import ssl
import sys
from typing import Final

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import OrchestraError
from orchestra.base.systems import IS_LINUX, socket_failure
from orchestra.cli.kubeconfig.profiles import HOST, RENEWAL_SECONDS, greeting, load_profile

# It is longer than clients keep their credentials, so a client that comes back runs the plugin first.
IDLE_SECONDS: Final = 5 * RENEWAL_SECONDS
_ANSWER_SECONDS: Final = 3.0
# The next master is asked when the one before has not answered within this time.
_STAGGER_SECONDS: Final = 0.25
_CHECK_SECONDS: Final = 2.0
_CONNECTIONS_MAX: Final = 400
_CHUNK_BYTES: Final = 1 << 16
_RLIMIT_LOCKS: Final = 10
_NOT_READY: Final = "it has no contact with a majority of masters"


async def _problem_of(master: str) -> str:
    """Returns why a master cannot serve, or "". A frozen one still accepts connections, so it is asked."""
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            reader, writer = await asyncio.open_connection(*host_and_port(master))
            with contextlib.closing(writer):
                writer.write(b"GET /readyz HTTP/1.1\r\nHost: master\r\nConnection: close\r\n\r\n")
                status = (await reader.readline()).split()[1:2]
    except TimeoutError:
        return "no answer"
    except (OSError, ValueError) as error:
        return socket_failure(error) if isinstance(error, OSError) else str(error)
    return "" if status == [b"200"] else _NOT_READY if status == [b"500"] else "it serves no REST API"


class Forwarder:
    """Serves one profile. It stays with a master for as long as that one is ready."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._profile = load_profile(path)
        self._preferred = ""
        # The task of each connection, and its master once it has one.
        self._connections: dict[asyncio.Task[None], str] = {}
        self._used_at = asyncio.get_running_loop().time()

    async def run(self) -> None:
        """Serves until it is idle, or its profile is gone or has another port. Raises: OSError."""
        with socket.create_server((HOST, self._profile.port)) as listener:
            listener.setblocking(False)
            accepting = asyncio.create_task(self._accept(listener))
            try:
                while not accepting.done() and self._is_wanted():
                    await asyncio.sleep(_CHECK_SECONDS)
                    await asyncio.gather(*map(self._check, set(self._connections.values()) - {""}))
                if accepting.done():
                    accepting.result()
            finally:
                for task in (accepting, *self._connections):
                    task.cancel()
                await asyncio.wait((accepting, *self._connections))

    def _is_wanted(self) -> bool:
        try:
            profile = load_profile(self._path)
        except OrchestraError:
            return False
        if profile.port != self._profile.port:
            return False
        self._profile = profile
        return bool(self._connections) or asyncio.get_running_loop().time() < self._used_at + IDLE_SECONDS

    async def _check(self, master: str) -> None:
        """Ends the connections to a master that has failed twice, if another is ready. Watches would hang."""
        if await _problem_of(master) and await _problem_of(master):
            other, problem = await self._choose(but=master)
            if other and not problem:
                for task in [task for task, its in self._connections.items() if its == master]:
                    task.cancel()

    async def _choose(self, but: str = "") -> tuple[str, str]:
        """Returns a ready master and "". Else it returns one that at least answers, or "", and why."""
        masters = sorted(self._profile.masters, key=lambda each: each != self._preferred)
        waiting, asked = [each for each in masters if each != but], dict[asyncio.Task[str], str]()
        problems = {}
        try:
            while waiting or asked:
                if waiting:
                    master = waiting.pop(0)
                    asked[asyncio.create_task(_problem_of(master))] = master
                done, _ = await asyncio.wait(
                    asked, timeout=_STAGGER_SECONDS, return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    master = asked.pop(task)
                    if not task.result():
                        self._preferred = master
                        return master, ""
                    problems[master] = task.result()
        finally:
            for task in asked:
                task.cancel()
        listed = "; ".join(f"{master}: {why}" for master, why in problems.items())
        return next(
            (each for each in problems if problems[each] == _NOT_READY), ""
        ), f"no master answers: {listed}"

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                peer, _ = await loop.sock_accept(listener)
            except OSError as error:
                # The client has left already, or no descriptor is free just now.
                print(f"cannot accept a connection: {error}", file=sys.stderr)
                await asyncio.sleep(_STAGGER_SECONDS)
                continue
            if len(self._connections) >= _CONNECTIONS_MAX:
                peer.close()
                continue
            task = asyncio.create_task(self._serve(peer))
            self._connections[task] = ""
            task.add_done_callback(self._ended)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        del self._connections[task]
        self._used_at = asyncio.get_running_loop().time()

    async def _serve(self, peer: socket.socket) -> None:
        loop, hello = asyncio.get_running_loop(), greeting(self._path)
        # A broken connection needs no word here: its client says so, or tries again.
        with peer, contextlib.suppress(OSError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(_ANSWER_SECONDS):
                first = await loop.sock_recv(peer, _CHUNK_BYTES)
            if first == hello:
                self._is_wanted()
                master, problem = await self._choose()
                await loop.sock_sendall(peer, hello + (b"" if master else problem.encode()))
            elif first.startswith(b"\x16") and (master := (await self._choose())[0]):
                task = asyncio.current_task()
                assert task is not None
                self._connections[task] = master
                await self._pass_on(peer, first, master)

    async def _pass_on(self, peer: socket.socket, first: bytes, master: str) -> None:
        """Copies bytes both ways until either end closes. `first` is the start of the TLS handshake."""
        loop, profile = asyncio.get_running_loop(), self._profile
        async with asyncio.timeout(_ANSWER_SECONDS):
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
                data = await loop.sock_recv(peer, _CHUNK_BYTES)

        async def down() -> None:
            while data := await reader.read(_CHUNK_BYTES):
                async with sending:
                    await loop.sock_sendall(peer, tls.sealed(data) if tls else data)

        directions = [asyncio.create_task(up()), asyncio.create_task(down())]
        try:
            await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in directions:
                task.cancel()
            writer.close()
            await asyncio.gather(*directions, return_exceptions=True)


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
            while part := self._tls.read(_CHUNK_BYTES):
                parts.append(part)
        return b"".join(parts)

    def sealed(self, data: bytes) -> bytes:
        """Returns what to send for a plain text."""
        while data:
            data = data[self._tls.write(data) :]
        return self._outgoing.read()


async def _main(path: str) -> None:
    if IS_LINUX:
        import resource

        # A master on this machine trusts its owner's processes, unless they have this tag of a relay.
        resource.setrlimit(_RLIMIT_LOCKS, (0, resource.getrlimit(_RLIMIT_LOCKS)[1]))
    await Forwarder(path).run()


if __name__ == "__main__":
    try:
        asyncio.run(_main(sys.argv[1]))
    except (OrchestraError, OSError) as failure:
        sys.exit(str(failure))
