"""RpcServer, the gRPC server behind every port of a master.

It wraps each method of a service so that:

- an ApiError becomes a gRPC status with google.rpc error details;
- an unexpected exception becomes INTERNAL, and its traceback appears only in the log;
- a unary call has a deadline even if the caller has set none;
- a stream ends with UNAVAILABLE when the server stops.

The network I/O is done by an "engine": our own HTTP/2 implementation, or grpcio.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any, Final, NoReturn, cast

from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor

from orchestra.aio.rpc.channel import check_address
from orchestra.aio.rpc.contract import Aborted, AccessGuard, CallError, Context, EngineServer, Method, Tls
from orchestra.aio.rpc.engine import new_server
from orchestra.aio.rpc.limits import (
    CALLS_MAX,
    REQUEST_BYTES_MAX,
    RESPONSE_BYTES_MAX,
    SESSION_KEEPALIVE,
    UNARY_SECONDS_MAX,
    Keepalive,
)
from orchestra.aio.rpc.metadata import MASTER_TIME
from orchestra.aio.rpc.services import method_of, path_of, takes_encoded
from orchestra.aio.rpc.status import abort, code_of, from_call_error
from orchestra.aio.rpc.web import HttpHandler
from orchestra.base.errors import ApiError, DeadlineExceeded, InternalError, OrchestraError, Unavailable
from orchestra.base.log import get_logger

log = get_logger("rpc")

Unary = Callable[[Any, Context], Awaitable[Any]]
Stream = Callable[[Any, Context], AsyncGenerator[Any, None]]

# The argument of a CancelledError that `end_call` causes. When a caller disconnects, the task is cancelled
# without this argument.
_ENDED: Final = "ended by the server"


def end_call(task: "asyncio.Task[Any]") -> None:
    """Ends the streaming call that runs in this task. Its caller gets UNAVAILABLE."""
    task.cancel(_ENDED)


class ListenError(OrchestraError):
    """The server cannot listen on the address."""


class RpcServer:
    """A gRPC server, with the standard health and reflection services.

    keepalive: the settings for HTTP/2 pings. The default, SESSION_KEEPALIVE, detects a dead peer within 3 s.
    calls_max: the most concurrent calls, over all connections.
    translate: for exception types other than ApiError, a function that returns the ApiError for the caller.
    wall_ns: returns the time in nanoseconds since the epoch. That time is sent with each successful unary
        response, so that clients can tell how far their clock differs from the server's.
    tls: None for plain text only.
    guard: authenticates and authorizes every call. Its TLS settings replace `tls`.
    web: answers the HTTP requests that are not gRPC calls. The grpcio engine does not support it.
    limit: a decorator for each method, which refuses oversized requests before they are parsed. A call passes
        this check first, then `guard`, and then reaches the handler.
    """

    def __init__(
        self,
        *,
        translate: Mapping[type[Exception], Callable[[Any], ApiError]] | None = None,
        keepalive: Keepalive = SESSION_KEEPALIVE,
        calls_max: int = CALLS_MAX,
        request_bytes_max: int = REQUEST_BYTES_MAX,
        response_bytes_max: int = RESPONSE_BYTES_MAX,
        wall_ns: Callable[[], int] | None = None,
        tls: Tls | None = None,
        guard: AccessGuard | None = None,
        web: HttpHandler | None = None,
        limit: Callable[[MethodDescriptor, Method], Method] | None = None,
    ) -> None:
        self._guard = guard
        self._limit = limit
        self._wrapper = _HandlerWrapper(translate or {}, wall_ns)
        self._methods: dict[str, Method] = {}
        self._service_names: set[str] = set()
        self._make_server = partial(
            new_server,
            self._methods,
            keepalive=keepalive,
            calls_max=calls_max,
            request_bytes_max=request_bytes_max,
            response_bytes_max=response_bytes_max,
            tls=tls,
            web=web,
        )
        self._server: EngineServer | None = None

    def add(
        self, service: ServiceDescriptor, servicer: object, around: Callable[[Method], Method] | None = None
    ) -> None:
        """Adds a service, whose methods are those of `servicer`.

        A method with one response is a coroutine. A method that streams responses is an async generator,
        which is closed before the call ends. Both may return `bytes` instead of a message, and both receive
        their requests as `bytes` if they are decorated with `services.with_encoded_requests`.

        `around` is a decorator for each method of this service. A call passes the constructor's `limit` and
        `guard` first, then `around`, and then reaches the handler.

        Raises: TypeError if the servicer lacks a method.
        """
        methods = []
        for method in service.methods:
            handler = getattr(servicer, method.name, None)
            if handler is None:
                raise TypeError(f"{type(servicer).__name__} has no method {method.name}")
            wrapped = self._wrapper.wrap(method, handler)
            methods.append(method_of(method, wrapped, takes_encoded=takes_encoded(handler)))
        self.add_methods(service, methods if around is None else map(around, methods))

    def add_methods(self, service: ServiceDescriptor, methods: Iterable[Method]) -> None:
        """Adds a service without the wrapper that `add` puts around each handler.

        Each handler must itself convert errors, set a default deadline, and end its streams when the server
        stops.
        """
        if self._guard is not None:
            methods = map(self._guard.protect, methods)
        for method in methods:
            descriptor = service.methods_by_name[method.path.rpartition("/")[2]]
            self._methods[method.path] = method if self._limit is None else self._limit(descriptor, method)
        self._service_names.add(service.full_name)

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Starts to serve on `listen`, which is HOST:PORT, and returns the port. Port 0 picks a free one.

        It also listens on the same port of each IPv4 address in `further_hosts`.

        Raises: ListenError, UsageError.
        """
        address = check_address(listen)
        server = self._make_engine()
        try:
            port = await server.start(address, further_hosts)
        except OSError as error:
            raise ListenError(
                f"cannot listen on {listen}: is the port taken (by another master?), "
                "and is the address one of this machine's?"
            ) from error
        self._server = server
        return port

    async def serve_on(self, listener: socket.socket) -> None:
        """Starts to serve on a listening socket, which `stop` closes. Raises: OSError."""
        from orchestra.aio.rpc.native.server import Http2Server

        self._add_health_and_reflection()
        # `needs_origin` selects our own engine. grpcio cannot take over a socket.
        server = self._make_server(needs_origin=True)
        assert isinstance(server, Http2Server)
        self._server = server
        await server.listen_on(listener)

    @property
    def engine(self) -> EngineServer | None:
        """The object that does the network I/O, or None while this server is not running."""
        return self._server

    def _make_engine(self) -> EngineServer:
        self._add_health_and_reflection()
        if self._guard is None:
            return self._make_server()
        # The guard reads the client certificate from a call's origin.
        server = self._make_server(
            tls=self._guard.tls, needs_origin=not self._guard.is_open, local_access=self._guard.local_access
        )
        self._guard.on_renewal(server.renew_tls)
        return server

    async def stop(self, grace_seconds: float) -> None:
        """Refuses new calls, ends streams at once, and unary calls after `grace_seconds`.

        Safe to call twice.
        """
        server, self._server = self._server, None
        if server is not None:
            stopping = asyncio.ensure_future(server.stop(grace_seconds))
            self._wrapper.end_streams()
            await stopping

    @property
    def streams(self) -> int:
        return len(self._wrapper.streams)

    @property
    def accepted(self) -> int:
        return self._server.accepted if self._server is not None else 0

    @property
    def handled(self) -> Mapping[tuple[str, str, str], int]:
        """The number of calls that have ended, except cancelled ones, by service, method and status code."""
        return self._wrapper.handled

    def _add_health_and_reflection(self) -> None:
        # Imported here, so that clients, which need neither, do not load them.
        from orchestra.aio.rpc import health, reflection

        self.add(health.SERVICE, health.HealthService(sorted(self._service_names)))
        names = (*self._service_names, *(service.full_name for service in reflection.SERVICES))
        for service in reflection.SERVICES:
            self.add(service, reflection.ReflectionService(names))


