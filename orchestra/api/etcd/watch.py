"""etcd's Watch service: many watches on one stream.

A stream has one task that writes, and a queue of its watches that have events to send. A watch is a position
in the history, so for a client that reads slowly no events are buffered.
Source: etcd's server/etcdserver/api/v3rpc/watch.go, mvcc/watcher.go.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from orchestra.aio.rpc.contract import EOF, Context
from orchestra.api.etcd.backend import Backend
from orchestra.api.etcd.encoding import EventEncoder
from orchestra.api.etcd.errors import WATCH_DUPLICATE_ID, WATCH_RANGE_EMPTY, status_of_refusal
from orchestra.api.etcd.header import Headers
from orchestra.api.etcd.requests import NEVER_COMPACTED
from orchestra.api.etcd.rules import right_to
from orchestra.api.requests.objects import first_readable_revision
from orchestra.base.errors import TooManyRequests
from orchestra.base.varint import varint
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.calls import CALLER, Denied
from orchestra.store.kv.contract import WatchBatch
from orchestra.store.kv.watch_hub import HistoryWatch
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Event, EventType

# How often a watch with progress_notify gets a progress notification while it has no events.
PROGRESS_SECONDS: Final = 600.0
# Responses that wait to be written; beyond that no request is read.
RESPONSES_MAX: Final = 256
# A stream lets other tasks run after this many responses. Events of writes meanwhile share a response.
_RESPONSES_PER_TURN: Final = 8

NO_WATCH_ID: Final = -1
_FROM_KEY: Final = b"\0"
_FRAGMENT: Final = b"\x38\x01"
_Filter = pb.WatchCreateRequest.FilterType


class Rng(Protocol):
    """A random generator, for jitter."""

    def random(self) -> float: ...


class WatchService:
    """Serves streams of watches."""

    def __init__(
        self,
        backend: Backend,
        headers: Headers,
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
        """Serves one stream until the client or the store ends it."""
        # With jitter, so that clients that connected together do not get their notifications together.
        progress_seconds = self._progress_seconds * (1 + self._rng.random() / 10)
        stream = _Stream(self._backend, self._headers, self._encoder, context, progress_seconds)
        await stream.run()


class _Watch:
    """One watch of a stream.

    quiet: it has sent no event since the last progress timer. notify: it owes a progress notification.
    """

    __slots__ = (
        "fragment",
        "history",
        "id",
        "notify",
        "prev_kv",
        "progress",
        "quiet",
        "release",
        "tag",
        "unwanted",
    )

    history: HistoryWatch

    def __init__(self, id: int, request: pb.WatchCreateRequest, release: Callable[[], None]) -> None:
        self.release = release
        self.id = id
        self.tag = b"\x10" + varint(id) if id else b""
        self.prev_kv = request.prev_kv
        self.fragment = request.fragment
        self.progress = request.progress_notify
        self.quiet = True
        self.notify = False
        self.unwanted = {
            EventType.PUT if each == _Filter.NOPUT else EventType.DELETE for each in request.filters
        }

    def close(self) -> None:
        """Ends the watch, which then does not count against its caller's limit."""
        self.history.close()
        self.release()

    def wanted(self, batch: WatchBatch) -> "list[Event] | tuple[()]":
        """A batch's events that pass the watch's filters."""
        if self.unwanted:
            return [event for event in batch.events if event.type not in self.unwanted]
        return list(batch.events) if batch.events else ()


class _ProgressRequest:
    """A client's progress request, in the queue behind the watches that had events when it arrived."""


