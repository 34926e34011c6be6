"""Runs the copier for one `CopyCommand`, and relays its data to and from the master."""

import asyncio
import contextlib
import json
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.volumes import freezer

# With its headers, a piece fits one HTTP/2 frame, and needs no reassembly.
_PIECE_BYTES: Final = 255 << 10
# The command is passed in hex, and Linux limits an argument to 128 KiB.
_COMMAND_BYTES_MAX: Final = 60_000

# Returns the uids of the pods to pause, and a pid of each of their containers.
Writers = Callable[[], Awaitable[tuple[set[str], list[int]]]]


class Pause:
    """The agent's part in pausing a volume's pods for a consistent copy.

    The copier freezes the containers. This class finds their processes, and records the pause so that probes
    which fail meanwhile do not count.
    """

    def __init__(self, context: WorkerContext, writers: Writers) -> None:
        self._context = context
        self._writers = writers
        self._paused = contextlib.ExitStack()
        # The copier locks this file during a pause, and lists in it what it has frozen.
        self.lock = context.settings.data_dir / freezer.LOCK_FILE

    async def begin(self) -> list[int]:
        """Records the pause, and returns a pid of each container to pause."""
        pods, pids = await self._writers()
        self._paused.enter_context(self._context.volumes.pausing(pods))
        return pids

    def close(self) -> None:
        """Ends the pause. It also thaws the containers if the copier was killed before it could do that."""
        freezer.thaw_abandoned(self.lock)
        self._paused.close()


async def run_copier(
    call: StreamCall,
    home: Path,
    command: CopyCommand,
    thresholds: Sequence[int],
    pause: Pause,
    *,
    mount_namespace: str = "",
) -> bytes:
    """Runs the copier, and returns its serialized CopyResult. See `copier/__main__.py` for the protocol."""
    if command.ByteSize() > _COMMAND_BYTES_MAX:
        raise OrchestraError(
            f"the patterns to exclude are too long: the limit is about {_COMMAND_BYTES_MAX // 1000} kB"
        )
    arguments = command.SerializeToString().hex(), *map(str, thresholds)
    async with contextlib.AsyncExitStack() as stack:
        control, copier_control = map(stack.enter_context, socket.socketpair())
        data, copier_data = map(stack.enter_context, socket.socketpair())
        process = await asyncio.create_subprocess_exec(
            *(("nsenter", f"--mount={mount_namespace}", "--") if mount_namespace else ()),
            *(sys.executable, "-P", "-X", "utf8", "-m", "orchestra_agent.features.volume_copies.copier"),
            *(str(home), str(pause.lock), str(copier_control.fileno()), *arguments),
            stdin=copier_data.fileno(),
            stdout=copier_data.fileno(),
            pass_fds=[copier_control.fileno()],
            start_new_session=True,
        )
        stack.push_async_callback(_kill, process)
        copier_control.close()
        copier_data.close()
        control_task = asyncio.create_task(_handle_control_messages(*await _streams(control, stack), pause))
        stack.callback(control_task.cancel)
        await _relay_data(call, *await _streams(data, stack))
        return await control_task


async def _streams(
    link: socket.socket, stack: contextlib.AsyncExitStack
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_unix_connection(
        sock=socket.socket(fileno=link.detach()), limit=_PIECE_BYTES
    )
    stack.callback(writer.transport.abort)
    return reader, writer


async def _kill(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def _relay_data(call: StreamCall, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Passes bytes between the call and the copier in both directions, until the copier ends.

    A failed write is ignored: if the copier stops reading, it reports the reason on the control socket.
    """

    async def write(message: streams.StreamInput) -> None:
        with contextlib.suppress(ConnectionError):
            if not writer.is_closing():
                writer.write(message.data)
                await writer.drain()
                if message.end:
                    writer.write_eof()

    call.receive(write)
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(_PIECE_BYTES):
            await call.send(data=data)


async def _handle_control_messages(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, pause: Pause
) -> bytes:
    """Handles the copier's JSON messages on the control socket, and returns its result."""
    with contextlib.closing(writer):
        async for line in reader:
            message = json.loads(line)
            if "result" in message:
                return bytes.fromhex(message["result"])
            if "error" in message:
                raise OrchestraError(message["error"])
            if message.get("pause"):
                writer.write(json.dumps(await pause.begin()).encode() + b"\n")
            elif "pause" in message:
                # {"pause": false}: the copier has thawed the containers.
                pause.close()
    raise OrchestraError("the process that copies has died: see the agent's log")
