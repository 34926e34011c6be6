"""Takes connections on this machine for whichever master is ready, for kubectl, `up` and the dashboard."""

import asyncio
import contextlib
import socket
import sys
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_and_port
from orchestra.base.system.portability import IS_LINUX, socket_error_message

# A master that takes longer is given up, if another one is ready.
ANSWER_SECONDS: Final = 3.0
# How long to wait while no master has answered at all. On a busy machine all of them are slow.
PATIENT_SECONDS: Final = 20.0
# How long to wait for an election among masters that answer but are not ready.
_ELECTION_SECONDS: Final = 5.0
# The next master is asked when the one before has not answered within this time.
_STAGGER_SECONDS: Final = 0.25
_CHECK_SECONDS: Final = 2.0
CHUNK_BYTES: Final = 1 << 16
_RLIMIT_LOCKS: Final = 10
_NOT_READY: Final = "it has no contact with a majority of masters"


@contextlib.contextmanager
def untrusted() -> Iterator[None]:
    """Tags this process as a relay. A master on this machine trusts its owner's processes, but not those."""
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
    async with asyncio.timeout(PATIENT_SECONDS):
        return await asyncio.open_connection(*host_and_port(master))


async def pass_on(peer: socket.socket, first: bytes, master: str) -> None:
    """Copies bytes both ways until the master closes. `first` came from `peer` before. Raises: OSError."""
    loop = asyncio.get_running_loop()
    reader, writer = await connect(master)

    async def to_master() -> None:
        writer.write(first)
        while data := await loop.sock_recv(peer, CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
        # A client that has closed only its sending half still gets the response.
        if not writer.is_closing():
            writer.write_eof()
        await asyncio.Event().wait()

    async def to_client() -> None:
        while data := await reader.read(CHUNK_BYTES):
            await loop.sock_sendall(peer, data)

    with contextlib.closing(writer):
        await first_of(to_master(), to_client())


async def _problem_of(master: str, seconds: float = ANSWER_SECONDS) -> str:
    """Returns why a master cannot serve, or "". A frozen one still accepts connections, so it is asked."""
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_connection(*host_and_port(master))
            with contextlib.closing(writer):
                writer.write(b"GET /readyz HTTP/1.1\r\nHost: master\r\nConnection: close\r\n\r\n")
                status = (await reader.readline()).split()[1:2]
    except TimeoutError:
        return "no answer"
    except (OSError, ValueError) as error:
        return socket_error_message(error) if isinstance(error, OSError) else str(error)
    return "" if status == [b"200"] else _NOT_READY if status == [b"500"] else "it serves no REST API"


class Relay:
    """It stays with a master for as long as that one is ready. A subclass serves each connection."""

    # Each takes two descriptors, and a process may have only 1,024.
    connections_max = 400

    def __init__(self, masters: Sequence[str]) -> None:
        self._masters = masters
        self._preferred = ""
        # The task of each connection, and its master once it has one.
        self._connections: dict[asyncio.Task[None], str] = {}
        self._used_at = asyncio.get_running_loop().time()

    def _is_wanted(self) -> bool:
        return True

    async def _serve(self, peer: socket.socket) -> None:
        raise NotImplementedError

    async def serve(self, listener: socket.socket) -> None:
        """Serves for as long as the relay is wanted. Raises: OSError."""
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

    async def _master_for_this(self) -> str:
        """Chooses the master of the current task's connection, or returns "" if none answers."""
        task = asyncio.current_task()
        assert task is not None
        master = self._connections[task] = (await self._choose())[0]
        return master

    async def _check(self, master: str) -> None:
        """Ends the connections to a master that has failed twice, if another is ready. Watches would hang."""
        if await _problem_of(master) and await _problem_of(master):
            other, problem = await self._choose(but=master)
            if other and not problem:
                for task in [task for task, its in self._connections.items() if its == master]:
                    task.cancel()

    async def _choose(self, but: str = "") -> tuple[str, str]:
        """Returns a ready master and "". Else it returns one that at least answers, or "", and why."""
        now = asyncio.get_running_loop().time
        began = now()
        waiting = [
            each for each in sorted(self._masters, key=lambda each: each != self._preferred) if each != but
        ]
        problems = dict.fromkeys(waiting, "no answer")

        async def ask(master: str) -> str:
            """Returns the master once it is ready, or "" if it fails."""
            while problem := await _problem_of(master, PATIENT_SECONDS):
                problems[master] = problem
                if problem != _NOT_READY:
                    return ""
                await asyncio.sleep(_STAGGER_SECONDS)
            return master

        asked: set[asyncio.Task[str]] = set()
        try:
            while waiting or asked:
                if waiting:
                    asked.add(asyncio.create_task(ask(waiting.pop(0))))
                elif _NOT_READY in problems.values() and now() > began + _ELECTION_SECONDS:
                    break
                done, asked = await asyncio.wait(
                    asked, timeout=_STAGGER_SECONDS, return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    if ready := task.result():
                        self._preferred = ready
                        return ready, ""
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
            if len(self._connections) >= self.connections_max:
                peer.close()
                continue
            task = asyncio.create_task(self._serve(peer))
            self._connections[task] = ""
            task.add_done_callback(self._ended)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        del self._connections[task]
        self._used_at = asyncio.get_running_loop().time()
