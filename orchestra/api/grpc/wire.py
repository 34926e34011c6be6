"""Encodes responses. Stored objects are not decoded and encoded again for that.

Each function returns the wire format of the message that it names.
Source: https://protobuf.dev/programming-guides/encoding
"""

from collections.abc import Iterable, Sequence
from typing import Final

from google.protobuf.message import Message

from orchestra.base.varint import varint
from orchestra.objects.envelopes import tag_of
from orchestra.objects.kinds import Kind
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import meta
from orchestra.store.objects import ObjectEvent

# Tags of one byte, as for all field numbers below 16.
_FIRST: Final = b"\x0a"  # field 1, length-delimited: ListResponse.items, WatchResponse.events
_SECOND: Final = b"\x12"  # field 2: ListResponse.metadata, WatchEvent.object, WatchResponse.resource_version
_INITIAL_END: Final = b"\x18\x01"  # field 3: true
# This door's key in ObjectEvent.forms.
_FORM: Final = "grpc"
# WatchEvent.type and the tag of WatchEvent.object.
_EVENT_HEADS: Final = {
    name: bytes((0x08, api.WatchEvent.Type.Value(name))) + _SECOND
    for name in ("ADDED", "MODIFIED", "DELETED")
}


def list_response(kind: Kind, items: Iterable[bytes], metadata: meta.ListMeta) -> bytes:
    """api.ListResponse of encoded objects."""
    parts: list[bytes] = []
    tag = tag_of(kind)
    for item in items:
        # envelope() would copy each item once more.
        head = tag + varint(len(item))
        parts += (_FIRST, varint(len(head) + len(item)), head, item)
    encoded_metadata = metadata.SerializeToString()
    parts += (_SECOND, varint(len(encoded_metadata)), encoded_metadata)
    return b"".join(parts)


def with_object(envelope: bytes, rest: Message) -> bytes:
    """api.ApplyResponse or api.DeleteResponse, of an encoded api.Object and the other fields."""
    return b"".join((_FIRST, varint(len(envelope)), envelope, rest.SerializeToString()))


def watch_event(kind: Kind, event: ObjectEvent) -> bytes:
    """One entry of api.WatchResponse.events, with its tag. It is made once for all watches."""
    if (made := event.forms.get(_FORM)) is None:
        made = event.forms[_FORM] = entry(kind, event.type, event.encoded())
    return made


def entry(kind: Kind, change: str, encoded: bytes) -> bytes:
    """watch_event(), for an encoded object and the type of its change."""
    tag = tag_of(kind)
    length = len(encoded)
    object_length = varint(length)
    length += len(tag) + len(object_length)
    envelope_length = varint(length)
    length += len(envelope_length) + 3
    head = _EVENT_HEADS[change]
    return b"".join((_FIRST, varint(length), head, envelope_length, tag, object_length, encoded))


def watch_response(events: Sequence[bytes], revision: int | None, initial_end: bool) -> bytes:
    """api.WatchResponse with entries of watch_event().

    revision: the caller may resume after it; None: it may not. initial_end: the objects that existed when the
    watch began are all sent.
    """
    parts = list(events)
    if revision is not None:
        resource_version = b"%d" % revision
        parts += (_SECOND, varint(len(resource_version)), resource_version)
    if initial_end:
        parts.append(_INITIAL_END)
    return b"".join(parts)
