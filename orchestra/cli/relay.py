"""Relays local TCP connections to whichever master of a cluster is ready.

`MasterRelay` is a base class that accepts connections, chooses a master by probing /readyz, and closes the
connections to a master that fails.
"""

import asyncio
import contextlib
import socket
import sys
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.aio.http1 import BadHead, NoHead, status_of_get
from orchestra.aio.waiting import first_of, spawn
from orchestra.base.addresses import host_and_port
from orchestra.base.system.portability import IS_LINUX, socket_error_message

# The timeout for probing a master that is in use. After two failed probes, the relay closes its connections
# to that master, if another one is ready.
PROBE_TIMEOUT_SECONDS: Final = 3.0
# The timeout for connecting, and for a probe while choosing a master. It is long, so that a master is still
# found when all of them are slow.
LONG_TIMEOUT_SECONDS: Final = 20.0
# How long to wait for masters that answer "not ready", because they may be electing a leader.
_ELECTION_SECONDS: Final = 5.0
# The next master is probed when the previous one has not answered within this time. It is also the pause
# before a probe or a failed `accept` is repeated.
_STAGGER_SECONDS: Final = 0.25
# The interval at which the masters that have connections are probed.
_CHECK_SECONDS: Final = 2.0
CHUNK_BYTES: Final = 1 << 16
# Linux's number for RLIMIT_LOCKS, which Python's `resource` module lacks.
_RLIMIT_LOCKS: Final = 10
_NOT_READY: Final = "it has no contact with a majority of masters"


