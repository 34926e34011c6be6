"""The verb watch: a stream of events, over plain HTTP or a WebSocket."""

import asyncio
import contextlib
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Final

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.rpc.web import HttpRequest
from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import first_of
from orchestra.api.requests.objects import Watches, parse_resource_version
from orchestra.api.rest import formats
from orchestra.api.rest.calls import SILENCE_SECONDS, Call
from orchestra.api.rest.formats import PROTOBUF, STATUS, TABLE, YAML, Format
from orchestra.api.rest.reading import NOT_OLDER, forbidden_option, selection
from orchestra.api.rest.rendering import LONG_ITEM_BYTES, Showing
from orchestra.api.rest.status import NotAcceptable, failure, invalid_options
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Expired, Unavailable
from orchestra.security.access.filters.guard import TOKEN_PROTOCOL
from orchestra.store.objects import ObjectBatch, ObjectEvent, ObjectWatch

BOOKMARK_SECONDS: Final = 60.0
# The store offers bookmarks sooner while much is written. They are passed on at most this often.
_BOOKMARKS_APART_SECONDS: Final = 4.0
_SECONDS_MAX: Final = 10 * 365 * 86_400
_INITIAL_END: Final = "k8s.io/initial-events-end"
_CHUNK_BYTES: Final = 256 << 10
_CHUNK_EVENTS: Final = 128

Send = Callable[[Iterable[bytes]], Awaitable[None]]


class Watching:
    """Serves watches. An event is encoded once for all watchers that want the same form."""

    def __init__(self, watches: Watches, clock: Clock) -> None:
        self._watches = watches
        self._clock = clock

    async def watch(self, call: Call) -> None:
        """Sends events until the client leaves or its time is up. A later error is the last event."""
        showing = Showing(call, self._clock)
        query = call.query
        if showing.form.media == YAML:
            raise NotAcceptable(f"a watch is sent only as {formats.JSON} or {PROTOBUF}")
        initial = _initial(call)
        seconds = max(query.number("timeoutSeconds") or 0, 0) or None
        events = _Events(call, showing, marks_initial_end=bool(initial))
        revision = parse_resource_version(query.text("resourceVersion"))
        if not initial:
            try:
                await self._watches.check_start(call.resource.stored, call.target.namespace, revision)
            except Expired as error:
                # As in Kubernetes, this is an event. After an HTTP error, clients retry the same version.
                last = events.failure(error)
                await _stream(call, showing.form, lambda send: send([last]))
                return
        with self._watches.open(
            call.resource.stored,
            call.target.namespace,
            revision=revision,
            initial=initial,
            form=showing.version,
            **selection(call),
        ) as watch:
            await _stream(call, showing.form, lambda send: events.send(watch, send, seconds))


async def _stream(call: Call, form: Format, run: Callable[[Send], Awaitable[None]]) -> None:
    """Begins the response as a WebSocket or as plain HTTP, and has `run` send the events."""
    if "websocket" in call.request.header("upgrade").lower():
        await over_websocket(call.request, form, run)
        return
    media = f"{PROTOBUF};stream=watch" if form.media == PROTOBUF else form.media
    await call.request.begin(200, (("content-type", media), *call.own_headers()))
    await run(lambda pieces: _write(call.request, pieces))


def _ask_for_bookmark(watch: ObjectWatch, timers: dict[str, asyncio.TimerHandle]) -> None:
    """A repeating timer's callback. As a nested function it would hold the watch in a reference cycle."""
    timers["ask"] = asyncio.get_running_loop().call_later(BOOKMARK_SECONDS, _ask_for_bookmark, watch, timers)
    watch.request_progress()


