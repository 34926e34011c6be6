"""etcd's Watch service, which multiplexes many watches on one gRPC stream.

Each stream has two tasks. One reads the client's requests, and creates and cancels watches. The other writes
all responses, going round-robin through the watches that have events. A watch is only a position in the
store's history, so no events are buffered for a client that reads slowly.

A progress notification is a response without events. It promises that the client has received all events up
to the revision in its header.

Source: etcd's server/etcdserver/api/v3rpc/watch.go, mvcc/watcher.go.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from orchestra.aio.rpc.contract import EOF, Context
from orchestra.api.requests.objects import first_readable_revision
from orchestra.base.errors import TooManyRequests
from orchestra.base.varint import varint
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.encoding import EventEncoder
from orchestra.features.etcd_api.errors import WATCH_DUPLICATE_ID, WATCH_RANGE_EMPTY, status_of_api_error
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.requests import NEVER_COMPACTED
from orchestra.features.etcd_api.rules import right_to
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.calls import CALLER, Denied
from orchestra.store.kv.contract import WatchBatch
from orchestra.store.kv.watch_hub import HistoryWatch
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Event, EventType

# How often a watch with progress_notify gets a progress notification while it has no events.
PROGRESS_SECONDS: Final = 600.0
# While a stream has this many responses waiting to be written, it reads no further request.
RESPONSES_MAX: Final = 256
# The writing task yields to the event loop after this many responses, so that other tasks can run.
_RESPONSES_PER_YIELD: Final = 8

# The watch ID in a response that concerns no single watch.
NO_WATCH_ID: Final = -1
# The smallest key. As the end of a range, it means all keys from the range's start on.
_FROM_KEY: Final = b"\0"
# The encoded field WatchResponse.fragment, set to true.
_FRAGMENT: Final = b"\x38\x01"
_Filter = pb.WatchCreateRequest.FilterType


class Rng(Protocol):
    """A random generator, for jitter."""

    def random(self) -> float: ...


class WatchService:
    """Implements the Watch service. All its streams share one cache of encoded events."""

    def __init__(
        self,
        backend: Backend,
        headers: HeaderFactory,
        *,
        progress_seconds: float = PROGRESS_SECONDS,
        rng: Rng,
    ) -> None:
        self._backend = backend
        self._headers = headers
        self._encoder = EventEncoder()
        self._progress_seconds = progress_seconds
        self._rng = rng

    async def watch(self, _: object, context: Context) -> None:
        """Serves one stream until the client disconnects, or the store becomes unavailable."""
        # With jitter, so that clients that connected together do not get their notifications together.
        progress_seconds = self._progress_seconds * (1 + self._rng.random() / 10)
        stream = _WatchStream(self._backend, self._headers, self._encoder, context, progress_seconds)
        await stream.run()


class _Watch:
    """One watch of a stream."""

    __slots__ = (
        "allows_fragments",
        "encoded_id",
        "excluded_types",
        "history",
        "id",
        "is_progress_due",
        "is_quiet",
        "prev_kv",
        "release",
        "wants_progress",
    )

    # The watch's position in the store's history, set by `_WatchStream._create`. The events of one revision
    # are never split over two batches. After a batch, the watch has seen all events up to `batch.revision`.
    history: HistoryWatch

    def __init__(self, id: int, request: pb.WatchCreateRequest, release: Callable[[], None]) -> None:
        # Takes this watch off its user's limited count of open watches and other streaming calls.
        self.release = release
        self.id = id
        # The encoded field WatchResponse.watch_id. Protobuf omits a field whose value is 0.
        self.encoded_id = b"\x10" + varint(id) if id else b""
        self.prev_kv = request.prev_kv
        # Whether the events of one revision may be split over several responses.
        self.allows_fragments = request.fragment
        self.wants_progress = request.progress_notify
        # No event has been sent since the progress timer last fired.
        self.is_quiet = True
        # The progress timer has queued this watch for a progress notification.
        self.is_progress_due = False
        self.excluded_types = {
            EventType.PUT if each == _Filter.NOPUT else EventType.DELETE for each in request.filters
        }

    def close(self) -> None:
        """Ends the watch, which then no longer counts against its caller's limit."""
        self.history.close()
        self.release()

    def filter_events(self, batch: WatchBatch) -> "list[Event] | tuple[()]":
        """Returns the events of a batch that pass the watch's filters."""
        if self.excluded_types:
            return [event for event in batch.events if event.type not in self.excluded_types]
        return list(batch.events) if batch.events else ()


