"""One run of a process that a master's first process starts, as that one sees it."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from typing import Final

from orchestra import __version__
from orchestra.aio.waiting import in_daemon_thread, run_to_completion
from orchestra.base.errors import OrchestraError
from orchestra.master.processes.link import Link
from orchestra.master.processes.shared_state import EXCHANGE_SECONDS
from orchestra.security.auth.limits import Charges

# A process that has not answered for this long gets no new connections, and after the second time it is
# taken to hang. Both are counted in rounds, because the first process may be the one that stood still.
_BUSY_ROUNDS: Final = round(1 / EXCHANGE_SECONDS)
HUNG_SECONDS: Final = 15
_STOP_SECONDS: Final = 3.0
# These configure the master, and some are secrets. The process gets its settings over the link.
_NOT_INHERITED: Final = ("ORCHESTRA_MASTER_", "ORCHESTRA_JOIN", "ORCHESTRA_ETCD_PASSWORD")
# Room for connections on their way, if the machine allows that much.
_QUEUE_BYTES: Final = 4 << 20


class Process:
    """A running process, with its link and the socket on which it is handed connections."""

    def __init__(self, name: str, link: Link, connections: socket.socket, popen: subprocess.Popen[bytes]):
        self.name = name
        self.link = link
        self.connections = connections
        self.pid = popen.pid
        self.is_ready = False
        # What callers have used at the other processes, until this one is told.
        self.untold = Charges()
        # The streams that callers have open here.
        self.open_streams = Charges()
        self.silent_rounds = 0
        self._popen = popen

    @property
    def takes_connections(self) -> bool:
        """Whether the process serves, and has answered lately."""
        return self.is_ready and self.silent_rounds < _BUSY_ROUNDS

    async def until_hung(self) -> None:
        """Counts the rounds without an answer. Raises: OrchestraError when they are too many."""
        while self.silent_rounds < HUNG_SECONDS / EXCHANGE_SECONDS:
            await asyncio.sleep(EXCHANGE_SECONDS)
            self.silent_rounds += self.is_ready
        self._popen.kill()
        raise OrchestraError(f"the process {self.name} has not answered for {HUNG_SECONDS} s, and was killed")

    async def until_ended(self) -> None:
        """Waits for the end of the process. Raises: OrchestraError, which says how it has ended."""
        await self.link.lost.wait()
        code = await self._reap()
        how = f"was ended by {signal.Signals(-code).name}" if code < 0 else f"has exited with code {code}"
        raise OrchestraError(f"the process {self.name} {how}")

    async def stop(self) -> None:
        """Lets the process finish its calls, and kills it if that takes too long. Safe to call twice."""
        was_ready, self.is_ready = self.is_ready, False
        if was_ready:
            self.link.tell("stop")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_STOP_SECONDS):
                    await self.link.lost.wait()
        self._popen.kill()
        self.link.close()
        await self._reap()

    async def _reap(self) -> int:
        return await in_daemon_thread(self._popen.wait)


@contextlib.asynccontextmanager
async def started(name: str, link: Link, revision_descriptor: int) -> AsyncIterator[Process]:
    """Runs a process at the other end of a link while the block runs. Raises: OSError."""
    with contextlib.ExitStack() as own, contextlib.ExitStack() as given:
        calls, their_calls = socket.socketpair()
        own.enter_context(calls)
        given.enter_context(their_calls)
        connections, their_connections = socket.socketpair(type=socket.SOCK_SEQPACKET)
        own.enter_context(connections)
        given.enter_context(their_connections)
        connections.setblocking(False)
        connections.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _QUEUE_BYTES)
        await asyncio.get_running_loop().create_unix_connection(lambda: link, sock=calls)
        own.callback(link.close)
        descriptors = their_calls.fileno(), their_connections.fileno(), revision_descriptor
        # The loop's own way to start a process forks, which would hold up a large store.
        popen = subprocess.Popen(  # noqa: ASYNC220
            (sys.executable, "-P", "-m", f"{__package__}.child", name, __version__, *map(str, descriptors)),
            stdin=subprocess.DEVNULL,
            pass_fds=descriptors,
            env={key: value for key, value in os.environ.items() if not key.startswith(_NOT_INHERITED)},
        )
        given.close()
        process = Process(name, link, connections, popen)
        try:
            yield process
        finally:
            await run_to_completion(process.stop())
