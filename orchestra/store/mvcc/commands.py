"""The commands of the key-value state machine, and their encoding as the data of Raft log entries.

The format is the protobuf message `Command` in protos/orchestra/pb/store_v1.proto. It is stored on disk and
sent between Raft members that run different releases, so it must stay compatible.

Nearly all commands are transactions. For speed, they are encoded by concatenating protobuf's wire format by
hand, which takes half as long as filling in messages. The byte literals are the tags of length-delimited
fields, `(number << 3) | 2`: 0x0a is field 1, 0x12 is field 2, 0x1a is field 3, and 0x22 is field 4.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from operator import attrgetter
from typing import cast

from orchestra.base.varint import varint
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import store_v1_pb2 as pb
from orchestra.store.mvcc.model import (
    AlarmMember,
    AlarmType,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    Op,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)


@dataclass(frozen=True, slots=True)
class LeaseGrant:
    """Grants a lease."""

    # The lease's id, or 0 to let the state machine choose one.
    lease: int
    ttl_seconds: int


@dataclass(frozen=True, slots=True)
class LeaseRevoke:
    """Ends a lease and deletes its keys."""

    lease: int


@dataclass(frozen=True, slots=True)
class LeaseExpire:
    """Ends leases that have expired by the Raft leader's clock, and deletes their keys."""

    leases: Sequence[int]


