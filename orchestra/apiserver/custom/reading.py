"""Lists and watches custom objects in the version that the client asks for.

Objects are converted to the requested version before a field selector is applied to their content, because
each version declares its own selectableFields. A *served* object has been converted to the requested version.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from orchestra.apiserver.admission.contract import run_in_thread_if_long
from orchestra.apiserver.custom.conversion import Converter, batches
from orchestra.apiserver.encoding import ObjectDecoder, encode_for_storage
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import LazilyEncoded
from orchestra.apiserver.watches.events import ObjectBatch, ObjectEvent
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.apiserver.watches.watch_cache import WatchCache
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.copying import copy_of
from orchestra.objects.custom import CustomVersion, selection
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.kinds import Kind
from orchestra.objects.selectors import Selector
from orchestra.store.mvcc.model import KeyValue

if TYPE_CHECKING:
    from orchestra.pb import custom


class CustomReader:
    """Filters and encodes the custom objects of one ObjectStore's lists."""

    def __init__(self, converter: Converter, decoder: ObjectDecoder) -> None:
        self._converter = converter
        self._decoder = decoder

    def filter(
        self, version: Any, namespace: str, labels: Selector | None, fields: FieldSelector | None
    ) -> Filter:
        """Returns the filter for a list, whose field selector may use selectableFields.

        Raises: BadRequest.
        """
        metadata_selector, content_selector = selection.split(version, fields)
        filter_by_content = partial(self._filter_by_content, version, content_selector)
        refine = None if content_selector.everything else filter_by_content
        return Filter(version.stored, namespace, labels, metadata_selector, refine)

    async def _filter_by_content(
        self, version: CustomVersion, selector: FieldSelector, kvs: Sequence[KeyValue]
    ) -> list[KeyValue]:
        found: list[KeyValue] = []
        for batch in _batches(kvs):
            pairs = zip(batch, await self._served(version, batch), strict=True)
            found += [kv for kv, obj in pairs if await _content_matches(obj, selector)]
        return found

    async def encoded(self, version: Any, kvs: Sequence[KeyValue]) -> Sequence[bytes]:
        """Returns stored objects as protobuf bytes for a client, in the requested version.

        Raises: InternalError.
        """
        if all(version.can_serve_unchanged(kv.value) for kv in kvs):
            return LazilyEncoded(version.stored, kvs)
        served: list[KeyValue] = []
        for batch in _batches(kvs):
            pairs = zip(batch, await self._served(version, batch), strict=True)
            served += [
                kv if version.can_serve_unchanged(kv.value) else _with_value_of(kv, obj) for kv, obj in pairs
            ]
        return LazilyEncoded(version.stored, served)

    async def _served(self, version: CustomVersion, kvs: Sequence[KeyValue]) -> "list[custom.CustomObject]":
        """Decodes and converts one batch. Before a batch of several objects, it lets other tasks run."""
        if len(kvs) > 1:
            await asyncio.sleep(0)
        kind: Kind[Any] = version.stored
        return await self._converter.served([self._decoder.decode(kind, kv) for kv in kvs], version)


async def _content_matches(obj: "custom.CustomObject", selector: FieldSelector) -> bool:
    """Returns whether an object's content matches the selector. Large content is parsed in a thread."""
    is_long = estimate_work_bytes(obj.content) > OFFLOAD_THRESHOLD_BYTES
    return await run_in_thread_if_long(is_long, partial(selection.matches_content, obj, selector))


def _with_value_of(kv: KeyValue, obj: "custom.CustomObject") -> KeyValue:
    return replace(kv, value=encode_for_storage(copy_of(obj)))


def _batches(kvs: Sequence[KeyValue]) -> Iterator[Sequence[KeyValue]]:
    """Splits the entries into batches that are small enough for one webhook call or event loop iteration."""
    return batches(kvs, lambda kv: len(kv.value))


class ConvertingWatch(ObjectWatch[Any]):
    """A watch whose events are converted to one version. Iterating raises InternalError if that fails.

    All watchers share the same event objects. Each event has a dictionary, `versions`, that caches its
    converted copies. Its key is `version.serial`, a number that identifies the CustomVersion.

    `initial` says whether to begin with events for the existing objects. If it is None, the watch does so
    when `revision` is 0.
    """

    def __init__(
        self,
        converter: Converter,
        version: Any,
        store: GuardedStore,
        decoder: ObjectDecoder,
        namespace: str,
        labels: Selector | None,
        fields: FieldSelector | None,
        revision: int,
        initial: bool | None,
        cache: WatchCache | None,
    ) -> None:
        metadata_selector, self._content_selector = selection.split(version, fields)
        super().__init__(
            store,
            decoder,
            Filter(version.stored, namespace, labels, metadata_selector),
            revision,
            initial,
            cache,
        )
        self._converter = converter
        self._version = version
        # A batch that has been read but not yet converted. It is kept so that a cancelled read loses nothing.
        self._pending_batch: ObjectBatch | None = None
        # The watch's revision before that batch.
        self._revision_before = 0

    @property
    def revision(self) -> int:
        """The store's revision up to which all events have been returned to the caller."""
        return super().revision if self._pending_batch is None else self._revision_before

    async def __anext__(self) -> ObjectBatch:
        if self._pending_batch is None:
            self._revision_before = self.revision
            self._pending_batch = await super().__anext__()
        batch = self._pending_batch
        events = await self._served(batch.events)
        if not self._content_selector.everything:
            events = await self._selected(batch.events, events)
        self._pending_batch = None
        return replace(batch, events=events)

    async def _served(self, events: Sequence[ObjectEvent[Any]]) -> list[ObjectEvent[Any]]:
        version = self._version
        serial = self._version.serial
        cached = [
            each if version.can_serve_unchanged(each.value) else (each.versions or {}).get(serial)
            for each in events
        ]
        missing = [each.obj for each, found in zip(events, cached, strict=True) if found is None]
        converted = iter(await self._converter.served(missing, version))

        def cache_converted(event: ObjectEvent) -> ObjectEvent:
            made = event.with_object(event.type, encode_for_storage(copy_of(next(converted))))
            event.versions = {**(event.versions or {}), serial: made}
            return made

        return [found or cache_converted(event) for event, found in zip(events, cached, strict=True)]

    async def _selected(
        self, events: Sequence[ObjectEvent[Any]], served: list[ObjectEvent[Any]]
    ) -> list[ObjectEvent[Any]]:
        """Applies the content selector to the converted events, `served`. `events` are their originals.

        An object that begins to match is ADDED, and an object that stops matching is DELETED.
        """
        earlier = [each.previous if each.type == "MODIFIED" else None for each in events]
        converted = iter(
            await self._converter.served([obj for obj in earlier if obj is not None], self._version)
        )
        found = []
        for event, previous in zip(served, earlier, strict=True):
            before = event.obj if previous is None else next(converted)
            matches = await _content_matches(event.obj, self._content_selector)
            if event.type != "MODIFIED":
                if matches:
                    found.append(event)
            # If the previous state of a modified object is unknown, assume that it matched.
            elif previous is None or await _content_matches(before, self._content_selector):
                found.append(
                    event if matches else event.with_object("DELETED", encode_for_storage(copy_of(before)))
                )
            elif matches:
                found.append(event.with_object("ADDED", event.value))
        return found
