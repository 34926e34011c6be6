"""Serves `orchestra attach` and `kubectl attach`: connects a client to a running container.

The output is read from the container's log file, so several clients can attach, and a slow client delays no
other. Once a client has attached, the spawner writes output to the log without waiting for a newline. The
client's input goes to the container's stdin or terminal.
"""

import contextlib
import math
import os
import time
from contextlib import aclosing
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.pods.logs.reader import LogQuery, read_records
from orchestra_agent.pods.logs.records import split_streams
from orchestra_agent.runtime.contract import Runtime, RuntimeFailure, RuntimeLost
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.descriptors import AsyncFile
from orchestra_agent.server.streams.exec import Stdin, resize, running_container_name

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker


# When the end of a client's input detaches it, it still gets output for this long, such as the answer to its
# last line. containerd detaches at once.
_LINGER_S = 0.25


class _Input:
    """One client's input to a container. With stdinOnce, the container's stdin is closed when the input ends.

    `detach_at_end` means that EOF on the client's input also ends its output, while the container keeps
    running. It has no effect if the container has stdinOnce and no terminal: the container then gets the EOF,
    and the client stays attached. Source: containerd's ContainerIO.Attach.
    """

    def __init__(
        self,
        runtime: Runtime,
        runtime_name: str,
        target: AsyncFile,
        spec: core.Container,
        *,
        detach_at_end: bool,
    ) -> None:
        self._runtime = runtime
        self._runtime_name = runtime_name
        self._target = target
        self._stdin = Stdin(target, tty=spec.tty)
        self._tty = spec.tty
        self._once = spec.stdinOnce
        self._detaches = detach_at_end and (spec.tty or not spec.stdinOnce)
        self._detach_at = math.inf

    @property
    def is_detached(self) -> bool:
        """Whether the client's input has ended, and the client gets no more output."""
        return time.monotonic() >= self._detach_at

    async def write(self, message: streams.StreamInput) -> None:
        """Handles a message of the client: input data, a new terminal size, or the `end` of its input."""
        if message.data or message.HasField("size"):
            await self._stdin.write(streams.StreamInput(data=message.data, size=message.size))
        if message.end and self._detaches:
            self._detach_at = min(self._detach_at, time.monotonic() + _LINGER_S)
        elif message.end and self._once:
            if self._tty:
                await self._stdin.write(message)
            else:
                await self.close()

    async def close(self) -> None:
        """Ends this client's input. With stdinOnce and no terminal, it also closes the container's stdin."""
        self._target.close()
        if self._once and not self._tty:
            with contextlib.suppress(RuntimeFailure):
                await self._runtime.close_stdin(self._runtime_name)


async def attach(call: StreamCall, request: streams.StreamRequest, worker: "PodWorker") -> None:
    """Returns once the container has ended and its exit code is sent, or the client has detached.

    Raises: OrchestraError if the container is not running, or has no stdin although the client wants to
    write.
    """
    options = request.attach
    container = request.container
    state = worker.state.container(container)
    # With `from_start`, the client also wants the latest run's earlier output.
    if state is None or state.is_active or not (options.from_start and state.run):
        # This raises unless the container is running.
        runtime_name = running_container_name(worker, container)
    else:
        # The container has ended, as can happen with `orchestra run --attach`. The client only gets its log.
        runtime_name = ""
    spec = worker.runner.manifest_of(container)
    if options.stdin and not (spec.stdin or spec.tty):
        raise OrchestraError(f"container {container} takes no input: its manifest has to say stdin: true")
    assert state is not None
    run = state.run

    client_input: _Input | None = None

    def is_detached() -> bool:
        return client_input is not None and client_input.is_detached

    def is_same_run_active() -> bool:
        return state.run == run and state.is_active

    def ended() -> bool:
        return not is_same_run_active() or is_detached()

    query = LogQuery(follow=True, tail_lines=-1 if options.from_start else 0)
    runtime = worker.context.runtime
    async with aclosing(read_records(worker.directory.log(container, run), query, ended)) as chunks:
        # `read_records` opens the log when it is first advanced, and yields an empty chunk. Do that before
        # attaching, which makes the spawner write partial lines, such as a prompt, that must not be missed.
        await anext(chunks)
        fd = await _attach_to_container(runtime, runtime_name)
        if fd >= 0:
            client_input = _Input(
                runtime, runtime_name, AsyncFile(fd), spec, detach_at_end=options.detach_at_end
            )
        try:
            # The first message tells the client that the stream is open.
            await call.send(opened=True)
            if client_input is not None and options.stdin:
                if spec.tty:
                    _redraw(fd, options.size)
                call.receive(client_input.write)
            async for records, _log_position in chunks:
                stdout, stderr = split_streams(records)
                if stdout:
                    await call.send(data=stdout)
                if stderr:
                    await call.send(stderr=stderr)
                # Otherwise a container that writes without a pause would keep the client attached.
                if is_same_run_active() and is_detached():
                    break
        finally:
            if client_input is not None and options.stdin:
                await client_input.close()
            elif fd >= 0:
                os.close(fd)
    # Send the exit code if this run has ended. It is in `last_termination` if the container has restarted.
    for termination in (state.termination, state.last_termination):
        if termination is not None and termination.run == run:
            await call.send(exit_code=termination.code)
            return


async def _attach_to_container(runtime: Runtime, runtime_name: str) -> int:
    """Returns a file descriptor for the container's input; -1 if it takes no input, or has ended."""
    try:
        return await runtime.attach(runtime_name) if runtime_name else -1
    except RuntimeLost:
        # The spawner itself has ended, and every container with it.
        raise
    except RuntimeFailure:
        return -1


def _redraw(terminal: int, size: streams.TerminalSize) -> None:
    """Makes full-screen programs redraw: sets the terminal to one column more than `size`, then to `size`."""
    if size.rows and size.columns:
        resize(terminal, streams.TerminalSize(rows=size.rows, columns=size.columns + 1))
        resize(terminal, size)