class _Events:
    """The events of one watch, in the form that its client wants."""

    def __init__(self, call: Call, showing: Showing, *, marks_initial_end: bool) -> None:
        self._showing = showing
        self._kind = call.resource.stored
        self._form = showing.form._replace(pretty=False)
        # A string, whose hash is computed once.
        self._key = sys.intern(
            repr((*self._form, call.resource.api_version, call.resource.serial, showing.included))
        )
        self._has_bookmarks = call.query.flag("allowWatchBookmarks")
        self._marks_initial_end = marks_initial_end and self._has_bookmarks
        self._has_sent_columns = False

    async def send(self, watch: ObjectWatch, send: Send, seconds: float | None) -> None:
        """Sends the watch's events for this many seconds, or without end, and a bookmark now and then."""
        loop = asyncio.get_running_loop()

        # Timers, because a deadline around each read would cost more than sending its events.
        timers: dict[str, asyncio.TimerHandle] = {}
        if self._has_bookmarks:
            timers["ask"] = loop.call_later(BOOKMARK_SECONDS, _ask_for_bookmark, watch, timers)
        if seconds:
            timers["end"] = loop.call_later(min(seconds, _SECONDS_MAX), watch.close)
        marked_at = loop.time()
        try:
            async for batch in watch:
                if batch.events or batch.initial_end:
                    is_long = any(len(event.value) > LONG_ITEM_BYTES for event in batch.events)
                    await send(await self._encode_aside(batch) if is_long else self._of(batch))
                elif self._has_bookmarks and loop.time() - marked_at >= _BOOKMARKS_APART_SECONDS:
                    marked_at = loop.time()
                    await send([self._bookmark(batch.revision)])
            if self._has_bookmarks and watch.revision:
                await send([self._bookmark(watch.revision)])
        except Unavailable:
            # The client watches again from where it is. After an error it would list everything anew.
            return
        except ApiError as error:
            await send([self.failure(error)])
        finally:
            for timer in timers.values():
                timer.cancel()

    def failure(self, error: ApiError) -> bytes:
        """Returns the event with which an error ends the watch."""
        return formats.event(self._form, "ERROR", STATUS, failure(error).SerializeToString())

    async def _encode_aside(self, batch: ObjectBatch) -> Iterable[bytes]:
        """Does what `_of` does, and encodes the large objects in a thread."""
        if self._form.as_kind == TABLE:
            return await compute_in_thread(lambda: list(self._of(batch)), "encoding")
        for event in batch.events:
            if len(event.value) > LONG_ITEM_BYTES and self._key not in event.forms:
                await compute_in_thread(partial(self._shared, event), "encoding")
        return self._of(batch)

    def _shared(self, event: ObjectEvent) -> bytes:
        """Returns an event in the watch's form, which another watcher may have made."""
        encoded: bytes | None = event.forms.get(self._key)
        if encoded is None:
            encoded = event.forms[self._key] = self._event(event.type, event.encoded())
        return encoded

    def _of(self, batch: ObjectBatch) -> Iterator[bytes]:
        key = self._key
        is_table = self._form.as_kind == TABLE
        for event in batch.events:
            if is_table:
                yield self._row(event)
            elif (encoded := event.forms.get(key)) is not None:
                yield encoded
            else:
                yield self._shared(event)
        if batch.initial_end and self._marks_initial_end:
            yield self._bookmark(batch.revision, ends_initial=True)

    def _row(self, event: ObjectEvent) -> bytes:
        """Returns an event as a Table. A row shows ages, so watchers share it only within one second."""
        if not self._has_sent_columns:
            return self._table(event.type, event.encoded())
        forms = event.forms
        key = self._key
        second = b"%d" % asyncio.get_running_loop().time()
        if forms.get((key, "second")) != second:
            forms[key] = self._table(event.type, event.encoded())
            forms[key, "second"] = second
        return forms[key]

    def _event(self, change: str, encoded: bytes) -> bytes:
        return formats.event(self._form, change, self._showing.type, self._showing.converted(encoded))

    def _table(self, change: str, encoded: bytes) -> bytes:
        text = self._showing.table(
            encoded, has_columns=not self._has_sent_columns, has_row=change != "BOOKMARK"
        )
        self._has_sent_columns = True
        return formats.json_event(change, text)

    def _bookmark(self, revision: int, *, ends_initial: bool = False) -> bytes:
        mark = self._kind.new()
        mark.metadata.resourceVersion = str(revision)
        if ends_initial:
            mark.metadata.annotations[_INITIAL_END] = "true"
        encode = self._table if self._form.as_kind == TABLE else self._event
        return encode("BOOKMARK", mark.SerializeToString())


async def _write(request: HttpRequest, pieces: Iterable[bytes]) -> None:
    for count, chunk in enumerate(formats.in_chunks(pieces, _CHUNK_BYTES, _CHUNK_EVENTS)):
        if count:
            await yield_if_due(for_response=True)
        await request.write(chunk, SILENCE_SECONDS)


async def over_websocket(request: HttpRequest, form: Format, run: Callable[[Send], Awaitable[None]]) -> None:
    """Accepts a WebSocket, and has `run` send on it until either side ends."""
    offered = [
        each for each in request.values("sec-websocket-protocol") if not each.startswith(TOKEN_PROTOCOL)
    ]
    socket = await request.websocket(offered[0] if offered else "")

    async def send(pieces: Iterable[bytes]) -> None:
        for count, piece in enumerate(pieces, 1):
            async with asyncio.timeout(SILENCE_SECONDS):
                await socket.send(formats.as_message(form, piece))
            if not count % _CHUNK_EVENTS:
                await asyncio.sleep(0)

    async def listen() -> None:
        while await socket.receive() is not None:
            continue

    await first_of(run(send), listen())
    with contextlib.suppress(ConnectionError):
        await socket.close()


def _initial(call: Call) -> bool | None:
    """Returns `sendInitialEvents`, or None if the request does not say. Raises: Invalid."""
    query = call.query
    field = "resourceVersionMatch"
    match = query.text(field)
    if "sendInitialEvents" not in query:
        if match:
            raise forbidden_option(
                field, f"{field} is forbidden for watch unless sendInitialEvents is provided"
            )
        return None
    if not match:
        raise forbidden_option(field, f"sendInitialEvents requires setting {field} to {NOT_OLDER}")
    if match != NOT_OLDER:
        why = f'Unsupported value: "{match[:32]}": supported values: "{NOT_OLDER}"'
        raise invalid_options("ListOptions", field, why, "FieldValueNotSupported")
    return query.flag("sendInitialEvents")
