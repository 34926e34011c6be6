"""Serves `orchestra attach` and `kubectl attach`: connects a client to a running container.

The output comes through a subscription at the spawner, so a slow client slows the container and loses
nothing. Only output from before the subscription is read from the log. The client's input goes to the
container's stdin or terminal.
"""

import asyncio
import contextlib
import signal
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.phases import AWAIT_ATTACH
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.pod_model.lifecycle.states import ContainerState
from orchestra_agent.pods.logs.reader import LogPosition, LogQuery, read_records
from orchestra_agent.pods.logs.records import split_streams
from orchestra_agent.runtime.contract import OutputSubscription, Runtime, RuntimeFailure, RuntimeLost
from orchestra_agent.runtime.spawner.containers import output_frames
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.descriptors import AsyncFile
from orchestra_agent.server.streams.exec import Stdin, resize, running_container_name

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker


# When the end of a client's input detaches it, it still gets output for this long, such as the answer to its
# last line. containerd detaches at once.
_LINGER_S = 0.25


class _Output:
    """One client's subscription to a container's output."""

    def __init__(self, subscription: OutputSubscription) -> None:
        self._pipe = AsyncFile(subscription.pipe)
        self._is_detached = False

    def detach_soon(self) -> None:
        asyncio.get_running_loop().call_later(_LINGER_S, self._detach)

    def _detach(self) -> None:
        self._is_detached = True
        self._pipe.finish()

    async def copy_to(self, call: StreamCall) -> None:
        """Sends the output and then the exit code, unless the client detaches. Raises: OrchestraError."""
        received = bytearray()
        while data := await self._pipe.read():
            received += data
            for kind, payload in output_frames.take_frames(received):
                if kind == output_frames.EXIT:
                    await call.send(exit_code=int(payload))
                    return
                await (call.send(data=payload) if kind == output_frames.STDOUT else call.send(stderr=payload))
            if self._is_detached:
                break
        if not self._is_detached:
            raise OrchestraError("the container's output has broken off, because the node's runtime is gone")

    def close(self) -> None:
        self._pipe.close()


class _Input:
    """One client's input to a container.

    `detach` is called when the input ends, unless the container has stdinOnce and no terminal: the container
    then gets the EOF, and the client stays attached. Source: containerd's ContainerIO.Attach.
    """

    def __init__(
        self,
        runtime: Runtime,
        runtime_name: str,
        target: AsyncFile,
        spec: core.Container,
        detach: Callable[[], None] | None,
    ) -> None:
        self._runtime = runtime
        self._runtime_name = runtime_name
        self._target = target
        self._stdin = Stdin(target, tty=spec.tty)
        self._spec = spec
        self._detach = detach

    async def write(self, message: streams.StreamInput) -> None:
        """Handles a message of the client: input data, a new terminal size, or the `end` of its input."""
        if message.data or message.HasField("size"):
            await self._stdin.write(streams.StreamInput(data=message.data, size=message.size))
        if not message.end:
            return
        if _closes_stdin(self._spec):
            self._target.close()
            with contextlib.suppress(RuntimeFailure):
                await self._runtime.close_stdin(self._runtime_name)
        elif self._detach is not None:
            self._detach()
        elif self._spec.stdinOnce:
            await self._stdin.write(streams.StreamInput(end=True))


def _closes_stdin(spec: core.Container) -> bool:
    """Whether the container's stdin ends with a client's input. A terminal cannot be closed."""
    return spec.stdinOnce and not spec.tty


