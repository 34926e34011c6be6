"""The REST handler for watches: a stream of events, over plain HTTP or a WebSocket.

The store delivers events in batches. A batch without events only reports the revision that the watch has
reached, which may be sent as a bookmark. All watchers of a change share one `ObjectEvent`, whose `encodings`
caches the event in each response format, so that watchers with the same format share the work.
"""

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
from orchestra.api.requests.objects import ClientWatch, Watches, parse_resource_version
from orchestra.api.rest import formats
from orchestra.api.rest.calls import WRITE_TIMEOUT_SECONDS, RestCall
from orchestra.api.rest.formats import PROTOBUF, STATUS, TABLE, YAML, ResponseFormat
from orchestra.api.rest.reading import NOT_OLDER_THAN, forbidden_option, selector_arguments
from orchestra.api.rest.rendering import LARGE_OBJECT_BYTES, ObjectRenderer
from orchestra.api.rest.status import NotAcceptable, failure_status, invalid_options
from orchestra.apiserver import ObjectBatch, ObjectEvent
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Expired, Unavailable
from orchestra.base.offloading import estimate_work_bytes
from orchestra.security.access.filters.web_context import TOKEN_PROTOCOL

# How often a watch asks the store to report the revision that it has reached, in order to send a bookmark.
BOOKMARK_SECONDS: Final = 60.0
# The shortest time between two periodic bookmarks. A busy store reports its revision more often than that.
_BOOKMARK_INTERVAL_SECONDS_MIN: Final = 4.0
# A larger `timeoutSeconds` is reduced to this, which is ten years.
_TIMEOUT_SECONDS_MAX: Final = 10 * 365 * 86_400
# The annotation of the bookmark that follows the initial events of a streaming list.
_INITIAL_EVENTS_END: Final = "k8s.io/initial-events-end"
# The result of `estimate_work_bytes` for about 2,000 values, and a length that cannot hold more than that.
_MANY_VALUES_WORK_BYTES: Final = 88 << 10
_SHORT_OBJECT_BYTES: Final = 4 << 10
# Other tasks may run after this many bytes or events have been written.
_CHUNK_BYTES: Final = 256 << 10
_CHUNK_EVENTS: Final = 128

# Sends encoded events to the client.
Send = Callable[[Iterable[bytes]], Awaitable[None]]


class WatchHandler:
    def __init__(self, watches: Watches, clock: Clock) -> None:
        self._watches = watches
        self._clock = clock

    async def watch(self, call: RestCall) -> None:
        """Sends events until the client disconnects or `timeoutSeconds` has passed.

        An error after the response has begun is sent as the last event.
        """
        renderer = ObjectRenderer(call, self._clock)
        query = call.query
        if renderer.response_format.media_type == YAML:
            raise NotAcceptable(f"a watch is sent only as {formats.JSON} or {PROTOBUF}")
        initial = _parse_send_initial_events(call)
        seconds = max(query.number("timeoutSeconds") or 0, 0) or None
        events = _EventSender(call, renderer, marks_initial_end=bool(initial))
        revision = parse_resource_version(query.text("resourceVersion"))
        if not initial:
            try:
                # A user whose permission covers only one namespace must not see the objects of an earlier,
                # deleted namespace with the same name. For such a user, this raises Expired if the revision
                # is from before the current namespace was created.
                await self._watches.check_start(call.resource.stored, call.target.namespace, revision)
            except Expired as error:
                # As in Kubernetes, this is an ERROR event. After an HTTP error, clients would retry with the
                # same resourceVersion.
                error_event = events.error_event(error)
                await _stream(call, renderer.response_format, lambda send: send([error_event]))
                return
        with self._watches.open(
            call.resource.stored,
            call.target.namespace,
            revision=revision,
            initial=initial,
            resource=renderer.conversion_target,
            **selector_arguments(call),
        ) as watch:
            await _stream(call, renderer.response_format, lambda send: events.send(watch, send, seconds))


async def _stream(
    call: RestCall, response_format: ResponseFormat, run: Callable[[Send], Awaitable[None]]
) -> None:
    """Begins the response as a WebSocket or as plain HTTP, and has `run` send the events."""
    if "websocket" in call.request.header("upgrade").lower():
        await over_websocket(call.request, response_format, run)
        return
    media_type = (
        f"{PROTOBUF};stream=watch" if response_format.media_type == PROTOBUF else response_format.media_type
    )
    await call.request.begin(200, (("content-type", media_type), *call.extra_headers()))
    await run(lambda pieces: _write(call.request, pieces))


