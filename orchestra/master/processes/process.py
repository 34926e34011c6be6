"""Starts, monitors and stops one child process of a master (a control plane server).

A child runs either an API server, or the scheduler and the controllers. This code runs in the parent
(`parent.py`); the child's program is `child.py`. The two talk over a "link", a socket for calls in both
directions (`link.py`). Once in each exchange interval (EXCHANGE_SECONDS) the parent calls the child to
exchange shared state. That call is also the heartbeat.

The API limits each user's request rate and number of open streams, summed over all processes of a master. So
the processes exchange their usage. A `Charges` object holds that usage for each user: the requests made, and
the number of streams opened minus the number closed.
"""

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
from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.shared_state import EXCHANGE_SECONDS
from orchestra.security.auth.limits import Charges

# A child that has not answered for one second gets no new connections. The parent counts exchange intervals
# instead of reading a clock, so that a stall of the parent itself does not count as the child's silence.
_BUSY_INTERVALS: Final = round(1 / EXCHANGE_SECONDS)
# A child that has not answered for this long is killed.
HUNG_SECONDS: Final = 15
# How long a child gets to stop gracefully before it is killed.
_STOP_SECONDS: Final = 3.0
# Prefixes of environment variables that a child does not inherit. They configure the master, and some are
# secrets. The child gets its settings over the link.
_NOT_INHERITED: Final = ("ORCHESTRA_MASTER_", "ORCHESTRA_JOIN", "ORCHESTRA_ETCD_PASSWORD")
# The buffer of the socket that passes client connections to the child. The kernel may limit it further.
_SEND_BUFFER_BYTES: Final = 4 << 20


class ChildProcess:
    """A running child, with its link and the socket on which it is handed client connections."""

    def __init__(
        self, name: str, link: ProcessLink, connections: socket.socket, popen: subprocess.Popen[bytes]
    ):
        self.name = name
        self.link = link
        self.connections = connections
        self.pid = popen.pid
        self.is_ready = False
        # The usage at the master's other processes, which the next exchange sends to this child.
        self.pending_charges = Charges()
        # `open_streams.streams` counts the watches, log streams and exec sessions that each user has open at
        # this child. When the child ends, the other processes are told to subtract them.
        self.open_streams = Charges()
        # The exchange intervals since the child's last answer. `parent.py` resets it.
        self.silent_intervals = 0
        self._popen = popen

    @property
    def can_take_connections(self) -> bool:
        """Whether the process serves, and has answered lately."""
        return self.is_ready and self.silent_intervals < _BUSY_INTERVALS

    async def until_hung(self) -> None:
        """Counts intervals without an answer. After too many, kills the child and raises OrchestraError."""
        while self.silent_intervals < HUNG_SECONDS / EXCHANGE_SECONDS:
            await asyncio.sleep(EXCHANGE_SECONDS)
            if self.is_ready:
                self.silent_intervals += 1
        self._popen.kill()
        raise OrchestraError(f"the process {self.name} has not answered for {HUNG_SECONDS} s, and was killed")

    async def until_ended(self) -> None:
        """Waits until the child has exited, and raises an OrchestraError that describes how."""
        # The child's side of the link closes when it exits.
        await self.link.lost.wait()
        code = await self._reap()
        # Most real-time signals have no name.
        signal_name = next((each.name for each in signal.Signals if each == -code), f"signal {-code}")
        how = f"was ended by {signal_name}" if code < 0 else f"has exited with code {code}"
        raise OrchestraError(f"the process {self.name} {how}")

    async def stop(self) -> None:
        """Asks the child to stop gracefully, and kills it if that takes too long. Safe to call twice."""
        was_ready, self.is_ready = self.is_ready, False
        if was_ready:
            self.link.notify("stop")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_STOP_SECONDS):
                    await self.link.lost.wait()
        self._popen.kill()
        self.link.close()
        await self._reap()

    async def _reap(self) -> int:
        return await in_daemon_thread(self._popen.wait)


@contextlib.asynccontextmanager
async def run_child(name: str, link: ProcessLink, revision_descriptor: int) -> AsyncIterator[ChildProcess]:
    """Runs a child for the duration of the block, and connects `link` to it. Raises: OSError.

    `revision_descriptor` is the file descriptor of shared memory from which the child reads the current
    revision (the write counter, as in etcd) of the master's key-value store.
    """
    with contextlib.ExitStack() as parent_ends, contextlib.ExitStack() as child_ends:
        calls, their_calls = socket.socketpair()
        parent_ends.enter_context(calls)
        child_ends.enter_context(their_calls)
        connections, their_connections = socket.socketpair(type=socket.SOCK_SEQPACKET)
        parent_ends.enter_context(connections)
        child_ends.enter_context(their_connections)
        connections.setblocking(False)
        connections.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
        await asyncio.get_running_loop().create_unix_connection(lambda: link, sock=calls)
        parent_ends.callback(link.close)
        descriptors = their_calls.fileno(), their_connections.fileno(), revision_descriptor
        # The event loop's own subprocess API calls fork(), which stalls a process that uses much memory.
        popen = subprocess.Popen(  # noqa: ASYNC220
            (sys.executable, "-P", "-m", f"{__package__}.child", name, __version__, *map(str, descriptors)),
            stdin=subprocess.DEVNULL,
            pass_fds=descriptors,
            env={key: value for key, value in os.environ.items() if not key.startswith(_NOT_INHERITED)},
        )
        child_ends.close()
        process = ChildProcess(name, link, connections, popen)
        try:
            yield process
        finally:
            # The child is stopped completely even if this task is cancelled meanwhile.
            await run_to_completion(process.stop())
