"""The requests, results and events of the key-value store, with the names and meanings of etcd's v3 API.

Ranges are [key, range_end), with etcd's conventions: an empty range_end means the single key, b"\\0" means
all keys from `key` on.

"""

from collections.abc import Sequence
from enum import IntEnum

from orchestra.base.fast_frozen import fast_frozen


@fast_frozen
class KeyValue:
    """One version of a key."""

    key: bytes
    value: bytes
    # The store's revisions at which the key was created, and last changed.
    create_revision: int
    mod_revision: int
    # The number of writes since the key was created. 0 if this KeyValue stands for the key's deletion.
    version: int
    # The id of the lease that the key is attached to, or 0.
    lease: int = 0


class CompareTarget(IntEnum):
    """The property of a key that a comparison checks."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class CompareResult(IntEnum):
    """The relation that a comparison demands between the property and its operand."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


@fast_frozen
class Compare:
    """A condition of a transaction. A missing key has version, create and mod revision 0."""

    key: bytes
    target: CompareTarget
    result: CompareResult
    # The operand: bytes for the target VALUE, otherwise a number.
    value: int | bytes
    # If set, the condition must hold for every key in the range.
    range_end: bytes = b""


class SortTarget(IntEnum):
    """The property by which a range is sorted."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class SortOrder(IntEnum):
    """The direction in which a range is sorted.

    ASCEND and DESCEND sort the whole range by its `sort_target`, and then apply the limit. NONE is like
    ASCEND, but copies a quirk of etcd: if the Range has a limit and no min/max revision bounds, only the
    first `limit` + 1 keys are read and sorted.
    """

    NONE = 0
    ASCEND = 1
    DESCEND = 2


@fast_frozen
class Range:
    """Reads a key or a range of keys, by default in ascending order."""

    key: bytes
    range_end: bytes = b""
    # 0 means no limit.
    limit: int = 0
    # 0 means the newest revision.
    revision: int = 0
    keys_only: bool = False
    count_only: bool = False
    # Read the local, possibly stale state, without asking the Raft leader. Ignored within a transaction.
    serializable: bool = False
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    # Only keys within these bounds are returned; 0 means no bound. They do not affect the result's `count`.
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


@fast_frozen
class Put:
    """Writes a key."""

    key: bytes
    value: bytes
    # The id of the lease to attach the key to, or 0.
    lease: int = 0
    # Return the key's previous version in the result.
    prev_kv: bool = False
    # Keep the key's existing value, or its existing lease. With either, the Put fails if the key is missing.
    ignore_value: bool = False
    ignore_lease: bool = False


@fast_frozen
class DeleteRange:
    """Deletes the keys of a range."""

    key: bytes
    range_end: bytes = b""
    # Return the deleted keys and their values in the result.
    prev_kv: bool = False


@fast_frozen
class Txn:
    """Executes `success` if every comparison holds, else `failure`, at one revision."""

    compare: Sequence[Compare] = ()
    success: Sequence["Op"] = ()
    failure: Sequence["Op"] = ()


Op = Range | Put | DeleteRange | Txn


@fast_frozen
class RangeResult:
    """The result of reading a range of keys."""

    # The store's revision at the time of the read.
    revision: int
    kvs: Sequence[KeyValue]
    # The number of keys in the range, regardless of the limit.
    count: int
    # Whether the limit has cut off further keys.
    more: bool = False


@fast_frozen
class PutResult:
    """The result of a Put. `revision` is the revision of this write."""

    revision: int
    prev_kv: KeyValue | None = None


@fast_frozen
class DeleteResult:
    """The result of deleting a range of keys."""

    # The revision of this write, or the store's if there was nothing to delete.
    revision: int
    deleted: int
    prev_kvs: Sequence[KeyValue] = ()


@fast_frozen
class TxnResult:
    """The result of a transaction."""

    revision: int
    # Whether the comparisons held.
    succeeded: bool
    # One result for each operation that was executed.
    responses: Sequence["OpResult"]


OpResult = RangeResult | PutResult | DeleteResult | TxnResult


class EventType(IntEnum):
    """What happened to a key."""

    PUT = 0
    DELETE = 1


@fast_frozen
class Event:
    """One change of a key. For DELETE, kv has the key and the deletion's mod_revision only."""

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None = None


class AlarmType(IntEnum):
    """The problem that an alarm reports. When listing alarms, NONE matches every type."""

    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


@fast_frozen
class AlarmMember:
    """An alarm, and the Raft member that it is about."""

    # The member's id.
    member: int
    alarm: AlarmType