async def attach(call: StreamCall, request: streams.StreamRequest, worker: "PodWorker") -> None:
    """Returns once the container has ended and its exit code is sent, or the client has detached.

    Raises: OrchestraError if the container is not running, or has no stdin although the client wants to
    write.
    """
    options = request.attach
    container = request.container
    if options.signal:
        await _forward_signal(call, worker, container, options.signal)
        return
    state = worker.state.container(container)
    if state is not None and options.from_start and state.run and not state.is_active:
        await _send_ended_run(call, worker, state, state.run)
        return
    name = running_container_name(worker, container)
    assert state is not None
    run = state.run
    spec = worker.runner.manifest_of(container)
    if options.stdin and not (spec.stdin or spec.tty):
        raise OrchestraError(f"container {container} takes no input: its manifest has to say stdin: true")
    runtime = worker.context.runtime
    async with AsyncExitStack() as stack:
        # This comes first, because the subscription lets a container end that has awaited its client.
        stdin = await _open_stdin(runtime, name) if options.stdin else None
        if stdin is not None:
            stack.callback(stdin.close)
        subscription = await runtime.subscribe(name, closes_stdin=options.stdin and _closes_stdin(spec))
        if subscription is None:
            if not options.from_start:
                raise OrchestraError(f'container "{container}" of pod {worker.title} is not running')
            await _send_ended_run(call, worker, state, run)
            return
        output = _Output(subscription)
        stack.callback(output.close)
        if options.from_start and subscription.log_end is not None:
            await _send_log(call, worker, state, run, until=LogPosition(*subscription.log_end))
        else:
            await call.send(opened=True, attached=streams.Attached())
        if stdin is not None:
            if spec.tty:
                _redraw(stdin.fd, options.size)
            detach = output.detach_soon if options.detach_at_end else None
            call.receive(_Input(runtime, name, stdin, spec, detach).write)
        await output.copy_to(call)


async def _open_stdin(runtime: Runtime, runtime_name: str) -> AsyncFile | None:
    """Returns the container's stdin or terminal; None if that is closed, or the container has ended."""
    try:
        fd = await runtime.attach(runtime_name)
    except RuntimeLost:
        raise
    except RuntimeFailure:
        return None
    return AsyncFile(fd) if fd >= 0 else None


async def _send_ended_run(call: StreamCall, worker: "PodWorker", state: ContainerState, run: int) -> None:
    """Sends the log and the exit code of a run that has ended, which the worker may not know yet."""
    await _send_log(call, worker, state, run, until=None)
    # The exit is in `last_termination` if the container has restarted.
    for termination in (state.termination, state.last_termination):
        if termination is not None and termination.run == run:
            await call.send(exit_code=termination.code)
            return
    raise OrchestraError(f'the exit code of container "{state.plan.name}" is not known any more')


async def _send_log(
    call: StreamCall, worker: "PodWorker", state: ContainerState, run: int, *, until: LogPosition | None
) -> None:
    """Opens the stream, and sends a run's log up to a position, or until the run has ended."""

    def has_ended() -> bool:
        return state.run != run or not state.is_active

    path = worker.directory.log(state.plan.name, run)
    async with aclosing(read_records(path, LogQuery(follow=until is None), has_ended)) as chunks:
        # This opens all files, after which a rotation takes nothing away.
        await anext(chunks)
        lacks_start = _may_lack_start(path, worker.context.settings.log_files_max)
        await call.send(opened=True, attached=streams.Attached(lacks_start=lacks_start))
        async for records, end in chunks:
            surplus = end.offset - until.offset if until is not None and end.inode == until.inode else -1
            stdout, stderr = split_streams(records[:-surplus] if surplus > 0 else records)
            if stdout:
                await call.send(data=stdout)
            if stderr:
                await call.send(stderr=stderr)
            if surplus >= 0:
                return


def _may_lack_start(log: Path, files_max: int) -> bool:
    """Whether a log has its greatest number of files, so that a rotation may have deleted an older one."""
    return files_max <= 1 or log.with_name(f"{log.name}.{files_max - 1}").exists()


async def _forward_signal(call: StreamCall, worker: "PodWorker", container: str, number: int) -> None:
    # Otherwise the right to attach would include the right to kill any container.
    if worker.pod.metadata.annotations.get(AWAIT_ATTACH) != container:
        raise OrchestraError(f"only a container that the annotation {AWAIT_ATTACH} names takes signals")
    if not 0 < number < signal.NSIG:
        raise OrchestraError(f"{number} is not the number of a signal")
    await worker.context.runtime.forward_signal(running_container_name(worker, container), number)
    await call.send(opened=True, attached=streams.Attached())


def _redraw(terminal: int, size: streams.TerminalSize) -> None:
    """Makes full-screen programs redraw: sets the terminal to one column more than `size`, then to `size`."""
    if size.rows and size.columns:
        resize(terminal, streams.TerminalSize(rows=size.rows, columns=size.columns + 1))
        resize(terminal, size)