def _ask_for_bookmark(watch: ClientWatch, timers: dict[str, asyncio.TimerHandle]) -> None:
    """Asks the store for a batch, even one without events, and schedules itself again.

    It is not a nested function, because that would refer to itself and keep the watch in a reference cycle.
    """
    loop = asyncio.get_running_loop()
    timers["bookmark"] = loop.call_later(BOOKMARK_SECONDS, _ask_for_bookmark, watch, timers)
    watch.request_progress()


class _EventSender:
    """Encodes and sends the events of one watch, in the format that its client wants."""

    def __init__(self, call: RestCall, renderer: ObjectRenderer, *, marks_initial_end: bool) -> None:
        self._renderer = renderer
        self._kind = call.resource.stored
        self._format = renderer.response_format._replace(pretty=False)
        # This watch's key in `ObjectEvent.encodings`. It is a string, because a string caches its hash.
        # `resource.serial` is a number that changes with each change of a CustomResourceDefinition.
        self._cache_key = sys.intern(
            repr((*self._format, call.resource.api_version, call.resource.serial, renderer.included))
        )
        self._has_bookmarks = call.query.flag("allowWatchBookmarks")
        self._marks_initial_end = marks_initial_end and self._has_bookmarks
        self._has_sent_columns = False

    async def send(self, watch: ClientWatch, send: Send, seconds: float | None) -> None:
        """Sends events and periodic bookmarks for `seconds`, or indefinitely if that is None."""
        loop = asyncio.get_running_loop()

        # Timers are used because a timeout around each read would cost more than sending its events.
        timers: dict[str, asyncio.TimerHandle] = {}
        if self._has_bookmarks:
            timers["bookmark"] = loop.call_later(BOOKMARK_SECONDS, _ask_for_bookmark, watch, timers)
        if seconds:
            timers["end"] = loop.call_later(min(seconds, _TIMEOUT_SECONDS_MAX), watch.close)
        last_bookmark_at = loop.time()
        try:
            async for batch in watch:
                if batch.events or batch.initial_end:
                    has_large_object = any(map(self._is_slow_to_encode, batch.events))
                    await send(
                        await self._encode_batch_in_thread(batch)
                        if has_large_object
                        else self._encode_batch(batch)
                    )
                elif self._has_bookmarks and loop.time() - last_bookmark_at >= _BOOKMARK_INTERVAL_SECONDS_MIN:
                    last_bookmark_at = loop.time()
                    await send([self._bookmark(batch.revision)])
            # The watch has ended. `watch.revision` is how far it got, or 0 during the initial events.
            if self._has_bookmarks and watch.revision:
                await send([self._bookmark(watch.revision)])
        except Unavailable:
            # End without an ERROR event, so that the client resumes its watch instead of listing again.
            return
        except ApiError as error:
            await send([self.error_event(error)])
        finally:
            for timer in timers.values():
                timer.cancel()

    def error_event(self, error: ApiError) -> bytes:
        """Returns the event with which an error ends the watch."""
        return formats.encode_watch_event(
            self._format, "ERROR", STATUS, failure_status(error).SerializeToString()
        )

    def _is_slow_to_encode(self, event: ObjectEvent) -> bool:
        """Returns whether the event's object is long, or consists of thousands of tiny values."""
        size = len(event.value)
        if size > LARGE_OBJECT_BYTES:
            return True
        # The estimate reads the whole object, so only the first watcher makes it.
        if size <= _SHORT_OBJECT_BYTES or self._cache_key in event.encodings:
            return False
        return estimate_work_bytes(event.value) > _MANY_VALUES_WORK_BYTES

    async def _encode_batch_in_thread(self, batch: ObjectBatch) -> Iterable[bytes]:
        """Like `_encode_batch`, but encodes large objects in a thread, so as not to block the event loop."""
        if self._format.as_kind == TABLE:
            return await compute_in_thread(lambda: list(self._encode_batch(batch)), queue_name="encoding")
        for event in batch.events:
            if self._is_slow_to_encode(event) and self._cache_key not in event.encodings:
                await compute_in_thread(partial(self._encode_cached, event), queue_name="encoding")
        return self._encode_batch(batch)

    def _encode_cached(self, event: ObjectEvent) -> bytes:
        """Returns an event in this watch's format, from the cache that watchers share if possible."""
        encoded: bytes | None = event.encodings.get(self._cache_key)
        if encoded is None:
            encoded = event.encodings[self._cache_key] = self._encode_event(event.type, event.encoded())
        return encoded

    def _encode_batch(self, batch: ObjectBatch) -> Iterator[bytes]:
        key = self._cache_key
        is_table = self._format.as_kind == TABLE
        for event in batch.events:
            if is_table:
                yield self._encode_table_cached(event)
            elif (encoded := event.encodings.get(key)) is not None:
                yield encoded
            else:
                yield self._encode_cached(event)
        if batch.initial_end and self._marks_initial_end:
            yield self._bookmark(batch.revision, ends_initial=True)

    def _encode_table_cached(self, event: ObjectEvent) -> bytes:
        """Returns an event as a Table. Its row shows ages, so it is cached only for the current second."""
        if not self._has_sent_columns:
            return self._encode_table(event.type, event.encoded())
        encodings = event.encodings
        key = self._cache_key
        second = b"%d" % asyncio.get_running_loop().time()
        # The entry (key, "second") records the second in which the entry `key` was rendered.
        if encodings.get((key, "second")) != second:
            encodings[key] = self._encode_table(event.type, event.encoded())
            encodings[key, "second"] = second
        return encodings[key]

    def _encode_event(self, event_type: str, encoded: bytes) -> bytes:
        object_type = self._renderer.type
        return formats.encode_watch_event(
            self._format, event_type, object_type, self._renderer.convert(encoded)
        )

    def _encode_table(self, event_type: str, encoded: bytes, *, needs_metadata: bool = False) -> bytes:
        text = self._renderer.table(
            encoded, has_columns=not self._has_sent_columns, needs_metadata=needs_metadata
        )
        self._has_sent_columns = True
        return formats.json_watch_event(event_type, text)

    def _bookmark(self, revision: int, *, ends_initial: bool = False) -> bytes:
        bookmark = self._kind.new()
        bookmark.metadata.resourceVersion = str(revision)
        if ends_initial:
            bookmark.metadata.annotations[_INITIAL_EVENTS_END] = "true"
        encoded = bookmark.SerializeToString()
        if self._format.as_kind == TABLE:
            # A Table has no annotations, so clients look for the end of the list in the object of its row.
            return self._encode_table("BOOKMARK", encoded, needs_metadata=ends_initial)
        return self._encode_event("BOOKMARK", encoded)


