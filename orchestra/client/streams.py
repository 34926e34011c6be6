"""Watch and LogStream, which reconnect and resume where they were."""

import asyncio
from collections import deque
from types import TracebackType
from typing import Any, Final, Generic, Self

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.client.calls.kinds import explained
from orchestra.client.connection import Attempts, Connection, Endpoint
from orchestra.client.requests import received
from orchestra.client.types import EventType, WatchEvent
from orchestra.objects.kinds import Kind, ObjectT_co, unwrap
from orchestra.pb import api_v1_pb2 as api

log = get_logger("client")

_TYPES: Final[dict[int, EventType]] = {
    api.WatchEvent.ADDED: "ADDED",
    api.WatchEvent.MODIFIED: "MODIFIED",
    api.WatchEvent.DELETED: "DELETED",
}
# How long a broken log stream is resumed before its reader gets the error.
RESUME_SECONDS: Final = 20.0
_Key = tuple[str, str]


class Stream:
    """A streaming call. It ends with close(), when the context is left, or when it is garbage-collected."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._call: Call | None = None
        self._endpoint: Endpoint | None = None
        self._attempts: Attempts | None = None
        self._closed = False

    def _begin(self, endpoint: Endpoint, call: Any) -> None:
        endpoint.began()
        call.add_done_callback(endpoint.ended)
        self._endpoint = endpoint
        self._call = call
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        """Ends the stream, also for an iteration that waits. Safe to call twice."""
        self._closed = True
        if self._call is not None:
            self._call.cancel()

    def __del__(self) -> None:
        # For callers that break out of an `async for` without a context. The garbage collector may run in
        # any thread, in the middle of the engine's work, or after the loop's end.
        if self._call is not None and not self._call.done() and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._call.cancel)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class Watch(Stream, Generic[ObjectT_co]):
    """An open watch: `async for event in watch`. It reconnects and resumes until it is closed.

    Raises while iterating: Expired when the revision to resume from has been compacted; Unavailable when no
    master could be reached at the start.
    Bound: buffers one response of the server.
    """

    def __init__(
        self, connection: Connection, kind: Kind[ObjectT_co] | str, request: api.WatchRequest, bookmarks: bool
    ) -> None:
        super().__init__(connection)
        self._kind = kind
        self._request = request
        self._bookmarks = bookmarks
        self._events: deque[WatchEvent[ObjectT_co]] = deque()
        self._connected_once = False
        # Objects yielded so far while the existing objects are sent; None once all were.
        self._initial: set[_Key] | None = set() if not request.resource_version else None
        # Those that were yielded by earlier attempts, whose connections broke meanwhile.
        self._earlier: set[_Key] = set()
        # An encoded object of the kind that has nothing but its type.
        self._blank = b""

    @property
    def revision(self) -> int:
        """Where a new watch can resume; 0 until all existing objects have been sent."""
        return int(self._request.resource_version or 0)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent[ObjectT_co]:
        while not self._events:
            if self._closed:
                raise StopAsyncIteration
            await self._read()
        return self._events.popleft()

    async def _read(self) -> None:
        if self._attempts is None:
            self._attempts = self._connection.attempts(limited=not self._connected_once)
        if self._call is None:
            endpoint = await self._connection.endpoint(self._attempts)
            self._begin(endpoint, endpoint.objects.Watch(self._request))
        assert self._call is not None
        try:
            response = await self._call.read()
        except CallError as error:
            if self._closed:
                return
            failed = self._connection.api_error(error)
        else:
            if isinstance(response, api.WatchResponse):
                self._attempts = None
                self._connected_once = True
                self._take(response)
                return
            failed = Unavailable("the master ended the watch")
        self._call = None
        if not isinstance(failed, Unavailable | DeadlineExceeded):
            self._closed = True
            raise explained(failed)
        await self._reconnect(failed)

    async def _reconnect(self, failed: Exception) -> None:
        log.debug("watch lost its master", kind=self._kind, cause=str(failed))
        if self._endpoint is not None:
            self._connection.leave(self._endpoint)
        if self._initial is not None:
            self._earlier |= self._initial
            self._initial = set()
        assert self._attempts is not None
        if not await self._attempts.again():
            self._closed = True
            raise failed

    def _take(self, response: api.WatchResponse) -> None:
        for event in response.events:
            if event.type == api.WatchEvent.BOOKMARK:
                continue
            if self._initial is not None:
                self._add_initial(self._initial, event.object)
            obj = received(event.object, self._kind)
            self._events.append(WatchEvent(_TYPES[event.type], obj, self.revision))
        if response.initial_events_end:
            self._end_initial()
        if response.resource_version:
            self._request.resource_version = response.resource_version
            if self._bookmarks:
                self._events.append(WatchEvent("BOOKMARK", None, self.revision))
            elif self._events:
                last = self._events[-1]
                self._events[-1] = WatchEvent(last.type, last.obj, self.revision)

    def _add_initial(self, initial: set[_Key], envelope: api.Object) -> None:
        obj = unwrap(envelope)
        initial.add((obj.metadata.namespace, obj.metadata.name))
        if not self._blank:
            field = envelope.WhichOneof("object") or ""
            typed = {"api_version": obj.api_version, "kind": obj.kind} if field == "custom" else {}
            self._blank = api.Object(**{field: type(obj)(**typed)}).SerializeToString()

    def _end_initial(self) -> None:
        """Yields DELETED for objects that earlier attempts yielded and that are gone since."""
        for namespace, name in sorted(self._earlier - (self._initial or set())):
            gone = api.Object.FromString(self._blank)
            unwrap(gone).metadata.namespace = namespace
            unwrap(gone).metadata.name = name
            self._events.append(WatchEvent("DELETED", received(gone, self._kind), self.revision))
        self._initial = None
        self._earlier = set()


class LogStream(Stream):
    """A container's log: `async for data in stream` yields bytes, whole lines where possible.

    A followed log resumes where it was when the connection to the master or the agent breaks.
    Raises while iterating: ApiError.
    """

    def __init__(self, connection: Connection, request: api.LogRequest) -> None:
        super().__init__(connection)
        self._request = request
        self._limit = request.options.limit_bytes if request.options.HasField("limit_bytes") else None
        # Bytes yielded in total, and since the position in the request, where a new call would start.
        self._yielded = 0
        self._yielded_since = 0
        # Bytes received since that position by the current call; the first of them may have been yielded
        # before.
        self._received = 0
        self._broke_at: float | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        while not self._closed:
            if self._attempts is None:
                self._attempts = self._connection.attempts(limited=not self._request.options.position)
            if self._call is None:
                endpoint = await self._connection.endpoint(self._attempts)
                self._begin(endpoint, endpoint.logs.Read(self._request))
            assert self._call is not None
            assert self._endpoint is not None
            try:
                chunk: Any = await self._call.read()
            except CallError as error:
                if self._closed:
                    break
                await self._failed(self._connection.api_error(error), unsent=not error.sent)
                continue
            if not isinstance(chunk, api.LogChunk):
                break
            data = self._take(chunk)
            if data:
                return data
        raise StopAsyncIteration

    async def _failed(self, failed: ApiError, *, unsent: bool) -> None:
        """Returns when the next attempt is due. Raises: the error, if it is not to be retried."""
        self._call = None
        options = self._request.options
        resumes = options.follow and bool(options.position)
        now = asyncio.get_running_loop().time()
        if self._broke_at is None:
            self._broke_at = now
        late = now - self._broke_at > RESUME_SECONDS
        # The master may reach the agent, or lead, in a moment.
        again = unsent or failed.not_done or (resumes and not late and isinstance(failed, Unavailable))
        if not again or self._connection.closed:
            raise failed from None
        self._received = 0
        if self._limit is not None:
            options.limit_bytes = self._limit - (self._yielded - self._yielded_since)
        assert self._endpoint is not None
        assert self._attempts is not None
        self._connection.leave(self._endpoint)
        if late or not await self._attempts.again(answered=not unsent):
            raise failed from None

    def _take(self, chunk: api.LogChunk) -> bytes:
        """The part of a chunk that has not been yielded yet."""
        options = self._request.options
        self._broke_at = None
        if chunk.data:
            self._attempts = None
        elif chunk.position != options.position:
            # The log starts, or its old position was rotated away: everything that follows is new.
            self._yielded_since = self._received = 0
        data = chunk.data[max(0, self._yielded_since - self._received) :]
        self._received += len(chunk.data)
        self._yielded_since = max(self._yielded_since, self._received)
        self._yielded += len(data)
        if chunk.position:
            for name in ("since_seconds", "since_time", "tail_lines"):
                options.ClearField(name)
            options.position = chunk.position
            self._yielded_since -= self._received
            self._received = 0
        return data
