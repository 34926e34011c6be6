"""Wraps the handlers of etcd's services as gRPC methods that fail with etcd's errors.

The wrappers also end streams when the server stops, and implement etcd's "require leader" option: a client
that sets it gets an error while the Raft group has no leader, instead of waiting.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Final, NoReturn

from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import Aborted, CallError, Code, Context, Method
from orchestra.aio.rpc.services import method_of, takes_encoded
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.errors import (
    NO_LEADER,
    STOPPED,
    TIMEOUT,
    TOO_MANY_REQUESTS,
    RpcStatus,
    status_of,
    status_of_api_error,
)
from orchestra.features.etcd_api.requests import decode_request
from orchestra.store.kv.contract import NotProposed, StoreUnavailable

log = get_logger("etcdapi")

# Takes the decoded request, or its bytes if the handler has the decorator `with_encoded_requests`. Returns
# the response as a protobuf message or as serialized bytes.
UnaryHandler = Callable[[Any], Awaitable[Any]]
# Takes the request or the stream of requests, and writes its responses to the context.
StreamHandler = Callable[[Any, Context], Awaitable[None]]

# The messages with which this module cancels a call's task. They distinguish that from the cancellation that
# follows when a client disconnects.
_STOPPED: Final = "etcdapi: server stopped"
_NO_LEADER: Final = "etcdapi: no leader"

# The metadata entry of the "require leader" option.
_REQUIRES_LEADER: Final = ("hasleader", "true")
# Streams that require a leader end after LEADERLESS_CHECKS consecutive checks without a leader, CHECK_SECONDS
# apart. So they survive a normal election.
CHECK_SECONDS: Final = 0.5
LEADERLESS_CHECKS: Final = 3


class MethodFactory:
    """Creates the gRPC methods of one server, and keeps track of their open streams."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        # The tasks of all open streams, and of the subset that requires a leader.
        self._streams: set[asyncio.Task[Any]] = set()
        self._leader_streams: set[asyncio.Task[Any]] = set()
        self._has_leader_streams = asyncio.Event()
        self._stopping = False

    def methods(
        self, service: ServiceDescriptor, handlers: Mapping[str, UnaryHandler | StreamHandler]
    ) -> Iterator[Method]:
        """Yields each method of a service, bound to the handler that `handlers` has for its name."""
        for method in service.methods:
            handler: Any = handlers[method.name]
            if method.client_streaming or method.server_streaming:
                yield method_of(method, self._wrap_stream(handler))
            else:
                request_class = None if takes_encoded(handler) else GetMessageClass(method.input_type)
                # The wrapper always gets the request's raw bytes, whatever the handler takes.
                yield method_of(method, self._wrap_unary(handler, request_class), takes_encoded=True)

    def _wrap_unary(
        self, handler: UnaryHandler, request_class: type[Message] | None
    ) -> Callable[[Any, Context], Awaitable[Any]]:
        async def call(data: bytes, context: Context) -> Any:
            if _REQUIRES_LEADER in context.invocation_metadata() and not self._backend.status().leader:
                await context.abort(*NO_LEADER)
            try:
                # Decoded here, so that an invalid message gets etcd's error.
                return await handler(data if request_class is None else decode_request(request_class, data))
            except Exception as error:  # noqa: BLE001 - every error must become a gRPC status
                await self._fail(context, error)

        return call

    def end_streams(self) -> None:
        """Ends every open stream and refuses new ones, with etcd's error for a stopped server."""
        self._stopping = True
        for task in tuple(self._streams):
            task.cancel(_STOPPED)

    def _wrap_stream(self, handler: StreamHandler) -> StreamHandler:
        async def call(message: Any, context: Context) -> None:
            task = asyncio.current_task()
            assert task is not None
            if self._stopping:
                await context.abort(*STOPPED)
            self._streams.add(task)
            try:
                if _REQUIRES_LEADER in context.invocation_metadata():
                    await self._require_leader(context, task)
                await handler(message, context)
            except asyncio.CancelledError as error:
                if error.args not in ((_STOPPED,), (_NO_LEADER,)):
                    raise
                await context.abort(*(STOPPED if error.args == (_STOPPED,) else NO_LEADER))
            except Exception as error:  # noqa: BLE001 - every error must become a gRPC status
                await self._fail(context, error)
            finally:
                self._streams.discard(task)
                self._leader_streams.discard(task)

        return call

    async def _require_leader(self, context: Context, task: "asyncio.Task[Any]") -> None:
        if not self._backend.status().leader:
            await context.abort(*NO_LEADER)
        self._leader_streams.add(task)
        self._has_leader_streams.set()

    async def watch_leader(self) -> None:
        """Ends the streams that require a leader when none is known for too long. Runs until cancelled."""
        leaderless_checks = 0
        while True:
            if not self._leader_streams:
                leaderless_checks = 0
                self._has_leader_streams.clear()
                await self._has_leader_streams.wait()
            await asyncio.sleep(CHECK_SECONDS)
            leaderless_checks = 0 if self._backend.status().leader else leaderless_checks + 1
            if leaderless_checks >= LEADERLESS_CHECKS:
                leaderless_checks = 0
                for task in tuple(self._leader_streams):
                    task.cancel(_NO_LEADER)

    async def _fail(self, context: Context, error: Exception) -> NoReturn:
        # The handler has called `context.abort`, which has already set the call's status.
        if isinstance(error, Aborted):
            raise error
        await context.abort(*self._status(error))

    def _status(self, error: Exception) -> RpcStatus:
        status = status_of(error)
        if status is not None:
            return status
        if isinstance(error, ApiError):
            return status_of_api_error(error)
        if isinstance(error, StoreUnavailable):
            log.debug("the store is unavailable", why=error)
            if self._stopping:
                return STOPPED
            if not self._backend.status().leader:
                return NO_LEADER
            # NotProposed means that the write never entered the Raft log, so the client can safely retry it.
            # TIMEOUT tells the client that the write may still take effect.
            return TOO_MANY_REQUESTS if isinstance(error, NotProposed) else TIMEOUT
        if isinstance(error, TimeoutError):
            return TIMEOUT
        if isinstance(error, CallError):
            # The client has disconnected.
            return RpcStatus(error.code, error.details)
        log.error("internal error in a call", error)
        return RpcStatus(Code.INTERNAL, "etcdserver: internal error: see the server's log")
