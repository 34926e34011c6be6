"""Makes gRPC methods of the services' functions, with etcd's errors.

Streams end when the server stops or, if the client requires it, when there is no leader. There are no
deadlines here but the client's own and the store's.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Final, NoReturn

from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import Aborted, CallError, Code, Context, Method
from orchestra.aio.rpc.services import method_of, takes_encoded
from orchestra.api.etcd.backend import Backend
from orchestra.api.etcd.errors import (
    NO_LEADER,
    STOPPED,
    TIMEOUT,
    TOO_MANY_REQUESTS,
    RpcStatus,
    status_of,
    status_of_refusal,
)
from orchestra.api.etcd.requests import decoded
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import NotProposed, StoreUnavailable

log = get_logger("etcdapi")

Unary = Callable[[Any], Awaitable[Any]]
Stream = Callable[[Any, Context], Awaitable[None]]

# A client that disconnects cancels its call's task, too. These arguments mark a cancellation by the server.
_STOPPED: Final = "etcdapi: server stopped"
_NO_LEADER: Final = "etcdapi: no leader"

# The metadata with which a client asks for an error, also within a stream, when there is no leader.
_REQUIRES_LEADER: Final = ("hasleader", "true")
# Streams that require a leader end after this many checks without one, so they survive an election.
CHECK_SECONDS: Final = 0.5
LEADERLESS_CHECKS: Final = 3


class MethodFactory:
    """Makes methods, and keeps track of open streams."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._streams: set[asyncio.Task[Any]] = set()
        self._leader_streams: set[asyncio.Task[Any]] = set()
        self._has_leader_streams = asyncio.Event()
        self._stopping = False

    def methods(
        self, service: ServiceDescriptor, behaviours: Mapping[str, Unary | Stream]
    ) -> Iterator[Method]:
        """A service's methods. behaviours: by the method's name.

        Unary ones get the request, encoded if they are marked so, and return the response, maybe encoded.
        Those that stream write responses to the context.
        """
        for method in service.methods:
            behave: Any = behaviours[method.name]
            if method.client_streaming or method.server_streaming:
                yield method_of(method, self._tracked(behave))
            else:
                request = None if takes_encoded(behave) else GetMessageClass(method.input_type)
                yield method_of(method, self._unary(behave, request), takes_encoded=True)

    def _unary(
        self, behave: Unary, request: type[Message] | None
    ) -> Callable[[Any, Context], Awaitable[Any]]:
        async def call(data: bytes, context: Context) -> Any:
            if _REQUIRES_LEADER in context.invocation_metadata() and not self._backend.status().leader:
                await context.abort(*NO_LEADER)
            try:
                # Decoded here, so that an invalid message gets etcd's error.
                return await behave(data if request is None else decoded(request, data))
            except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
                await self._fail(context, error)

        return call

    def end_streams(self) -> None:
        """Ends every open stream and refuses new ones, with etcd's error for a stopped server."""
        self._stopping = True
        for task in tuple(self._streams):
            task.cancel(_STOPPED)

    def _tracked(self, behave: Stream) -> Stream:
        async def call(message: Any, context: Context) -> None:
            task = asyncio.current_task()
            assert task is not None
            if self._stopping:
                await context.abort(*STOPPED)
            self._streams.add(task)
            try:
                if _REQUIRES_LEADER in context.invocation_metadata():
                    await self._require_leader(context, task)
                await behave(message, context)
            except asyncio.CancelledError as error:
                if error.args not in ((_STOPPED,), (_NO_LEADER,)):
                    raise
                await context.abort(*(STOPPED if error.args == (_STOPPED,) else NO_LEADER))
            except Exception as error:  # noqa: BLE001 - the outermost frame of a call answers everything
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
        """Ends the streams that require a leader when there has been none for a while; until cancelled."""
        missing = 0
        while True:
            if not self._leader_streams:
                self._has_leader_streams.clear()
                await self._has_leader_streams.wait()
            await asyncio.sleep(CHECK_SECONDS)
            missing = 0 if self._backend.status().leader else missing + 1
            if missing >= LEADERLESS_CHECKS:
                for task in tuple(self._leader_streams):
                    task.cancel(_NO_LEADER)

    async def _fail(self, context: Context, error: Exception) -> NoReturn:
        if isinstance(error, Aborted):
            raise error
        await context.abort(*self._status(error))

    def _status(self, error: Exception) -> RpcStatus:
        status = status_of(error)
        if status is not None:
            return status
        if isinstance(error, ApiError):
            return status_of_refusal(error)
        if isinstance(error, StoreUnavailable):
            log.debug("the store is unavailable", why=error)
            if self._stopping:
                return STOPPED
            if not self._backend.status().leader:
                return NO_LEADER
            return TOO_MANY_REQUESTS if isinstance(error, NotProposed) else TIMEOUT
        if isinstance(error, TimeoutError):
            return TIMEOUT
        if isinstance(error, CallError):
            # The client has gone.
            return RpcStatus(error.code, error.details)
        log.error("internal error in a call", error)
        return RpcStatus(Code.INTERNAL, "etcdserver: internal error: see the server's log")