class _ProgressRequest:
    """A client's request for a progress notification. It is queued behind the watches that have events."""


class _WatchStream:
    """One call of `Watch`, with all its watches."""

    def __init__(
        self,
        backend: Backend,
        headers: HeaderFactory,
        encoder: EventEncoder,
        context: Context,
        progress_seconds: float,
    ) -> None:
        self._store = backend.store
        self._headers = headers
        self._encoder = encoder
        self._context = context
        self._progress_seconds = progress_seconds
        self._watches: dict[int, _Watch] = {}
        self._next_id = 0
        # Encoded responses to create and cancel requests. They are written before any further events.
        self._responses: deque[bytes] = deque()
        # Wakes the reading task, which pauses at RESPONSES_MAX, after a response has been written.
        self._can_read = asyncio.Event()
        # The watches that have something to send, and at most RESPONSES_MAX progress requests.
        self._ready: deque[_Watch | _ProgressRequest] = deque()
        # The number of progress requests in `_ready`.
        self._progress_requests = 0
        # Wakes the writing task.
        self._has_work = asyncio.Event()
        # The progress timer. It starts with the first watch that wants progress notifications.
        self._timer: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        """Writes responses until the client disconnects or the store fails."""
        reading = asyncio.create_task(self._read())
        reading.add_done_callback(lambda _: self._has_work.set())
        sent = 0
        try:
            while True:
                self._has_work.clear()
                while self._responses:
                    await self._context.write(self._responses.popleft())
                    self._can_read.set()
                if self._ready:
                    await self._send_next()
                    sent += 1
                    if sent % _RESPONSES_PER_YIELD == 0:
                        await asyncio.sleep(0)
                elif not self._responses:
                    if reading.done():
                        # A client that has only closed its sending side still receives events. `result`
                        # raises if the client has disconnected.
                        reading.result()
                    await self._has_work.wait()
        finally:
            reading.cancel()
            if self._timer is not None:
                self._timer.cancel()
            for watch in self._watches.values():
                watch.close()
            await asyncio.wait((reading,))

    # Requests.

    async def _read(self) -> None:
        while (request := await self._context.read()) is not EOF:
            which = request.WhichOneof("request_union")
            if which == "create_request":
                await self._create(request.create_request)
            elif which == "cancel_request":
                self._cancel(request.cancel_request.watch_id)
            elif which == "progress_request" and self._watches:
                self._progress_requests += 1
                self._enqueue(_ProgressRequest())
            while len(self._responses) + self._progress_requests >= RESPONSES_MAX:
                self._can_read.clear()
                await self._can_read.wait()

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        key = request.key or _FROM_KEY
        reason = ""
        # Unlike etcd, this server applies Kubernetes RBAC to the keys of Kubernetes objects. A namespace can
        # be deleted and created again, and permission for the new one must not expose the old one's history.
        # If the start revision is too old for that reason, `first_readable` is the revision that created the
        # new namespace, and the watch is cancelled as if all older ones were compacted. Otherwise it is 0.
        first_readable = 0
        if request.range_end not in (b"", _FROM_KEY) and key >= request.range_end:
            reason = WATCH_RANGE_EMPTY
        elif request.watch_id and request.watch_id in self._watches:
            reason = WATCH_DUPLICATE_ID
        else:
            try:
                permission = right_to("watch", key, request.range_end)
                await CALLER.get().require(permission)
                first_readable = await first_readable_revision(
                    self._store, permission, request.start_revision
                )
                release = CALLER.get().count_stream()
            except (Denied, TooManyRequests) as error:
                reason = status_of_api_error(error).text
        response = pb.WatchResponse(
            header=self._headers.at_revision(self._store.notified_revision), created=True
        )
        if reason:
            response.watch_id = NO_WATCH_ID
            response.canceled = True
            response.cancel_reason = reason
            self._respond(response)
            return
        watch = _Watch(request.watch_id or self._choose_id(), request, release)
        response.watch_id = watch.id
        self._respond(response)
        if first_readable:
            release()
            header = self._headers.without_revision()
            self._respond(
                pb.WatchResponse(
                    header=header, watch_id=watch.id, canceled=True, compact_revision=first_readable
                )
            )
            return
        start = request.start_revision
        # Before its first compaction, etcd's compact revision is -1 (NEVER_COMPACTED), and it treats a start
        # revision of -1 like 0, "from now on". Do the same. Our store's `compact_revision` is 0 until then.
        if start == NEVER_COMPACTED and not self._store.machine.compact_revision:
            start = 0
        # Always ask for prev_kv, so that watches of the same keys can share the store's cached batches. The
        # encoder omits it for the watches that do not want it.
        watch.history = self._store.watch(
            key,
            request.range_end,
            start_revision=start,
            prev_kv=True,
            ready=lambda: self._enqueue(watch),
        )
        self._watches[watch.id] = watch
        if watch.history.pending:
            self._enqueue(watch)
        if watch.wants_progress and self._timer is None:
            self._start_timer()

    def _choose_id(self) -> int:
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _cancel(self, id: int) -> None:
        watch = self._watches.pop(id, None)
        if watch is not None:
            watch.close()
            header = self._headers.at_revision(self._store.notified_revision)
            self._respond(pb.WatchResponse(header=header, watch_id=id, canceled=True))

    def _respond(self, response: pb.WatchResponse) -> None:
        self._responses.append(response.SerializeToString())
        self._has_work.set()

    def _enqueue(self, item: _Watch | _ProgressRequest) -> None:
        self._ready.append(item)
        self._has_work.set()

    # Responses.

    async def _send_next(self) -> None:
        """Serves the next item in the queue: a progress request, or one batch of a watch."""
        item = self._ready.popleft()
        if isinstance(item, _ProgressRequest):
            await self._send_progress(item)
        elif self._watches.get(item.id) is item:
            try:
                batch = item.history.take()
            except Compacted as error:
                await self._send_compacted(item, error.compact_revision)
                return
            if item.history.pending:
                self._ready.append(item)
            events = () if batch is None else item.filter_events(batch)
            if batch is not None and events:
                await self._send_events(item, batch.revision, events)
            elif item.is_progress_due and not item.history.pending:
                item.is_progress_due = False
                await self._write(item, self._store.notified_revision, b"")
            elif item.history.pending:
                # Skipping a long history without matches must not starve other tasks.
                await asyncio.sleep(0)

    async def _send_events(self, watch: _Watch, revision: int, events: "list[Event]") -> None:
        watch.is_quiet = False
        watch.is_progress_due = False
        for chunk in self._encoder.encode_batch(
            events, watch.prev_kv, within_revision=watch.allows_fragments
        ):
            if chunk.is_last:
                await self._write(watch, revision, chunk.events)
            elif watch.allows_fragments:
                await self._write(watch, revision, _FRAGMENT + chunk.events)
            else:
                await self._write(watch, chunk.revision, chunk.events)

    async def _write(self, watch: _Watch, revision: int, encoded_fields: bytes) -> None:
        await self._context.write(self._headers.encoded(revision) + watch.encoded_id + encoded_fields)

    async def _send_compacted(self, watch: _Watch, compact_revision: int) -> None:
        del self._watches[watch.id]
        watch.close()
        response = pb.WatchResponse(
            header=self._headers.without_revision(),
            watch_id=watch.id,
            canceled=True,
            # Where our store has 0 for "no compaction yet", etcd sends -1.
            compact_revision=compact_revision or NEVER_COMPACTED,
        )
        await self._context.write(response.SerializeToString())

    async def _send_progress(self, request: _ProgressRequest) -> None:
        """Sends one progress notification for all watches, or requeues the request if a watch has events."""
        if any(isinstance(item, _Watch) for item in self._ready):
            self._ready.append(request)
            return
        self._progress_requests -= 1
        self._can_read.set()
        header = self._headers.at_revision(self._store.notified_revision)
        response = pb.WatchResponse(header=header, watch_id=NO_WATCH_ID)
        await self._context.write(response.SerializeToString())

    # Progress notifications.

    def _start_timer(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(
            self._progress_seconds, self._queue_progress_notifications
        )

    def _queue_progress_notifications(self) -> None:
        for watch in self._watches.values():
            if watch.wants_progress and watch.is_quiet and not watch.history.pending:
                watch.is_progress_due = True
                self._enqueue(watch)
            watch.is_quiet = True
        self._start_timer()
