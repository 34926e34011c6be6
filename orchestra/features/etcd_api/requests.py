"""Decodes the requests of etcd's KV service, validates them, and converts them to the store's operations.

The checks and their order are etcd's, so an invalid request gets the same error as from etcd.

Source: etcd's server/etcdserver/api/v3rpc/key.go.
"""

from collections.abc import Sequence
from typing import Final, TypeVar

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Code
from orchestra.features.etcd_api.errors import (
    COMPACTED,
    EMPTY_KEY,
    INVALID_SORT_OPTION,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    REQUEST_TOO_LARGE,
    TOO_MANY_OPS,
    UNMARSHAL_FAILED,
    VALUE_PROVIDED,
    EtcdError,
    RpcStatus,
)
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.checks import MAX_COMMAND_BYTES, MAX_OPERATIONS
from orchestra.store.mvcc.model import (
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

# The message limit of etcd's gRPC server: its request limit of 1.5 MiB (MAX_COMMAND_BYTES) plus 512 KiB.
MESSAGE_BYTES_MAX: Final = 2048 * 1024
# etcd's compact revision before the first compaction.
NEVER_COMPACTED: Final = -1

M = TypeVar("M", bound=Message)

# The store's enum members, indexed by the numbers of the corresponding protobuf enums.
_ORDERS: Final = tuple(SortOrder)
_SORT_TARGETS: Final = tuple(SortTarget)
_TARGETS: Final = tuple(CompareTarget)
_RESULTS: Final = tuple(CompareResult)


def decode_request(message: type[M], encoded: bytes) -> M:
    """Decodes a request. Raises: EtcdError."""
    if len(encoded) > MESSAGE_BYTES_MAX:
        # This is the wording of grpc-go.
        text = f"grpc: received message larger than max ({len(encoded)} vs. {MESSAGE_BYTES_MAX})"
        raise EtcdError(RpcStatus(Code.RESOURCE_EXHAUSTED, text))
    try:
        return message.FromString(encoded)
    except PARSE_ERRORS as error:
        raise EtcdError(UNMARSHAL_FAILED) from error


def check_size(encoded: bytes) -> None:
    """Raises EtcdError if the bytes of a write request exceed etcd's request limit."""
    if len(encoded) > MAX_COMMAND_BYTES:
        raise EtcdError(REQUEST_TOO_LARGE)


def range_of(request: pb.RangeRequest) -> Range:
    """Validates a RangeRequest and converts it to the store's Range. Raises: EtcdError."""
    if not request.key:
        raise EtcdError(EMPTY_KEY)
    order = request.sort_order
    target = request.sort_target
    if not (0 <= order < len(_ORDERS) and 0 <= target < len(_SORT_TARGETS)):
        raise EtcdError(INVALID_SORT_OPTION)
    return Range(
        request.key,
        request.range_end,
        request.limit,
        request.revision,
        request.keys_only,
        request.count_only,
        request.serializable,
        _ORDERS[order],
        _SORT_TARGETS[target],
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )


def put_of(request: pb.PutRequest) -> Put:
    """Validates a PutRequest and converts it to the store's Put. Raises: EtcdError."""
    put = Put(
        request.key, request.value, request.lease, request.prev_kv, request.ignore_value, request.ignore_lease
    )
    if not put.key:
        raise EtcdError(EMPTY_KEY)
    if put.ignore_value and put.value:
        raise EtcdError(VALUE_PROVIDED)
    if put.ignore_lease and put.lease:
        raise EtcdError(LEASE_PROVIDED)
    return put


def delete_of(request: pb.DeleteRangeRequest) -> DeleteRange:
    """Validates a DeleteRangeRequest and converts it to the store's DeleteRange. Raises: EtcdError."""
    if not request.key:
        raise EtcdError(EMPTY_KEY)
    return DeleteRange(request.key, request.range_end, request.prev_kv)


def txn_of(
    request: pb.TxnRequest, compact_revision: int = NEVER_COMPACTED, operations_max: int = MAX_OPERATIONS
) -> Txn:
    """Validates a TxnRequest and converts it to the store's Txn. Raises: EtcdError.

    `compact_revision` is the revision of the store's last compaction.
    """
    longest = max(len(request.compare), len(request.success), len(request.failure))
    if longest > operations_max:
        raise EtcdError(TOO_MANY_OPS)
    # As in etcd, a nested transaction gets the part of the limit that this one has not used.
    nested_max = operations_max - longest
    return Txn(
        [_compare_of(compare) for compare in request.compare],
        _ops_of(request.success, compact_revision, nested_max),
        _ops_of(request.failure, compact_revision, nested_max),
    )


def _ops_of(requests: Sequence[pb.RequestOp], compact_revision: int, operations_max: int) -> list[Op]:
    ops: list[Op] = []
    for request in requests:
        which = request.WhichOneof("request")
        if which == "request_put":
            put = request.request_put
            key = put.key
            # A plain put skips the call to `put_of`, because large transactions consist mostly of those.
            if not key or put.ignore_value or put.ignore_lease:
                ops.append(put_of(put))
            else:
                ops.append(Put(key, put.value, put.lease, put.prev_kv))
        elif which == "request_range":
            read = range_of(request.request_range)
            if read.revision < min(0, compact_revision):
                # Our store would treat any negative revision as "the newest". Within a transaction, etcd
                # rejects a revision below the compact revision, which starts at -1. So revision -1 works
                # until the first compaction, and -2 never does.
                raise EtcdError(COMPACTED)
            ops.append(read)
        elif which == "request_delete_range":
            ops.append(delete_of(request.request_delete_range))
        elif which == "request_txn":
            ops.append(txn_of(request.request_txn, compact_revision, operations_max))
        else:
            # The operation has no request in it. etcd reports that as "key not found".
            raise EtcdError(KEY_NOT_FOUND)
    return ops


def _compare_of(request: pb.Compare) -> Compare:
    """Converts a comparison. Like etcd, it reads only the operand field that matches the `target`."""
    if not request.key:
        raise EtcdError(EMPTY_KEY)
    if not (0 <= request.target < len(_TARGETS) and 0 <= request.result < len(_RESULTS)):
        raise EtcdError(RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: invalid comparison"))
    target = _TARGETS[request.target]
    value: int | bytes
    if target is CompareTarget.MOD:
        value = request.mod_revision
    elif target is CompareTarget.CREATE:
        value = request.create_revision
    elif target is CompareTarget.VERSION:
        value = request.version
    elif target is CompareTarget.VALUE:
        value = request.value
    else:
        value = request.lease
    return Compare(request.key, target, _RESULTS[request.result], value, request.range_end)