class _Stream:
    def __init__(
        self,
        backend: Backend,
        headers: Headers,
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
        self._responses: deque[bytes] = deque()
        self._room = asyncio.Event()
        # Watches with events to send, and progress requests. Bound: each watch once, RESPONSES_MAX requests.
        self._ready: deque[_Watch | _ProgressRequest] = deque()
        self._progress_requests = 0
        self._work = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        reading = asyncio.create_task(self._read())
        reading.add_done_callback(lambda _: self._work.set())
        sent = 0
        try:
            while True:
                self._work.clear()
                while self._responses:
                    await self._context.write(self._responses.popleft())
                    self._room.set()
                if self._ready:
                    await self._send_next()
                    sent += 1
                    if sent % _RESPONSES_PER_TURN == 0:
                        await asyncio.sleep(0)
                elif not self._responses:
                    if reading.done():
                        # A client that has closed its side still receives events; result() raises if it has
                        # disconnected.
                        reading.result()
                    await self._work.wait()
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
                self._room.clear()
                await self._room.wait()

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        key = request.key or _FROM_KEY
        reason = ""
        # The revision that created the watched namespace, if the caller must not see what came before.
        too_old = 0
        if request.range_end not in (b"", _FROM_KEY) and key >= request.range_end:
            reason = WATCH_RANGE_EMPTY
        elif request.watch_id and request.watch_id in self._watches:
            reason = WATCH_DUPLICATE_ID
        else:
            try:
                asked = right_to("watch", key, request.range_end)
                await CALLER.get().require(asked)
                too_old = await first_readable_revision(self._store, asked, request.start_revision)
                release = CALLER.get().count_stream()
            except (Denied, TooManyRequests) as error:
                reason = status_of_refusal(error)[1]
        response = pb.WatchResponse(header=self._headers.at(self._store.notified_revision), created=True)
        if reason:
            response.watch_id = NO_WATCH_ID
            response.canceled = True
            response.cancel_reason = reason
            self._respond(response)
            return
        watch = _Watch(request.watch_id or self._choose_id(), request, release)
        response.watch_id = watch.id
        self._respond(response)
        if too_old:
            release()
            header = self._headers.without_revision()
            self._respond(
                pb.WatchResponse(header=header, watch_id=watch.id, canceled=True, compact_revision=too_old)
            )
            return
        start = request.start_revision
        # As in etcd, such a watch starts at the next revision.
        if start == NEVER_COMPACTED and not self._store.machine.compact_revision:
            start = 0
        # Always with prev_kv, so that all watches share batches; the encoder leaves it out where unwanted.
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
        if watch.progress and self._timer is None:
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
            header = self._headers.at(self._store.notified_revision)
            self._respond(pb.WatchResponse(header=header, watch_id=id, canceled=True))

    def _respond(self, response: pb.WatchResponse) -> None:
        self._responses.append(response.SerializeToString())
        self._work.set()

    def _enqueue(self, item: _Watch | _ProgressRequest) -> None:
        self._ready.append(item)
        self._work.set()

    # Responses.

    async def _send_next(self) -> None:
        item = self._ready.popleft()
        if isinstance(item, _ProgressRequest):
            await self._send_progress(item)
        elif self._watches.get(item.id) is item:
            try:
                batch = item.history.take()
            except Compacted as gone:
                await self._send_compacted(item, gone.compact_revision)
                return
            if item.history.pending:
                self._ready.append(item)
            if batch is not None and (events := item.wanted(batch)):
                await self._send_events(item, batch.revision, events)
            elif item.notify:
                item.notify = False
                await self._write(item, self._store.notified_revision, b"")
            elif item.history.pending:
                # Skipping a long history without matches must not starve other tasks.
                await asyncio.sleep(0)

    async def _send_events(self, watch: _Watch, revision: int, events: "list[Event]") -> None:
        watch.quiet = False
        watch.notify = False
        for piece in self._encoder.pieces(events, watch.prev_kv, within_revision=watch.fragment):
            if piece.last:
                await self._write(watch, revision, piece.events)
            elif watch.fragment:
                await self._write(watch, revision, _FRAGMENT + piece.events)
            else:
                await self._write(watch, piece.revision, piece.events)

    async def _write(self, watch: _Watch, revision: int, rest: bytes) -> None:
        await self._context.write(self._headers.encoded(revision) + watch.tag + rest)

    async def _send_compacted(self, watch: _Watch, compact_revision: int) -> None:
        del self._watches[watch.id]
        watch.close()
        response = pb.WatchResponse(
            header=self._headers.without_revision(),
            watch_id=watch.id,
            canceled=True,
            compact_revision=compact_revision or NEVER_COMPACTED,
        )
        await self._context.write(response.SerializeToString())

    async def _send_progress(self, request: _ProgressRequest) -> None:
        """Sends the store's revision for all watches, once none has events to send."""
        if any(isinstance(item, _Watch) for item in self._ready):
            self._ready.append(request)
            return
        self._progress_requests -= 1
        self._room.set()
        header = self._headers.at(self._store.notified_revision)
        response = pb.WatchResponse(header=header, watch_id=NO_WATCH_ID)
        await self._context.write(response.SerializeToString())

    # Progress notifications.

    def _start_timer(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._progress_seconds, self._notify_quiet)

    def _notify_quiet(self) -> None:
        for watch in self._watches.values():
            if watch.progress and watch.quiet and not watch.history.pending:
                watch.notify = True
                self._enqueue(watch)
            watch.quiet = True
        self._start_timer()
