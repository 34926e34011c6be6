"""The client side of exec, attach and port-forward: a bidirectional byte stream to a pod.

Each stream is one call of the gRPC method `Streams.Open` at a master.
"""

import asyncio
from dataclasses import dataclass
from typing import Final, Self

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.waiting import spawn
from orchestra.base.errors import ApiError, Unavailable, UsageError
from orchestra.client.connection import Connection
from orchestra.client.streams import Stream
from orchestra.pb import streams_v1_pb2 as streams

# The most data in one message.
PIECE_BYTES: Final = 120 << 10


@dataclass(frozen=True, slots=True)
class Output:
    """A chunk of received bytes."""

    # From stdout, a terminal or a port.
    data: bytes = b""
    stderr: bytes = b""
    # Whether the program in the pod has shut down its sending side of the TCP connection to a port.
    ended: bool = False


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit code and the whole output of a command."""

    exit_code: int
    stdout: bytes
    stderr: bytes


class Exchange(Stream):
    """A stream to a command, to an attached container or to a port of a pod.

        async with client.exec("default", "web-1", ["cat"], stdin=True) as command:
            await command.send(b"through")
            await command.end()
            async for piece in command:
                print(piece.data)
            print(command.exit_code)

    Entering the context returns once the command runs, the container is attached, or the port is connected;
    leaving it disconnects. Entering and reading raise ApiError. `send`, `end` and `resize` ignore a failure
    of the call, which the next read raises. Only one received message is buffered, so a command blocks while
    its output is not read.
    """

    def __init__(self, connection: Connection, request: streams.StreamRequest) -> None:
        super().__init__(connection)
        self._request = request
        # None until the command has ended, and always for a port.
        self.exit_code: int | None = None
        # What the agent has said about an attach. None for other streams.
        self.attached: streams.Attached | None = None

    async def __aenter__(self) -> Self:
        await self._open()
        return self

    async def _open(self) -> None:
        """Starts the call. It tries other API servers as long as the request has certainly had no effect."""
        attempts = self._connection.attempts()
        while True:
            endpoint = await self._connection.endpoint(attempts)
            self._begin(endpoint, endpoint.streams.Open())
            assert self._call is not None
            try:
                try:
                    await self._call.write(streams.StreamInput(open=self._request))
                except CallError:
                    # The call has failed already; _read() raises the error.
                    pass
                # The first response confirms that the stream is open.
                first = await self._read()
            except _Failed as failure:
                # A retry is safe only if the request was never sent, or the master guarantees that it had no
                # effect.
                if not (failure.unsent or failure.api_error.not_done):
                    raise failure.api_error from None
                self._connection.fail_over(endpoint)
                # A master that answers with `not_done` may be waiting for a new leader, so the retries may
                # then last as long as an election takes.
                if not await attempts.wait_for_retry(answered=not failure.unsent):
                    raise failure.api_error from None
            else:
                if isinstance(first, streams.StreamOutput):
                    self.attached = first.attached if first.HasField("attached") else None
                    self.exit_code = first.exit_code if first.HasField("exit_code") else None
                return

    def _open_call(self) -> Call:
        if self._call is None:
            raise UsageError("the stream is not open: use it in a `with` block, or `async with` for a Client")
        return self._call

    async def _read(self) -> object:
        try:
            return await self._open_call().read()
        except CallError as error:
            raise _Failed(self._connection.api_error(error), unsent=not error.sent) from None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Output:
        if self.exit_code is not None:
            raise StopAsyncIteration
        try:
            message = await self._read()
        except _Failed as failure:
            if self._closed:
                raise StopAsyncIteration from None
            raise failure.api_error from None
        if not isinstance(message, streams.StreamOutput):
            # `_read` has returned the end-of-stream marker.
            raise StopAsyncIteration
        if message.HasField("exit_code"):
            # The last message; an error of the call itself does not matter after it.
            self.exit_code = message.exit_code
            raise StopAsyncIteration
        return Output(message.data, message.stderr, message.data_end)

    async def send(self, data: bytes) -> None:
        """Writes to stdin or the port; waits while the receiver is slow.

        Data for a command that has ended is dropped.
        """
        for start in range(0, len(data), PIECE_BYTES):
            await self._write(streams.StreamInput(data=data[start : start + PIECE_BYTES]))

    async def end(self) -> None:
        """Closes the input: the command reads end-of-file."""
        await self._write(streams.StreamInput(end=True))

    async def resize(self, rows: int, columns: int) -> None:
        """Sets the size of the command's terminal."""
        await self._write(streams.StreamInput(size=streams.TerminalSize(rows=rows, columns=columns)))

    async def _write(self, message: streams.StreamInput) -> None:
        try:
            await self._open_call().write(message)
        except CallError:
            # The call has ended; reading raises the error.
            pass

    async def communicate(self, stdin: bytes = b"") -> CommandResult:
        """Sends a command all of its input and reads all of its output, in parallel."""

        async def send() -> None:
            await self.send(stdin)
            await self.end()

        stdout = bytearray()
        stderr = bytearray()
        sending = spawn(send(), "input")
        try:
            async for piece in self:
                stdout += piece.data
                stderr += piece.stderr
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)
        if self.exit_code is None:
            raise Unavailable("the stream ended without the command's exit code")
        return CommandResult(self.exit_code, bytes(stdout), bytes(stderr))


class _Failed(Exception):
    """A failed call. unsent: the request never left this process."""

    def __init__(self, api_error: ApiError, *, unsent: bool) -> None:
        super().__init__(str(api_error))
        self.api_error = api_error
        self.unsent = unsent
