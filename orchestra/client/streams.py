"""The results of `Client.watch` and `Client.logs`: streams that reconnect and resume after a failure."""

import asyncio
from collections import deque
from types import TracebackType
from typing import Any, Final, Generic, Self

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.client.connection import Attempts, Connection, Endpoint
from orchestra.client.requests import from_envelope
from orchestra.client.types import EventType, WatchEvent
from orchestra.objects.kinds import Kind, ObjectT_co, unwrap
from orchestra.pb import api_v1_pb2 as api

log = get_logger("client")

_TYPES: Final[dict[int, EventType]] = {
    api.WatchEvent.ADDED: "ADDED",
    api.WatchEvent.MODIFIED: "MODIFIED",
    api.WatchEvent.DELETED: "DELETED",
}
# How long a broken log stream is retried before its reader gets the error.
RESUME_SECONDS: Final = 20.0
# An object's namespace and name.
_Key = tuple[str, str]


class Stream:
    """A streaming call. It ends with close(), when the context is left, or when it is garbage-collected."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # The current gRPC call, and the master that it goes to.
        self._call: Call | None = None
        self._endpoint: Endpoint | None = None
        # The retry state since the last progress. None while the stream works.
        self._attempts: Attempts | None = None
        self._closed = False

    def _begin(self, endpoint: Endpoint, call: Any) -> None:
        endpoint.call_began()
        call.add_done_callback(endpoint.call_ended)
        self._endpoint = endpoint
        self._call = call
        self._loop = asyncio.get_running_loop()

    @property
    def is_cut_off(self) -> bool:
        """Whether the client has been closed since the stream began."""
        return self._endpoint is not None and self._connection.closed

    def close(self) -> None:
        """Ends the stream, and any iteration that is waiting for data. Safe to call twice."""
        self._closed = True
        if self._call is not None:
            self._call.cancel()
        if self._attempts is not None:
            # Makes a connection attempt in progress the last one.
            self._attempts.give_up()

    async def _wait_for_master(self, attempts: Attempts) -> Endpoint | None:
        """Returns the endpoint for the next call, or None if the stream was closed during the wait."""
        try:
            endpoint = await self._connection.endpoint(attempts)
        except Unavailable:
            if self._closed:
                return None
            raise
        return None if self._closed else endpoint

    def __del__(self) -> None:
        # For callers that break out of an `async for` without a context manager. The garbage collector may
        # run in any thread, in the middle of the gRPC transport's work, or after the event loop has closed.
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
    It buffers only one response of the server.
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
        # A watch without a revision begins with "initial events": an ADDED event for each existing object. If
        # the call breaks during those, the next call sends them all again. This set has the objects whose
        # initial event has arrived in the current call. It is None once the initial events are complete.
        self._initial_keys: set[_Key] | None = set() if not request.resource_version else None
        # The objects whose initial event has arrived in an earlier call, which then broke.
        self._earlier_keys: set[_Key] = set()
        # An encoded empty object of the watched kind, as a template for the DELETED events of `_end_initial`.
        self._empty_object = b""

    @property
    def revision(self) -> int:
        """The revision from which a new watch can resume; 0 until all existing objects have been sent."""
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
            endpoint = await self._wait_for_master(self._attempts)
            if endpoint is None:
                return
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
                self._consume(response)
                return
            failed = Unavailable("the master ended the watch")
        self._call = None
        if not isinstance(failed, Unavailable | DeadlineExceeded):
            self._closed = True
            raise failed
        await self._reconnect(failed)

    async def _reconnect(self, failed: Exception) -> None:
        log.debug("watch lost its master", kind=self._kind, cause=str(failed))
        if self._endpoint is not None:
            self._connection.fail_over(self._endpoint)
        if self._initial_keys is not None:
            self._earlier_keys |= self._initial_keys
            self._initial_keys = set()
        assert self._attempts is not None
        if not await self._attempts.wait_for_retry():
            self._closed = True
            raise failed

    def _consume(self, response: api.WatchResponse) -> None:
        """Queues the events of a response, each with the revision from which a caller could resume after it.

        Only the last queued event gets this response's revision. The others get that of the response before,
        because a watch that resumed from this response's revision would skip the rest of its events.
        """
        for event in response.events:
            if event.type == api.WatchEvent.BOOKMARK:
                continue
            if self._initial_keys is not None:
                self._add_initial(self._initial_keys, event.object)
            obj = from_envelope(event.object, self._kind)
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
        if not self._empty_object:
            field = envelope.WhichOneof("object") or ""
            # All custom kinds share one field of the oneof and one class, so the object must name its kind.
            typed = {"api_version": obj.api_version, "kind": obj.kind} if field == "custom" else {}
            self._empty_object = api.Object(**{field: type(obj)(**typed)}).SerializeToString()

    def _end_initial(self) -> None:
        """Queues DELETED events for objects that were listed before a reconnect, but not again after it."""
        for namespace, name in sorted(self._earlier_keys - (self._initial_keys or set())):
            gone = api.Object.FromString(self._empty_object)
            unwrap(gone).metadata.namespace = namespace
            unwrap(gone).metadata.name = name
            self._events.append(WatchEvent("DELETED", from_envelope(gone, self._kind), self.revision))
        self._initial_keys = None
        self._earlier_keys = set()


class LogStream(Stream):
    """A container's log: `async for data in stream` yields bytes, whole lines where possible.

    A followed log resumes where it was when the connection to the master or the agent breaks.
    Raises while iterating: ApiError.
    """

    def __init__(self, connection: Connection, request: api.LogRequest) -> None:
        super().__init__(connection)
        self._request = request
        self._limit = request.options.limit_bytes if request.options.HasField("limit_bytes") else None
        # The bytes yielded in total, and those yielded after the resume position. That position is
        # `request.options.position`: an opaque place in the log, at which a new call would start.
        self._yielded = 0
        self._yielded_since_position = 0
        # The bytes after that position that the current call has received. After a reconnect the first
        # `_yielded_since_position` bytes are duplicates, and are skipped.
        self._received_since_position = 0
        # The event loop's time of the first failure since the last chunk, or None.
        self._broke_at: float | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        while not self._closed:
            if self._attempts is None:
                # The position is empty until the first chunk. So only opening the log has a limit here, and
                # `_handle_failure` limits the time for resuming it.
                self._attempts = self._connection.attempts(limited=not self._request.options.position)
            if self._call is None:
                endpoint = await self._wait_for_master(self._attempts)
                if endpoint is None:
                    break
                self._begin(endpoint, endpoint.logs.Read(self._request))
            assert self._call is not None
            assert self._endpoint is not None
            try:
                chunk: object = await self._call.read()
            except CallError as error:
                if self._closed:
                    break
                await self._handle_failure(self._connection.api_error(error), unsent=not error.sent)
                continue
            if not isinstance(chunk, api.LogChunk):
                break
            data = self._consume(chunk)
            if data:
                return data
        raise StopAsyncIteration

    async def _handle_failure(self, failed: ApiError, *, unsent: bool) -> None:
        """Handles a failed call: waits until the next attempt is due, or raises the error.

        unsent: the request never left this process.
        """
        self._call = None
        options = self._request.options
        resumes = options.follow and bool(options.position)
        now = asyncio.get_running_loop().time()
        if self._broke_at is None:
            self._broke_at = now
        is_too_late = now - self._broke_at > RESUME_SECONDS
        # A followed log is also retried after Unavailable, which is often brief, as during the masters'
        # leader election.
        may_retry = (
            unsent or failed.not_done or (resumes and not is_too_late and isinstance(failed, Unavailable))
        )
        if not may_retry or self._connection.closed:
            raise failed from None
        self._received_since_position = 0
        if self._limit is not None:
            options.limit_bytes = self._limit - (self._yielded - self._yielded_since_position)
        assert self._endpoint is not None
        assert self._attempts is not None
        self._connection.fail_over(self._endpoint)
        if is_too_late or not await self._attempts.wait_for_retry(answered=not unsent):
            raise failed from None

    def _consume(self, chunk: api.LogChunk) -> bytes:
        """Returns the part of a chunk that has not been yielded yet, and advances the resume position.

        `chunk.position` is where the chunk ends in the log, or "" if the log cannot be resumed there.
        """
        options = self._request.options
        self._broke_at = None
        if chunk.data:
            self._attempts = None
        elif chunk.position != options.position:
            # A chunk without data has the position at which the server starts reading. It differs from the
            # requested position on the first call, and after a log rotation. No bytes are duplicates then.
            self._yielded_since_position = self._received_since_position = 0
        data = chunk.data[max(0, self._yielded_since_position - self._received_since_position) :]
        self._received_since_position += len(chunk.data)
        self._yielded_since_position = max(self._yielded_since_position, self._received_since_position)
        self._yielded += len(data)
        if chunk.position:
            for name in ("since_seconds", "since_time", "tail_lines"):
                options.ClearField(name)
            options.position = chunk.position
            self._yielded_since_position -= self._received_since_position
            self._received_since_position = 0
        return data