@contextlib.contextmanager
def marked_as_relay() -> Iterator[None]:
    """Makes the masters require credentials on this process's connections, during the block.

    A master of 0.7.0 trusts a TCP peer of its own Unix user, and any local user can connect through a relay.
    So the relay sets its soft RLIMIT_LOCKS to 0, which the master reads from /proc as a sign not to trust the
    process. Linux itself does not enforce that limit.
    """
    if not IS_LINUX:
        yield
        return
    import resource

    before = resource.getrlimit(_RLIMIT_LOCKS)
    resource.setrlimit(_RLIMIT_LOCKS, (0, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(_RLIMIT_LOCKS, before)


async def connect(master: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Opens a TCP connection to a master. Raises: OSError."""
    async with asyncio.timeout(LONG_TIMEOUT_SECONDS):
        return await asyncio.open_connection(*host_and_port(master))


async def relay_bytes(client: socket.socket, first: bytes, master: str) -> None:
    """Copies bytes between a client and a master until the master closes the connection.

    `first` has the bytes that were already received from the client. Raises: OSError.
    """
    loop = asyncio.get_running_loop()
    reader, writer = await connect(master)

    async def to_master() -> None:
        writer.write(first)
        while data := await loop.sock_recv(client, CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
        # A client that has closed only its sending half still gets the response, so wait until cancelled.
        if not writer.is_closing():
            writer.write_eof()
        await asyncio.Event().wait()

    async def to_client() -> None:
        while data := await reader.read(CHUNK_BYTES):
            await loop.sock_sendall(client, data)

    with contextlib.closing(writer):
        await first_of(to_master(), to_client())


async def _probe(master: str, seconds: float = PROBE_TIMEOUT_SECONDS) -> str:
    """Returns why a master cannot serve, or "" if it is ready.

    It sends a request, because a frozen master still accepts connections.
    """
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_connection(*host_and_port(master))
            with contextlib.closing(writer):
                status = await status_of_get(reader, writer, "/readyz", {"Host": "master"})
    except TimeoutError:
        return "no answer"
    except (BadHead, NoHead):
        status = 0
    except (OSError, ValueError) as error:
        return socket_error_message(error) if isinstance(error, OSError) else str(error)
    # A master answers 401 if its --authentication-config forbids anonymous probes. It is then assumed ready.
    if status in (200, 401):
        return ""
    return _NOT_READY if status == 500 else "it serves no REST API"


class MasterRelay:
    """Accepts connections and keeps using one master for as long as it is ready.

    A subclass implements `_serve`, which handles one connection and gets its master from `_assign_master`.
    """

    # Each connection takes two file descriptors, and a process may be limited to 1,024.
    connections_max = 400

    def __init__(self, masters: Sequence[str]) -> None:
        self._masters = masters
        # The master that was last found ready, which is probed first.
        self._preferred = ""
        # The task of each connection, and the address of its master, or "" until one is chosen.
        self._connections: dict[asyncio.Task[None], str] = {}
        # The event loop's time at which the last connection ended. A subclass uses it to stop when idle.
        self._used_at = asyncio.get_running_loop().time()

    def _should_keep_running(self) -> bool:
        return True

    async def _serve(self, client: socket.socket) -> None:
        raise NotImplementedError

    async def serve(self, listener: socket.socket) -> None:
        """Serves until `_should_keep_running` returns False. Raises: OSError."""
        listener.setblocking(False)
        accepting = asyncio.create_task(self._accept(listener))
        try:
            while not accepting.done() and self._should_keep_running():
                await asyncio.sleep(_CHECK_SECONDS)
                await asyncio.gather(*map(self._check_master, set(self._connections.values()) - {""}))
            if accepting.done():
                accepting.result()
        finally:
            for task in (accepting, *self._connections):
                task.cancel()
            await asyncio.wait((accepting, *self._connections))

    async def _assign_master(self) -> str:
        """Chooses the master of the current task's connection, or returns "" if none answers."""
        task = asyncio.current_task()
        assert task is not None
        master, _problem = await self._choose_master()
        self._connections[task] = master
        return master

    async def _check_master(self, master: str) -> None:
        """Closes the connections to a master that fails two probes, if another master is ready.

        This makes the clients reconnect. Their watches would hang on a connection to a frozen master.
        """
        if await _probe(master) and await _probe(master):
            other, problem = await self._choose_master(excluded=master)
            if other and not problem:
                for task in [
                    task for task, task_master in self._connections.items() if task_master == master
                ]:
                    task.cancel()

    async def _choose_master(self, excluded: str = "") -> tuple[str, str]:
        """Probes all masters except `excluded`, and returns an address and a description of the problem.

        If a master is ready, the result is its address and "". If none is, the address is that of a master
        whose /readyz has answered "not ready", or "" if there is no such master.
        """
        now = asyncio.get_running_loop().time
        began = now()
        unprobed = [
            each
            for each in sorted(self._masters, key=lambda each: each != self._preferred)
            if each != excluded
        ]
        problems = dict.fromkeys(unprobed, "no answer")

        async def probe_until_ready(master: str) -> str:
            """Returns the master's address once it is ready, or "" on any problem other than _NOT_READY."""
            while problem := await _probe(master, LONG_TIMEOUT_SECONDS):
                problems[master] = problem
                if problem != _NOT_READY:
                    return ""
                await asyncio.sleep(_STAGGER_SECONDS)
            return master

        probes: set[asyncio.Task[str]] = set()
        try:
            while unprobed or probes:
                if unprobed:
                    probes.add(asyncio.create_task(probe_until_ready(unprobed.pop(0))))
                elif _NOT_READY in problems.values() and now() > began + _ELECTION_SECONDS:
                    break
                done, probes = await asyncio.wait(
                    probes, timeout=_STAGGER_SECONDS, return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    if ready := task.result():
                        self._preferred = ready
                        return ready, ""
        finally:
            for task in probes:
                task.cancel()
        listed = "; ".join(f"{master}: {why}" for master, why in problems.items())
        answering = next((master for master, problem in problems.items() if problem == _NOT_READY), "")
        return answering, f"no master answers: {listed}"

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, _ = await loop.sock_accept(listener)
            except OSError as error:
                # The client has disconnected already, or no file descriptor is free just now.
                print(f"cannot accept a connection: {error}", file=sys.stderr)
                await asyncio.sleep(_STAGGER_SECONDS)
                continue
            if len(self._connections) >= self.connections_max:
                client.close()
                continue
            task = spawn(self._serve(client), "relay")
            self._connections[task] = ""
            task.add_done_callback(self._on_connection_done)

    def _on_connection_done(self, task: "asyncio.Task[None]") -> None:
        del self._connections[task]
        self._used_at = asyncio.get_running_loop().time()
