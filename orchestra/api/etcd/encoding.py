"""Encodes responses, and caches encoded events and keys: several watches and reads return the same ones."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.api.etcd.responses import fill_range, fill_txn, kv_message
from orchestra.base.varint import varint
from orchestra.pb import etcd_kv_pb2 as kv_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import Event, EventType, KeyValue, PutResult, RangeResult, TxnResult

# Watch responses are split at this size where possible: etcd's request limit and gRPC's overhead.
RESPONSE_BYTES: Final = 2 * 1024 * 1024
# The size of each cache.
_KEPT_BYTES: Final = 4 * 1024 * 1024

# Larger range responses are not cached: one read of everything would evict the keys that are read often.
_KEPT_KEYS: Final = 1024
_KEPT_ANSWER_BYTES: Final = 512 * 1024

_EVENTS_FIELD: Final = b"\x5a"
_KVS_FIELD: Final = b"\x12"
_MORE: Final = b"\x18\x01"
_COUNT_FIELD: Final = b"\x20"
_SUCCEEDED: Final = b"\x10\x01"
_RESPONSES_FIELD: Final = b"\x1a"


class Piece(NamedTuple):
    """Encoded events for one response. revision: of the last event. last: this piece ends the batch."""

    events: bytes
    revision: int
    last: bool


class EventEncoder:
    """Encodes events as fields of a WatchResponse. Bound: caches _KEPT_BYTES and one more event."""

    def __init__(self) -> None:
        # By id(event). The entry keeps the event alive, so that its id is not reused.
        self._plain: dict[int, tuple[Event, bytes]] = {}
        self._with_prev: dict[int, tuple[Event, bytes]] = {}
        self._kept = 0

    def encoded(self, event: Event, prev_kv: bool) -> bytes:
        """An event, with or without the previous value."""
        known = self._with_prev if prev_kv else self._plain
        found = known.get(id(event))
        if found is not None:
            return found[1]
        message = kv_pb.Event(kv=kv_message(event.kv))
        if event.type is EventType.DELETE:
            message.type = kv_pb.Event.DELETE
        if prev_kv and event.prev_kv is not None:
            message.prev_kv.CopyFrom(kv_message(event.prev_kv))
        body = message.SerializeToString()
        data = _EVENTS_FIELD + varint(len(body)) + body
        if self._kept > _KEPT_BYTES:
            self._plain.clear()
            self._with_prev.clear()
            self._kept = 0
        known[id(event)] = (event, data)
        self._kept += 2 * len(data) + 256
        return data

    def pieces(self, events: Sequence[Event], prev_kv: bool, *, within_revision: bool) -> Iterator[Piece]:
        """Splits a batch into pieces of about RESPONSE_BYTES; splits a revision only if `within_revision`."""
        if len(events) == 1:
            yield Piece(self.encoded(events[0], prev_kv), events[0].kv.mod_revision, True)
            return
        gathered: list[bytes] = []
        size = revision = 0
        for event in events:
            data = self.encoded(event, prev_kv)
            may_split = within_revision or event.kv.mod_revision != revision
            if gathered and may_split and size + len(data) > RESPONSE_BYTES:
                yield Piece(b"".join(gathered), revision, False)
                gathered = []
                size = 0
            gathered.append(data)
            size += len(data)
            revision = event.kv.mod_revision
        yield Piece(b"".join(gathered), revision, True)


class KeyValueEncoder:
    """Encodes range responses. Bound: caches _KEPT_BYTES of encoded keys, and one more response."""

    def __init__(self) -> None:
        # By id(kv), as in EventEncoder: each write of a key makes a new KeyValue.
        self._known: dict[int, tuple[KeyValue, bytes]] = {}
        self._kept = 0

    def encoded_range(self, result: RangeResult, *, keep: bool) -> bytes:
        """A RangeResponse without its header. keep: cache the keys, for later reads."""
        kvs = result.kvs
        if not (keep and 0 < len(kvs) <= _KEPT_KEYS) or _value_bytes(kvs) > _KEPT_ANSWER_BYTES:
            response = pb.RangeResponse()
            fill_range(response, result)
            return response.SerializeToString()
        known = self._known
        parts: list[bytes] = []
        for kv in kvs:
            found = known.get(id(kv))
            parts.append(self._encode(kv) if found is None else found[1])
        if result.more:
            parts.append(_MORE)
        if result.count:
            parts.append(_COUNT_FIELD + varint(result.count))
        if self._kept > _KEPT_BYTES:
            known.clear()
            self._kept = 0
        return b"".join(parts)

    def _encode(self, kv: KeyValue) -> bytes:
        body = kv_message(kv).SerializeToString()
        data = _KVS_FIELD + varint(len(body)) + body
        self._known[id(kv)] = (kv, data)
        # Twice: the entry also keeps the KeyValue itself.
        self._kept += 2 * len(data) + 256
        return data


def _value_bytes(kvs: Sequence[KeyValue]) -> int:
    return sum([len(kv.value) for kv in kvs])


def encoded_txn(result: TxnResult) -> bytes:
    """A TxnResponse without its header."""
    results = result.responses
    if not results or not all(type(each) is PutResult and each.prev_kv is None for each in results):
        response = pb.TxnResponse()
        fill_txn(response, result)
        return response.SerializeToString()
    # All puts of a transaction have the same response.
    op = pb.ResponseOp()
    op.response_put.header.revision = results[0].revision
    body = op.SerializeToString()
    plain = _RESPONSES_FIELD + varint(len(body)) + body
    return (_SUCCEEDED if result.succeeded else b"") + plain * len(results)