class _HandlerWrapper:
    """Wraps each method of Orchestra's services with error handling, deadlines and counting.

    A parameter `method: str` is the gRPC method's path, "/package.Service/Method".
    """

    def __init__(
        self,
        translate: Mapping[type[Exception], Callable[[Any], ApiError]],
        wall_ns: Callable[[], int] | None,
    ) -> None:
        self._wall_ns = wall_ns
        self._translate = tuple(translate.items())
        # The tasks of the open streaming calls.
        self.streams: set[asyncio.Task[Any]] = set()
        self.handled: Counter[tuple[str, str, str]] = Counter()
        self._stopping = False

    def end_streams(self) -> None:
        """Ends every open stream; callers get UNAVAILABLE."""
        self._stopping = True
        for task in tuple(self.streams):
            end_call(task)

    def wrap(self, method: MethodDescriptor, inner: Any) -> Callable[[Any, Context], Awaitable[Any]]:
        path = path_of(method)
        if method.server_streaming:
            return self._stream(path, inner)
        return self._client_streaming(path, inner) if method.client_streaming else self._unary(path, inner)

    def _unary(self, method: str, inner: Unary) -> Unary:
        async def handler(request: Any, context: Context) -> Any:
            seconds_left = context.time_remaining()
            try:
                # The engine enforces the caller's deadline: it cancels this task.
                if seconds_left is not None and seconds_left < UNARY_SECONDS_MAX:
                    answer = await inner(request, context)
                else:
                    async with asyncio.timeout(UNARY_SECONDS_MAX):
                        answer = await inner(request, context)
                self._count(method, "OK")
                if self._wall_ns is not None:
                    context.set_trailing_metadata(
                        (*context.trailing_metadata(), (MASTER_TIME, str(self._wall_ns())))
                    )
                return answer
            except Aborted:
                # The handler has already ended the call with a status, by `context.abort`.
                raise
            except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
                await self._fail(method, context, error)

        return handler

    def _client_streaming(self, method: str, inner: Unary) -> Unary:
        async def handler(requests: AsyncIterator[Any], context: Context) -> Any:
            with TrackedCall(self.streams):
                try:
                    self._refuse_when_stopping()
                    answer = await inner(requests, context)
                    self._count(method, "OK")
                    return answer
                except asyncio.CancelledError as error:
                    if error.args != (_ENDED,):
                        # A call that its caller has cancelled needs no answer.
                        raise
                    await self._abort_ended_call(context)
                except Aborted:
                    raise
                except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
                    await self._fail(method, context, error)

        return handler

    def _stream(self, method: str, inner: Stream) -> Unary:
        async def handler(request: Any, context: Context) -> None:
            with TrackedCall(self.streams):
                try:
                    self._refuse_when_stopping()
                    async with aclosing(inner(request, context)) as responses:
                        async for response in responses:
                            await context.write(response)
                    self._count(method, "OK")
                except asyncio.CancelledError as error:
                    if error.args != (_ENDED,):
                        # A call that its caller has cancelled needs no answer.
                        raise
                    await self._abort_ended_call(context)
                except Aborted:
                    raise
                except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
                    await self._fail(method, context, error)

        return handler

    def _count(self, method: str, code: str) -> None:
        _, service, name = method.split("/")
        self.handled[service, name, code] += 1

    def _refuse_when_stopping(self) -> None:
        """Refuses a stream that arrives while the server stops: it would delay the stop."""
        if self._stopping:
            raise Unavailable("the master is stopping: dial again", retry_after_ms=100)

    async def _abort_ended_call(self, context: Context) -> NoReturn:
        """Answers a call that end_call() has cancelled."""
        cause = "the master is stopping" if self._stopping else "the master has ended this call"
        await abort(context, Unavailable(f"{cause}: dial again", retry_after_ms=100))

    async def _fail(self, method: str, context: Context, error: Exception) -> None:
        api_error = self._api_error(method, error)
        self._count(method, code_of(api_error).name)
        await abort(context, api_error)

    def _api_error(self, method: str, error: Exception) -> ApiError:
        if isinstance(error, ApiError):
            return error
        for cls, translated in self._translate:
            if isinstance(error, cls):
                return translated(error)
        if isinstance(error, CallError):
            # Either the handler has made a gRPC call that failed, or its own caller has disconnected.
            return from_call_error(error)
        if isinstance(error, TimeoutError):
            return DeadlineExceeded(
                "the master did not finish in time: the request may or may not have taken effect"
            )
        log.error("internal error in a call", error, method=method)
        name = method.rpartition("/")[2]
        return InternalError(f"{name} failed with an internal error: see the master's log")


class TrackedCall:
    """Keeps the current call's task in a set while the block runs."""

    __slots__ = ("_task", "_tasks")

    def __init__(self, tasks: set[asyncio.Task[Any]]) -> None:
        self._tasks = tasks
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())

    def __enter__(self) -> None:
        self._tasks.add(self._task)

    def __exit__(self, *_: object) -> None:
        self._tasks.discard(self._task)
