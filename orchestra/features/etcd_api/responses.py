"""Converts the store's results to the responses of etcd's KV service.

The `fill_` functions write into an existing message, which avoids copying nested messages.
"""

from collections.abc import Sequence

from orchestra.pb import etcd_kv_pb2 as kv_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.model import DeleteResult, KeyValue, OpResult, PutResult, RangeResult, TxnResult


def kv_message(kv: KeyValue) -> kv_pb.KeyValue:
    message = kv_pb.KeyValue()
    _fill_kv(message, kv)
    return message


def _fill_kv(message: kv_pb.KeyValue, kv: KeyValue) -> None:
    # Setting the fields in place costs half as much as a constructor with keywords followed by a copy.
    message.key = kv.key
    message.create_revision = kv.create_revision
    message.mod_revision = kv.mod_revision
    message.version = kv.version
    message.value = kv.value
    if kv.lease:
        message.lease = kv.lease


def fill_range(response: pb.RangeResponse, result: RangeResult) -> None:
    """Fills in all fields but the header."""
    add = response.kvs.add
    for kv in result.kvs:
        _fill_kv(add(), kv)
    if result.more:
        response.more = True
    response.count = result.count


def fill_put(response: pb.PutResponse, result: PutResult) -> None:
    """Fills in all fields but the header."""
    if result.prev_kv is not None:
        response.prev_kv.CopyFrom(kv_message(result.prev_kv))


def fill_delete(response: pb.DeleteRangeResponse, result: DeleteResult) -> None:
    """Fills in all fields but the header."""
    response.deleted = result.deleted
    if result.prev_kvs:
        response.prev_kvs.extend(map(kv_message, result.prev_kvs))


def fill_txn(response: pb.TxnResponse, result: TxnResult) -> None:
    """Fills in all fields but the header.

    Each operation of the transaction has its own response. As in etcd, the header of that response has only
    a revision, or is empty if the operation is itself a transaction.
    """
    response.succeeded = result.succeeded
    _fill_ops(response, result.responses)


def _fill_ops(response: pb.TxnResponse, results: Sequence[OpResult]) -> None:
    for result in results:
        op = response.responses.add()
        if isinstance(result, PutResult):
            op.response_put.header.revision = result.revision
            fill_put(op.response_put, result)
        elif isinstance(result, RangeResult):
            op.response_range.header.revision = result.revision
            fill_range(op.response_range, result)
        elif isinstance(result, DeleteResult):
            op.response_delete_range.header.revision = result.revision
            fill_delete(op.response_delete_range, result)
        elif isinstance(result, TxnResult):
            # This marks the header as present, although it is empty.
            op.response_txn.header.SetInParent()
            fill_txn(op.response_txn, result)