@dataclass(frozen=True, slots=True)
class LeaseCheckpoint:
    """Records the remaining time of leases as (lease id, seconds), so that it survives a change of leader."""

    remaining: Sequence[tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Compact:
    """Discards history before `revision`."""

    revision: int


@dataclass(frozen=True, slots=True)
class AlarmActivate:
    """Raises an alarm."""

    alarm: AlarmMember


@dataclass(frozen=True, slots=True)
class AlarmDeactivate:
    """Clears an alarm."""

    alarm: AlarmMember


Command = (
    Txn | LeaseGrant | LeaseRevoke | LeaseExpire | LeaseCheckpoint | Compact | AlarmActivate | AlarmDeactivate
)

# The values of each enum, indexed by their numbers. Indexing is faster than calling the enum.
_TARGETS = tuple(CompareTarget)
_RESULTS = tuple(CompareResult)
_SORT_ORDERS = tuple(SortOrder)
_SORT_TARGETS = tuple(SortTarget)
_ALARMS = tuple(AlarmType)
# A Range's "options" are all its fields except the key. `_range_options(op)` returns their values.
_RANGE_OPTIONS = tuple(field.name for field in pb.Range.DESCRIPTOR.fields if field.name != "key")
_range_options = attrgetter(*_RANGE_OPTIONS)
_DEFAULT_RANGE_OPTIONS = _range_options(Range(b""))
# Nested transactions up to this size are decoded through a cache. Every write by a controller contains the
# same small one, which checks that the writer is still the leader.
_CACHED_TXN_BYTES_MAX = 256
# `_COMPARE_HEADS[result][target]` is the start of an encoded Compare: the fields `result` and `target`, and
# the tag of the field `key`.
_COMPARE_HEADS = [
    [pb.Compare(result=result, target=target).SerializeToString() + b"\x1a" for target in CompareTarget]
    for result in CompareResult
]


def encode(command: Command) -> bytes:
    if isinstance(command, Txn):
        return _field(b"\x0a", _encoded_txn(command))
    message = pb.Command()
    match command:
        case LeaseGrant():
            message.lease_grant.lease = command.lease
            message.lease_grant.ttl_seconds = command.ttl_seconds
        case LeaseRevoke():
            message.lease_revoke.lease = command.lease
        case LeaseExpire():
            message.lease_expire.SetInParent()
            message.lease_expire.leases.extend(command.leases)
        case LeaseCheckpoint():
            message.lease_checkpoint.SetInParent()
            for lease, seconds in command.remaining:
                message.lease_checkpoint.remaining.add(lease=lease, remaining_seconds=seconds)
        case Compact():
            message.compact.revision = command.revision
        case AlarmActivate():
            message.alarm_activate.member = command.alarm.member
            message.alarm_activate.alarm = command.alarm.alarm
        case AlarmDeactivate():
            message.alarm_deactivate.member = command.alarm.member
            message.alarm_deactivate.alarm = command.alarm.alarm
    return message.SerializeToString(deterministic=True)


def put_command(put: bytes) -> bytes:
    """Wraps an encoded etcd PutRequest into an encoded command, without decoding it.

    This works because our `Put` message has the same field numbers.
    """
    return _put_prefix(len(put)) + put


@lru_cache(1024)
def _put_prefix(size: int) -> bytes:
    """Returns the tags and lengths of `Command.txn`, `Txn.success` and `Op.put` for a Put of this size."""
    op = b"\x12" + varint(size)
    txn = b"\x12" + varint(len(op) + size) + op
    return b"\x0a" + varint(len(txn) + size) + txn


def check_decodable(data: bytes) -> None:
    """Raises ValueError if this release cannot decode a command. Cheaper than calling `decode`."""
    try:
        message = pb.Command.FromString(data)
    except PARSE_ERRORS as error:
        raise ValueError(f"not a command of the store: {error}") from error
    which = message.WhichOneof("command")
    if which is None:
        raise ValueError("this version does not know the type of the command")
    if which == "txn":
        _check_txn(message.txn)
    elif which in ("alarm_activate", "alarm_deactivate") and not _is_known(
        getattr(message, which).alarm, _ALARMS
    ):
        raise ValueError("this version does not know the alarm of the command")


def _is_known(number: int, values: tuple[object, ...]) -> bool:
    """Whether an enum has a value with this number. The fields are int32, so a number may be negative."""
    return 0 <= number < len(values)


def _check_txn(txn: pb.Txn) -> None:
    for compare in txn.compare:
        if not (_is_known(compare.target, _TARGETS) and _is_known(compare.result, _RESULTS)):
            raise ValueError("this version does not know a comparison of the command")
    if txn.HasField("puts"):
        _decode_puts(txn.puts)
    for ops in (txn.success, txn.failure):
        for op in ops:
            which = op.WhichOneof("op")
            if which is None:
                raise ValueError("this version does not know the type of an operation")
            if which == "txn":
                _check_txn(op.txn)
            elif which == "range":
                read = op.range
                if not (
                    _is_known(read.sort_order, _SORT_ORDERS) and _is_known(read.sort_target, _SORT_TARGETS)
                ):
                    raise ValueError("this version does not know the sort option of an operation")


def decode(data: bytes) -> Command:
    """Decodes the data of a log entry. Raises: ValueError for invalid data and unknown commands."""
    try:
        message = pb.Command.FromString(data)
    except PARSE_ERRORS as error:
        raise ValueError(f"not a command of the store: {error}") from error
    which = message.WhichOneof("command")
    match which:
        case "txn":
            return _decode_txn(message.txn)
        case "lease_grant":
            return LeaseGrant(message.lease_grant.lease, message.lease_grant.ttl_seconds)
        case "lease_revoke":
            return LeaseRevoke(message.lease_revoke.lease)
        case "lease_expire":
            return LeaseExpire(tuple(message.lease_expire.leases))
        case "lease_checkpoint":
            pairs = message.lease_checkpoint.remaining
            return LeaseCheckpoint(tuple((pair.lease, pair.remaining_seconds) for pair in pairs))
        case "compact":
            return Compact(message.compact.revision)
        case "alarm_activate":
            return AlarmActivate(decode_alarm(message.alarm_activate))
        case "alarm_deactivate":
            return AlarmDeactivate(decode_alarm(message.alarm_deactivate))
        case None:
            raise ValueError("this version does not know the type of the command")


def decode_alarm(message: pb.Alarm) -> AlarmMember:
    """Decodes an alarm from a command or a snapshot."""
    return AlarmMember(message.member, _ALARMS[message.alarm])


def _field(tag: bytes, data: bytes) -> bytes:
    """Encodes one length-delimited protobuf field."""
    return tag + varint(len(data)) + data


def _encoded_txn(txn: Txn) -> bytes:
    """Encodes a Txn's fields: compare (1), success (2), failure (3) and puts (4).

    If `txn.success` consists of several puts, none of which sets `prev_kv`, `ignore_value` or `ignore_lease`,
    they are written to the field `puts` instead. That has parallel lists of keys, values and leases, which
    decode faster.
    """
    parts = [_encoded_compare(compare) for compare in txn.compare]
    puts_field = b""
    if len(txn.success) > 1 and all(map(_is_plain_put, txn.success)):
        puts_field = _field(b"\x22", _encoded_puts(cast(Sequence[Put], txn.success)))
    else:
        for op in txn.success:
            parts.append(_field(b"\x12", _encoded_op(op)))
    for op in txn.failure:
        parts.append(_field(b"\x1a", _encoded_op(op)))
    parts.append(puts_field)
    return b"".join(parts)


def _encoded_compare(compare: Compare) -> bytes:
    """Encodes a Compare, including its tag and length as an element of `Txn.compare`."""
    key = compare.key
    value = compare.value
    data = _COMPARE_HEADS[compare.result][compare.target] + varint(len(key)) + key
    # 0x20 is the tag of field 4 (`number`, a varint), 0x3a of 7 (`value`), and 0x82 0x04 of 64 (`range_end`).
    data += b"\x20" + varint(value) if isinstance(value, int) else _field(b"\x3a", value)
    if compare.range_end:
        data += _field(b"\x82\x04", compare.range_end)
    return b"\x0a" + varint(len(data)) + data


def _is_plain_put(op: Op) -> bool:
    return type(op) is Put and not (op.prev_kv or op.ignore_value or op.ignore_lease)


def _encoded_puts(puts: Sequence[Put]) -> bytes:
    message = pb.Puts(keys=[put.key for put in puts], values=[put.value for put in puts])
    leases = [put.lease for put in puts]
    if any(leases):
        message.leases.extend(leases)
    return message.SerializeToString()


def _encoded_op(op: Op) -> bytes:
    """Encodes an Op, which has one of the fields range (1), put (2), delete_range (3) and txn (4)."""
    if isinstance(op, Put):
        key = op.key
        value = op.value
        data = b"".join((b"\x0a", varint(len(key)), key, b"\x12", varint(len(value)), value))
        if op.lease or op.prev_kv or op.ignore_value or op.ignore_lease:
            # In protobuf, concatenating two encoded messages merges their fields.
            data += _put_options(op.lease, op.prev_kv, op.ignore_value, op.ignore_lease)
        return _field(b"\x12", data)
    if isinstance(op, Txn):
        return _field(b"\x22", _encoded_txn(op))
    if isinstance(op, DeleteRange):
        delete = pb.DeleteRange(key=op.key, range_end=op.range_end, prev_kv=op.prev_kv)
        return _field(b"\x1a", delete.SerializeToString())
    if _range_options(op) == _DEFAULT_RANGE_OPTIONS:
        # A plain read of one key is common: writes of Kubernetes objects have one in `Txn.failure`.
        return _field(b"\x0a", _field(b"\x0a", op.key))
    options = dict(zip(_RANGE_OPTIONS, _range_options(op), strict=True))
    return _field(b"\x0a", pb.Range(key=op.key, **options).SerializeToString())


@lru_cache(64)
def _put_options(lease: int, prev_kv: bool, ignore_value: bool, ignore_lease: bool) -> bytes:
    put = pb.Put(lease=lease, prev_kv=prev_kv, ignore_value=ignore_value, ignore_lease=ignore_lease)
    return put.SerializeToString()


def _decode_txn(message: pb.Txn) -> Txn:
    # `[:]` copies a repeated field to a list, which is faster to iterate over.
    return Txn(
        tuple(map(_decode_compare, message.compare[:])),
        _decode_puts(message.puts)
        if message.HasField("puts")
        else tuple(map(_decode_op, message.success[:])),
        tuple(map(_decode_op, message.failure[:])),
    )


def _decode_puts(message: pb.Puts) -> Sequence[Put]:
    keys = message.keys
    values = message.values
    leases = message.leases
    if len(keys) != len(values) or len(leases) not in (0, len(keys)):
        raise ValueError("the keys, values and leases of puts differ in number")
    return tuple(map(Put, keys, values, leases)) if leases else tuple(map(Put, keys, values))


def _decode_compare(message: pb.Compare) -> Compare:
    value = message.value if message.HasField("value") else message.number
    return Compare(message.key, _TARGETS[message.target], _RESULTS[message.result], value, message.range_end)


def _decode_range(message: pb.Range) -> Range:
    key = message.key
    # The common case: only the key is set.
    if key and len(message.ListFields()) == 1:
        return Range(key)
    return Range(
        key,
        message.range_end,
        message.limit,
        message.revision,
        message.keys_only,
        message.count_only,
        sort_order=_SORT_ORDERS[message.sort_order],
        sort_target=_SORT_TARGETS[message.sort_target],
        min_mod_revision=message.min_mod_revision,
        max_mod_revision=message.max_mod_revision,
        min_create_revision=message.min_create_revision,
        max_create_revision=message.max_create_revision,
    )


def _decode_op(message: pb.Op) -> Op:
    which = message.WhichOneof("op")
    if which == "put":
        put = message.put
        return Put(put.key, put.value, put.lease, put.prev_kv, put.ignore_value, put.ignore_lease)
    if which == "range":
        return _decode_range(message.range)
    if which == "delete_range":
        delete = message.delete_range
        return DeleteRange(delete.key, delete.range_end, delete.prev_kv)
    if which == "txn":
        nested = message.txn
        data = nested.SerializeToString()
        return _decode_txn_cached(data) if len(data) <= _CACHED_TXN_BYTES_MAX else _decode_txn(nested)
    raise ValueError("this version does not know the type of an operation")


@lru_cache(16)
def _decode_txn_cached(data: bytes) -> Txn:
    return _decode_txn(pb.Txn.FromString(data))
