"""Encodes KV and Watch responses directly in protobuf's wire format.

An encoded protobuf message is the concatenation of its encoded fields. So an event or a key-value pair is
encoded once, cached, and reused in all responses that contain it. Callers prepend the response's `header`
field. A cache that exceeds its size limit is emptied completely.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.base.varint import varint
from orchestra.features.etcd_api.responses import fill_range, fill_txn, kv_message
from orchestra.pb import etcd_kv_pb2 as kv_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import Event, EventType, KeyValue, PutResult, RangeResult, TxnResult

# Watch responses are split at this size where possible. It is the size at which etcd fragments its own.
RESPONSE_BYTES: Final = 2 * 1024 * 1024
# The size limit of one encoder's cache.
_CACHE_BYTES_MAX: Final = 4 * 1024 * 1024
# The estimated memory of a cache entry, apart from its data.
_ENTRY_OVERHEAD_BYTES: Final = 256

# Larger range responses are not cached, because one read of everything would evict the frequently read keys.
_CACHED_RANGE_KEYS_MAX: Final = 1024
_CACHED_RANGE_BYTES_MAX: Final = 512 * 1024

# The tag of WatchResponse.events.
_EVENTS_FIELD: Final = b"\x5a"
# Of RangeResponse: the tag of `kvs`, the whole field `more` set to true, and the tag of `count`.
_KVS_FIELD: Final = b"\x12"
_MORE: Final = b"\x18\x01"
_COUNT_FIELD: Final = b"\x20"
# Of TxnResponse: the whole field `succeeded` set to true, and the tag of `responses`.
_SUCCEEDED: Final = b"\x10\x01"
_RESPONSES_FIELD: Final = b"\x1a"


class EventChunk(NamedTuple):
    """The encoded events for one WatchResponse."""

    events: bytes
    # The revision of the last of these events.
    revision: int
    # Whether this is the last chunk of its batch of events.
    is_last: bool


class EventEncoder:
    """Encodes events as fields of a WatchResponse, with a cache."""

    def __init__(self) -> None:
        # The encodings without and with the key's previous value, by id(event). Each entry keeps its event
        # alive, so that the id is not reused.
        self._without_prev: dict[int, tuple[Event, bytes]] = {}
        self._with_prev: dict[int, tuple[Event, bytes]] = {}
        # The estimated memory of both dictionaries.
        self._cached_bytes = 0

    def encoded(self, event: Event, prev_kv: bool) -> bytes:
        """Returns an encoded event with its tag. It includes the previous value if `prev_kv` is set."""
        cache = self._with_prev if prev_kv else self._without_prev
        cached = cache.get(id(event))
        if cached is not None:
            return cached[1]
        message = kv_pb.Event(kv=kv_message(event.kv))
        if event.type is EventType.DELETE:
            message.type = kv_pb.Event.DELETE
        if prev_kv and event.prev_kv is not None:
            message.prev_kv.CopyFrom(kv_message(event.prev_kv))
        body = message.SerializeToString()
        data = _EVENTS_FIELD + varint(len(body)) + body
        if self._cached_bytes > _CACHE_BYTES_MAX:
            self._without_prev.clear()
            self._with_prev.clear()
            self._cached_bytes = 0
        cache[id(event)] = (event, data)
        # The data counts twice, because the entry also keeps the event itself alive.
        self._cached_bytes += 2 * len(data) + _ENTRY_OVERHEAD_BYTES
        return data

    def encode_batch(
        self, events: Sequence[Event], prev_kv: bool, *, within_revision: bool
    ) -> Iterator[EventChunk]:
        """Encodes a batch of events in chunks of about RESPONSE_BYTES.

        The events of one revision stay in one chunk, unless `within_revision` allows a split between them.
        That is for a watch whose client accepts fragmented responses.
        """
        if len(events) == 1:
            # `is_last` is passed by position, since a keyword argument is slower and this is a hot path.
            is_last = True
            yield EventChunk(self.encoded(events[0], prev_kv), events[0].kv.mod_revision, is_last)
            return
        gathered: list[bytes] = []
        size = 0
        revision = 0
        for event in events:
            data = self.encoded(event, prev_kv)
            may_split = within_revision or event.kv.mod_revision != revision
            if gathered and may_split and size + len(data) > RESPONSE_BYTES:
                yield EventChunk(b"".join(gathered), revision, is_last=False)
                gathered = []
                size = 0
            gathered.append(data)
            size += len(data)
            revision = event.kv.mod_revision
        yield EventChunk(b"".join(gathered), revision, is_last=True)


class KeyValueEncoder:
    """Encodes range responses, with a cache of encoded key-value pairs."""

    def __init__(self) -> None:
        # By id(kv), as in EventEncoder. An entry never goes stale: each write of a key makes a new KeyValue.
        self._cache: dict[int, tuple[KeyValue, bytes]] = {}
        # The estimated memory of the cache.
        self._cached_bytes = 0

    def encoded_range(self, result: RangeResult, *, use_cache: bool) -> bytes:
        """Returns an encoded RangeResponse without its header.

        The cache is not thread-safe, so a call from a worker thread must pass `use_cache=False`.
        """
        kvs = result.kvs
        if (
            not (use_cache and 0 < len(kvs) <= _CACHED_RANGE_KEYS_MAX)
            or _value_bytes(kvs) > _CACHED_RANGE_BYTES_MAX
        ):
            response = pb.RangeResponse()
            fill_range(response, result)
            return response.SerializeToString()
        cache = self._cache
        parts: list[bytes] = []
        for kv in kvs:
            cached = cache.get(id(kv))
            parts.append(self._encode(kv) if cached is None else cached[1])
        if result.more:
            parts.append(_MORE)
        if result.count:
            parts.append(_COUNT_FIELD + varint(result.count))
        if self._cached_bytes > _CACHE_BYTES_MAX:
            cache.clear()
            self._cached_bytes = 0
        return b"".join(parts)

    def _encode(self, kv: KeyValue) -> bytes:
        body = kv_message(kv).SerializeToString()
        data = _KVS_FIELD + varint(len(body)) + body
        self._cache[id(kv)] = (kv, data)
        # The data counts twice, because the entry also keeps the KeyValue itself alive.
        self._cached_bytes += 2 * len(data) + _ENTRY_OVERHEAD_BYTES
        return data


def _value_bytes(kvs: Sequence[KeyValue]) -> int:
    return sum([len(kv.value) for kv in kvs])


def encoded_txn(result: TxnResult) -> bytes:
    """Returns an encoded TxnResponse without its header."""
    results = result.responses
    if not results or not all(type(each) is PutResult and each.prev_kv is None for each in results):
        response = pb.TxnResponse()
        fill_txn(response, result)
        return response.SerializeToString()
    # The fast path for a transaction of puts that return no previous value: they all have the same response.
    op = pb.ResponseOp()
    op.response_put.header.revision = results[0].revision
    body = op.SerializeToString()
    encoded_op = _RESPONSES_FIELD + varint(len(body)) + body
    return (_SUCCEEDED if result.succeeded else b"") + encoded_op * len(results)
