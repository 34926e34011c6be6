"""Adapts the channels and calls of `grpc.aio` to the interfaces `Channel` and `Call` of `rpc.contract`.

Its main job is to turn the various exceptions of `grpc.aio` into CallError.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Generator
from functools import partial
from typing import Any, Final, NoReturn, Self

import grpc
import grpc.aio

from orchestra.aio.rpc.contract import EOF, CallError, Code, Metadata, Tls
from orchestra.aio.rpc.grpcio.arguments import channel_arguments
from orchestra.aio.rpc.grpcio.errors import CODES, call_error, metadata_of
from orchestra.aio.rpc.limits import Keepalive

# What grpc.aio raises for a call that has failed or has already ended. It raises CancelledError for a call
# that was cancelled, or whose channel was closed.
_GRPCIO_ERRORS: Final = (
    grpc.aio.AioRpcError,
    grpc.aio.UsageError,
    asyncio.InvalidStateError,
    asyncio.CancelledError,
)


class GrpcioChannel:
    """A connection to one server, which implements contract.Channel with grpc.aio.

    The argument `_registered_method` is ignored.
    """

    def __init__(
        self, target: str, *, keepalive: Keepalive, request_bytes_max: int, tls: Tls | None = None
    ) -> None:
        self._target = target
        options = channel_arguments(keepalive, request_bytes_max)
        if tls is None:
            self._channel = grpc.aio.insecure_channel(target, options=options)
        else:
            credentials = grpc.ssl_channel_credentials(
                root_certificates=tls.authorities or None,
                private_key=tls.key or None,
                certificate_chain=tls.certificate or None,
            )
            self._channel = grpc.aio.secure_channel(target, credentials, options=options)

    def unary_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> "Callable[..., GrpcioCall]":
        return partial(_begin, self._channel.unary_unary(path, request_serializer, response_deserializer))

    def unary_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> "Callable[..., GrpcioCall]":
        return partial(_begin, self._channel.unary_stream(path, request_serializer, response_deserializer))

    def stream_unary(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> "Callable[..., GrpcioCall]":
        return partial(_begin, self._channel.stream_unary(path, request_serializer, response_deserializer))

    def stream_stream(
        self,
        path: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> "Callable[..., GrpcioCall]":
        return partial(_begin, self._channel.stream_stream(path, request_serializer, response_deserializer))

    def set_keepalive(self, keepalive: Keepalive) -> None:
        """Does nothing, because grpcio cannot change the keep-alive of an existing channel."""

    def fileno(self) -> int:
        return -1

    async def announced_release(self) -> tuple[int, int] | None:
        return None

    async def wait_until_unresponsive(self) -> None:
        """Waits forever, because grpcio has no API to send an HTTP/2 ping and see that it goes unanswered."""
        await asyncio.Event().wait()

    async def connected(self) -> None:
        """Waits until the channel is connected. Raises: ConnectionRefusedError if an attempt fails."""
        state = self._channel.get_state(try_to_connect=True)
        while state is not grpc.ChannelConnectivity.READY:
            if state in (grpc.ChannelConnectivity.TRANSIENT_FAILURE, grpc.ChannelConnectivity.SHUTDOWN):
                raise ConnectionRefusedError(f"cannot connect to {self._target}")
            try:
                await self._channel.wait_for_state_change(state)
            except grpc.aio.UsageError:
                raise ConnectionRefusedError("the channel is closed") from None
            state = self._channel.get_state(try_to_connect=True)

    @property
    def is_connected(self) -> bool:
        return self._channel.get_state() is grpc.ChannelConnectivity.READY

    async def close(self) -> None:
        await self._channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _begin(
    method: Any, request: Any = None, timeout: float | None = None, metadata: Metadata | None = None
) -> "GrpcioCall":
    try:
        return GrpcioCall(method(request, timeout=timeout, metadata=metadata))
    except grpc.aio.UsageError:
        raise CallError(Code.CANCELLED, "the channel is closed", sent=False) from None


class GrpcioCall:
    """A caller's view of one call, which implements contract.Call around a call of grpc.aio."""

    __slots__ = ("__weakref__", "_call", "_is_writable")

    def __init__(self, call: Any) -> None:
        self._call = call
        # Whether the call is connected, so that messages can be written.
        self._is_writable = False

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response().__await__()

    async def _response(self) -> Any:
        try:
            return await self._call
        except _GRPCIO_ERRORS as error:
            await self._fail(error)

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        try:
            message = await self._call.read()
        except _GRPCIO_ERRORS as error:
            await self._fail(error)
        return EOF if message is grpc.aio.EOF else message

    async def write(self, message: Any) -> None:
        try:
            if not self._is_writable:
                await self._connected()
                self._is_writable = True
            await self._call.write(message)
        except _GRPCIO_ERRORS as error:
            await self._fail(error)

    async def _connected(self) -> None:
        """Waits until messages can be written.

        grpcio's `wait_for_connection` hangs if the call ends before connecting, so that wait is cancelled.
        """
        connecting = asyncio.ensure_future(self._call.wait_for_connection())
        self._call.add_done_callback(lambda _: connecting.cancel())
        await connecting

    async def done_writing(self) -> None:
        try:
            await self._call.done_writing()
        except _GRPCIO_ERRORS as error:
            await self._fail(error)

    async def initial_metadata(self) -> Metadata:
        try:
            return metadata_of(await self._call.initial_metadata())
        except _GRPCIO_ERRORS as error:
            await self._fail(error)

    async def trailing_metadata(self) -> Metadata:
        return metadata_of(await self._call.trailing_metadata())

    async def code(self) -> Code:
        return CODES[await self._call.code()]

    def done(self) -> bool:
        return bool(self._call.done())

    def cancel(self) -> bool:
        return bool(self._call.cancel())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self._call.add_done_callback(callback)

    async def _fail(self, error: BaseException) -> NoReturn:
        """Raises a failure of grpc.aio as CallError, or as CancelledError if the caller was cancelled."""
        if isinstance(error, grpc.aio.AioRpcError):
            raise call_error(error) from None
        if isinstance(error, asyncio.CancelledError):
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise error
            if not self._call.done():
                raise CallError(Code.CANCELLED, "the channel was closed") from None
        elif not self._call.done():
            raise error
        code = await self._call.code()
        if code is grpc.StatusCode.OK:
            # The call has succeeded, but the attempted operation, such as a write, came after its end. Our
            # own HTTP/2 client also raises an error with the code OK for that.
            raise CallError(Code.OK, "the call has ended") from None
        raise call_error(
            grpc.aio.AioRpcError(
                code,
                await self._call.initial_metadata(),
                await self._call.trailing_metadata(),
                details=await self._call.details(),
            )
        ) from None
