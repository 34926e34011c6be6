"""Adapts a `grpc.aio` server to the interfaces `EngineServer` and `Context` of `rpc.contract`.

It does not support TLS.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any, Final, NoReturn
from urllib.parse import unquote

import grpc
import grpc.aio

from orchestra.aio.rpc.contract import EOF, Aborted, CallError, Code, Metadata, Method, RequestOrigin, Tls
from orchestra.aio.rpc.grpcio.arguments import server_arguments
from orchestra.aio.rpc.grpcio.errors import STATUS_CODES
from orchestra.aio.rpc.grpcio.keepalive_monitor import KeepaliveMonitor
from orchestra.aio.rpc.limits import Keepalive
from orchestra.base.errors import UsageError

# The ping timeout that grpcio gets with `Keepalive.allows_pauses`. It is so long that grpcio's own check is
# in effect turned off. KeepaliveMonitor decides instead when a connection is dead.
_LONG_PING_TIMEOUT_MS: Final = 3_600_000
# The key is (streams requests, streams responses).
_MAKE_HANDLER: Final[Mapping[tuple[bool, bool], Callable[..., Any]]] = {
    (False, False): grpc.unary_unary_rpc_method_handler,
    (False, True): grpc.unary_stream_rpc_method_handler,
    (True, False): grpc.stream_unary_rpc_method_handler,
    (True, True): grpc.stream_stream_rpc_method_handler,
}


class GrpcioServer:
    """A gRPC server on grpc.aio. `methods` maps each path to its method."""

    def __init__(
        self,
        methods: Mapping[str, Method],
        *,
        keepalive: Keepalive,
        calls_max: int,
        request_bytes_max: int,
        response_bytes_max: int,
    ) -> None:
        handlers = _Handlers(methods, keepalive)
        if keepalive.allows_pauses:
            # Each RPC method may have its own keep-alive settings, but grpcio has only one ping interval per
            # server. So use the shortest interval of all methods.
            interval_ms = min((method.keepalive or keepalive).interval_ms for method in methods.values())
            keepalive = keepalive._replace(interval_ms=interval_ms, timeout_ms=_LONG_PING_TIMEOUT_MS)
        self._server = grpc.aio.server(
            handlers=(handlers,),
            options=server_arguments(keepalive, request_bytes_max, response_bytes_max),
            maximum_concurrent_rpcs=calls_max,
        )

    @property
    def accepted(self) -> int:
        """The count of accepted connections. It is always 0, because grpcio does not expose them."""
        return 0

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Listens on HOST:PORT, and on the same port of the addresses `further_hosts`. Returns the port."""
        try:
            port = self._server.add_insecure_port(listen)
            for host in further_hosts:
                self._server.add_insecure_port(f"{host}:{port}")
        except RuntimeError as error:
            raise OSError(f"cannot listen on {listen}") from error
        await self._server.start()
        return port

    def renew_tls(self, tls: Tls) -> None:
        raise UsageError("a server that has started on grpcio cannot switch to TLS: restart it")

    async def stop(self, grace_seconds: float) -> None:
        await self._server.stop(grace_seconds)


class _Handlers(grpc.GenericRpcHandler):
    def __init__(self, methods: Mapping[str, Method], keepalive: Keepalive) -> None:
        monitor = KeepaliveMonitor() if keepalive.allows_pauses else None
        self._handlers = {
            path: _handler(method, monitor, method.keepalive or keepalive) for path, method in methods.items()
        }

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        return self._handlers.get(handler_call_details.method)


def _handler(method: Method, monitor: KeepaliveMonitor | None, keepalive: Keepalive) -> Any:
    def watching(call: _ServedCall) -> contextlib.AbstractContextManager[None]:
        """Enforces the keep-alive timeout on the call's connection while a streaming call runs."""
        if monitor is None or not (method.streams_requests or method.streams_responses):
            return contextlib.nullcontext()
        return monitor.watching(call.peer(), keepalive)

    async def handle(request: Any, context: Any) -> Any:
        call = _ServedCall(context)
        try:
            with watching(call):
                return await method.handler(call if method.streams_requests else request, call)
        except Aborted:
            # The handler has called `call.abort`, which has sent the status. grpc.aio ignores this result.
            return None

    make = _MAKE_HANDLER[method.streams_requests, method.streams_responses]
    return make(handle, method.decode, _serializer(method.encode))


def _serializer(encode: Callable[[Any], bytes] | None) -> Callable[[Any], bytes] | None:
    """Returns a serializer that calls `encode`, except for a response that is already encoded as `bytes`."""
    if encode is None:
        return None

    def serialize(response: Any) -> bytes:
        return response if type(response) is bytes else encode(response)

    return serialize


class _ServedCall:
    """A handler's view of one call, which implements contract.Context and iterates over the requests."""

    __slots__ = ("_context", "_has_sent_headers")

    def __init__(self, context: Any) -> None:
        self._context = context
        self._has_sent_headers = False

    def invocation_metadata(self) -> Metadata:
        return tuple((key, value) for key, value in self._context.invocation_metadata() or ())

    def time_remaining(self) -> float | None:
        left: float | None = self._context.time_remaining()
        return left

    def peer(self) -> str:
        kind, _, address = unquote(self._context.peer()).partition(":")
        return address if kind.startswith("ip") else f"{kind}:{address}"

    def peer_certificate(self) -> None:
        """Returns None, because this server does not support TLS."""

    def origin(self) -> RequestOrigin:
        """Returns a placeholder for the call's connection, because grpcio does not expose the socket."""
        return RequestOrigin()

    def trailing_metadata(self) -> Metadata:
        return tuple((key, value) for key, value in self._context.trailing_metadata() or ())

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        """Sends the headers, and finishes doing so even if the task is cancelled meanwhile.

        Otherwise the handler could end while the headers are being sent. grpcio cannot send the call's final
        status during that time, so the client would never get it.
        """
        self._has_sent_headers = True
        sending = asyncio.ensure_future(self._context.send_initial_metadata(metadata))
        try:
            await asyncio.shield(sending)
        except asyncio.CancelledError:
            await asyncio.gather(sending, return_exceptions=True)
            raise
        except grpc.aio.BaseError as error:
            raise _call_ended_error() from error

    def set_trailing_metadata(self, metadata: Metadata) -> None:
        self._context.set_trailing_metadata(metadata)

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read(self) -> Any:
        try:
            message = await self._context.read()
        except grpc.aio.BaseError as error:
            raise _call_ended_error() from error
        return EOF if message is grpc.aio.EOF else message

    async def write(self, message: Any) -> None:
        if not self._has_sent_headers:
            await self.send_initial_metadata(())
        try:
            await self._context.write(message)
        except grpc.aio.BaseError as error:
            raise _call_ended_error() from error

    async def abort(self, code: Code, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        try:
            await self._context.abort(STATUS_CODES[code], details, trailing_metadata=trailing_metadata)
        except grpc.aio.BaseError:
            # grpc.aio raises this both after it has sent the status, and if the call had already ended.
            raise Aborted(code) from None
        raise AssertionError("abort returned")


def _call_ended_error() -> CallError:
    return CallError(Code.CANCELLED, "the call has ended")
