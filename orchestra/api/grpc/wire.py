"""Assembles responses of `Objects`, the gRPC service for API objects, directly in protobuf's wire format.

Objects are stored as encoded protobuf messages, so this saves decoding and encoding them again. In a
response, each object is wrapped in an *envelope*: the message `api.Object`, a oneof with a field for each
kind.

Source: https://protobuf.dev/programming-guides/encoding
"""

from collections.abc import Iterable, Sequence
from typing import Final

from google.protobuf.message import Message

from orchestra.apiserver import ObjectEvent
from orchestra.base.varint import varint
from orchestra.objects.envelopes import tag_of
from orchestra.objects.kinds import Kind
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import meta

# Field 1, length-delimited: ListResponse.items, WatchResponse.events, {Apply,Delete}Response.object.
_FIELD_1_TAG: Final = b"\x0a"
# Field 2, length-delimited: ListResponse.metadata, WatchEvent.object, WatchResponse.resource_version.
_FIELD_2_TAG: Final = b"\x12"
# WatchResponse.initial_events_end (field 3) with the value true.
_INITIAL_END: Final = b"\x18\x01"
# The key of the gRPC encoding in `ObjectEvent.encodings`.
_CACHE_KEY: Final = "grpc"
# The first three bytes of a WatchEvent: the tag (0x08) and value of `type`, and the tag of `object`.
_EVENT_HEADS: Final = {
    name: bytes((0x08, api.WatchEvent.Type.Value(name))) + _FIELD_2_TAG
    for name in ("ADDED", "MODIFIED", "DELETED")
}


def list_response(kind: Kind, items: Iterable[bytes], metadata: meta.ListMeta) -> bytes:
    """Returns an encoded `api.ListResponse`, given encoded objects."""
    parts: list[bytes] = []
    tag = tag_of(kind)
    for item in items:
        # Only the envelope's tag and length are built here, so that the item is copied just once, by `join`.
        head = tag + varint(len(item))
        parts += (_FIELD_1_TAG, varint(len(head) + len(item)), head, item)
    encoded_metadata = metadata.SerializeToString()
    parts += (_FIELD_2_TAG, varint(len(encoded_metadata)), encoded_metadata)
    return b"".join(parts)


def response_with_object(envelope: bytes, rest: Message) -> bytes:
    """Returns an encoded ApplyResponse or DeleteResponse.

    `envelope` becomes its field `object`. `rest` is a response of that type with all the other fields.
    """
    return b"".join((_FIELD_1_TAG, varint(len(envelope)), envelope, rest.SerializeToString()))


def watch_event(kind: Kind, event: ObjectEvent) -> bytes:
    """Returns one element of `api.WatchResponse.events`, with its tag. It is encoded once for all watches."""
    if (encoded := event.encodings.get(_CACHE_KEY)) is None:
        encoded = event.encodings[_CACHE_KEY] = encode_event(kind, event.type, event.encoded())
    return encoded


def encode_event(kind: Kind, event_type: str, encoded: bytes) -> bytes:
    """Like `watch_event`, but without the cache, and for an event's type and its encoded object."""
    tag = tag_of(kind)
    length = len(encoded)
    object_length = varint(length)
    length += len(tag) + len(object_length)
    envelope_length = varint(length)
    # The 3 is the length of the event's head.
    length += len(envelope_length) + 3
    head = _EVENT_HEADS[event_type]
    return b"".join((_FIELD_1_TAG, varint(length), head, envelope_length, tag, object_length, encoded))


def watch_response(events: Sequence[bytes], revision: int | None, initial_end: bool) -> bytes:
    """Returns an encoded `api.WatchResponse`, given results of `watch_event`.

    revision: the resourceVersion from which the client can resume the watch, or None if it cannot.
    initial_end: all objects that existed when the watch began have now been sent.
    """
    parts = list(events)
    if revision is not None:
        resource_version = b"%d" % revision
        parts += (_FIELD_2_TAG, varint(len(resource_version)), resource_version)
    if initial_end:
        parts.append(_INITIAL_END)
    return b"".join(parts)
