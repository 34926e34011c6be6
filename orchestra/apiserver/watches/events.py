"""Turns changes of the key-value store into the ADDED, MODIFIED and DELETED events of a watch of objects.

The event for a change depends on the watch's selectors: an object that begins to match is ADDED, and an
object that stops matching is DELETED. The "weight" of a change or an event is its approximate size in bytes.
"""

from collections import OrderedDict
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Final, Generic, Literal

from orchestra.apiserver.encoding import ObjectDecoder, name_only, with_revision
from orchestra.apiserver.lists.filters import Filter
from orchestra.objects.kinds import Kind, ObjectT_co
from orchestra.store.mvcc.model import Event, EventType, KeyValue

ChangeType = Literal["ADDED", "MODIFIED", "DELETED"]

# A watch sends its events in batches of about this weight. All events of one revision go into the same batch.
BATCH_BYTES: Final = 128 * 1024
# The limit on the total weight of the events in a `CachingEventFactory`.
CACHE_BYTES_MAX: Final = 1 << 20
# The fixed overhead that is added to the size of the stored object to get an event's weight.
EVENT_BYTES: Final = 256


class ObjectEvent(Generic[ObjectT_co]):
    """One change of one object. `obj` and `previous` decode on access; encoded() never decodes.

    All watchers that get the change at about the same time share one instance.
    """

    __slots__ = (
        "_decoder",
        "_encoded",
        "_key",
        "_kind",
        "_previous",
        "_value",
        "encodings",
        "revision",
        "type",
        "versions",
    )

    def __init__(
        self,
        type_: ChangeType,
        kind: Kind[ObjectT_co],
        decoder: ObjectDecoder,
        key: bytes,
        value: bytes,
        revision: int,
        previous: KeyValue | None,
    ) -> None:
        self.type: ChangeType = type_
        self.revision = revision
        # The event's encodings. The gRPC and REST APIs cache them here, with one key for each
        # encoding, so that watchers with the same encoding share the work.
        self.encodings: dict[Hashable, bytes] = {}
        # For a custom resource: caches copies of this event whose object is converted to another API version.
        # The key is that version's `Resource.serial`, a number that changes when the CRD is edited.
        self.versions: dict[int, ObjectEvent] | None = None
        self._kind = kind
        self._decoder = decoder
        self._key = key
        self._value = value
        self._previous = previous
        self._encoded: bytes | None = None

    @property
    def obj(self) -> ObjectT_co:
        """The object after the change; for DELETED its last state, with the deletion's resourceVersion."""
        # An object that stops matching a selector is DELETED for this watch, with its old state. The shared
        # decoder caches by key and revision, and would return the new state. So use one with an empty cache.
        decoder = ObjectDecoder() if self.type == "DELETED" else self._decoder
        return decoder.decode_value(self._kind, self._key, self._value, self.revision)

    @property
    def previous(self) -> ObjectT_co | None:
        """The object before the change; None if it is new, or its previous revision is compacted."""
        return None if self._previous is None else self._decoder.decode(self._kind, self._previous)

    @property
    def weight(self) -> int:
        """About how many bytes it takes to send the event."""
        return len(self._value) + EVENT_BYTES

    def encoded(self) -> bytes:
        """Returns `obj` as protobuf bytes for a client."""
        if self._encoded is None:
            self._encoded = with_revision(self._kind, self._key, self._value, self.revision)
        return self._encoded

    def with_object(self, type_: ChangeType, value: bytes) -> "ObjectEvent[ObjectT_co]":
        """Returns a copy of this event with another type and object (`value`), and no `previous`."""
        return ObjectEvent(type_, self._kind, ObjectDecoder(), self._key, value, self.revision, None)

    @property
    def key(self) -> bytes:
        """The object's key in the store."""
        return self._key

    @property
    def value(self) -> bytes:
        """`obj` as it is stored."""
        return self._value

    def __repr__(self) -> str:
        return f"ObjectEvent({self.type} {self._key.decode()} at {self.revision})"


@dataclass(frozen=True, slots=True)
class ObjectBatch(Generic[ObjectT_co]):
    """The events of one or more whole revisions. A batch without events is a bookmark."""

    # The revision from which the watch can be resumed after this batch.
    revision: int
    events: Sequence[ObjectEvent[ObjectT_co]]
    # Whether this is the last batch of the ADDED events for objects that existed when the watch began.
    initial_end: bool = False


def weight_of(change: Event) -> int:
    """Returns about how many bytes a change holds."""
    before = change.prev_kv
    return max(len(change.kv.value), len(before.value) if before else 0) + EVENT_BYTES


def lacks_previous_state(change: Event) -> bool:
    """Returns whether the object existed before the change, but its previous state has been compacted."""
    kv = change.kv
    return change.prev_kv is None and (
        change.type == EventType.DELETE or kv.create_revision != kv.mod_revision
    )


class EventFactory:
    """Builds the events of watches."""

    def __init__(self, decoder: ObjectDecoder) -> None:
        self.decoder = decoder

    def existing(self, kind: Kind, kv: KeyValue) -> ObjectEvent:
        """Returns the ADDED event for an object of the initial state."""
        return self._event("ADDED", kind, kv, kv.value, None)

    def of(self, change: Event, object_filter: Filter) -> ObjectEvent | None:
        """Returns the event for a change as a watch with this filter sees it, or None if it sees nothing."""
        kv = change.kv
        before = change.prev_kv
        kind = object_filter.kind
        # If the previous state is compacted, assume that it matched.
        matched_before = (
            lacks_previous_state(change) if before is None else object_filter.selects(before, self.decoder)
        )
        if change.type == EventType.DELETE:
            self.decoder.mark_outdated(kv.key, kv.mod_revision)
        elif object_filter.selects(kv, self.decoder):
            return self._event("MODIFIED" if matched_before else "ADDED", kind, kv, kv.value, before)
        if not matched_before:
            return None
        # If the previous state is compacted, the event has an object with nothing but its name.
        last = name_only(kind, kv.key).SerializeToString() if before is None else before.value
        return self._event("DELETED", kind, kv, last, before)

    def _event(
        self, type_: ChangeType, kind: Kind, kv: KeyValue, value: bytes, before: KeyValue | None
    ) -> ObjectEvent:
        return ObjectEvent(type_, kind, self.decoder, kv.key, value, kv.mod_revision, before)


class CachingEventFactory(EventFactory):
    """Caches recent events, so that all watchers get the same instance and it is encoded only once."""

    def __init__(self, decoder: ObjectDecoder) -> None:
        super().__init__(decoder)
        self._events: OrderedDict[Hashable, ObjectEvent] = OrderedDict()
        self._weight = 0

    def _event(
        self, type_: ChangeType, kind: Kind, kv: KeyValue, value: bytes, before: KeyValue | None
    ) -> ObjectEvent:
        cache_key = (kv.key, kv.mod_revision, type_, before is None)
        event = self._events.get(cache_key)
        if event is None:
            event = self._events[cache_key] = super()._event(type_, kind, kv, value, before)
            self._weight += event.weight
            # Always keep three events, however large: one change can be ADDED, MODIFIED and DELETED for
            # different watchers.
            while self._weight > CACHE_BYTES_MAX and len(self._events) > 3:
                self._weight -= self._events.popitem(last=False)[1].weight
        return event

    def clear(self) -> None:
        self._events.clear()
        self._weight = 0