async def _write(request: HttpRequest, pieces: Iterable[bytes]) -> None:
    for count, chunk in enumerate(formats.in_chunks(pieces, _CHUNK_BYTES, _CHUNK_EVENTS)):
        if count:
            await yield_if_due(for_response=True)
        await request.write(chunk, WRITE_TIMEOUT_SECONDS)


async def over_websocket(
    request: HttpRequest, response_format: ResponseFormat, run: Callable[[Send], Awaitable[None]]
) -> None:
    """Accepts a WebSocket, and has `run` send on it until `run` returns or the client closes."""
    # A browser passes its bearer token as a subprotocol, which must not be echoed.
    offered = [
        each for each in request.values("sec-websocket-protocol") if not each.startswith(TOKEN_PROTOCOL)
    ]
    socket = await request.websocket(offered[0] if offered else "")

    async def send(pieces: Iterable[bytes]) -> None:
        for count, piece in enumerate(pieces, 1):
            async with asyncio.timeout(WRITE_TIMEOUT_SECONDS):
                await socket.send(formats.websocket_message(response_format, piece))
            if not count % _CHUNK_EVENTS:
                await asyncio.sleep(0)

    async def listen() -> None:
        while await socket.receive() is not None:
            continue

    await first_of(run(send), listen())
    with contextlib.suppress(ConnectionError):
        await socket.close()


def _parse_send_initial_events(call: RestCall) -> bool | None:
    """Returns the parameter `sendInitialEvents`, or None if the request lacks it. Raises: Invalid."""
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
        raise forbidden_option(field, f"sendInitialEvents requires setting {field} to {NOT_OLDER_THAN}")
    if match != NOT_OLDER_THAN:
        why = f'Unsupported value: "{match[:32]}": supported values: "{NOT_OLDER_THAN}"'
        raise invalid_options("ListOptions", field, why, "FieldValueNotSupported")
    return query.flag("sendInitialEvents")
