"""Conversion between the Store's model and etcd's messages."""

import pytest

from orchestra.pb import etcd_kv_pb2 as kv
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.etcd import messages
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    DeleteResult,
    EventType,
    KeyValue,
    Put,
    PutResult,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)


def test_a_range_request_has_all_options() -> None:
    request = Range(b"k", b"l", 3, 7, True, True, True, SortOrder.DESCEND, SortTarget.VALUE, 1, 2, 3, 4)
    message = messages.range_request(request)
    assert (message.key, message.range_end, message.limit, message.revision) == (b"k", b"l", 3, 7)
    assert message.keys_only
    assert message.count_only
    assert message.serializable
    assert (message.sort_order, message.sort_target) == (rpc.RangeRequest.DESCEND, rpc.RangeRequest.VALUE)
    assert (message.min_mod_revision, message.max_mod_revision) == (1, 2)
    assert (message.min_create_revision, message.max_create_revision) == (3, 4)


@pytest.mark.parametrize("target", list(CompareTarget))
@pytest.mark.parametrize("result", list(CompareResult))
def test_a_comparison_with_zero_has_an_operand(target: CompareTarget, result: CompareResult) -> None:
    value: int | bytes = b"" if target == CompareTarget.VALUE else 0
    (message,) = messages.txn_request(Txn((Compare(b"k", target, result, value, b"l"),))).compare
    assert rpc.Compare.CompareTarget.Name(message.target) == target.name
    assert rpc.Compare.CompareResult.Name(message.result) == result.name
    assert message.WhichOneof("target_union") == {
        CompareTarget.CREATE: "create_revision",
        CompareTarget.MOD: "mod_revision",
    }.get(target, target.name.lower())
    assert (message.key, message.range_end) == (b"k", b"l")


def test_operations_keep_their_order_and_nesting() -> None:
    put = Put(b"p", b"v", 5, prev_kv=True, ignore_value=True, ignore_lease=True)
    message = messages.txn_request(Txn((), (put, DeleteRange(b"d", b"e", True)), (Txn((), (Range(b"r"),)),)))
    assert [op.WhichOneof("request") for op in message.success] == ["request_put", "request_delete_range"]
    first = message.success[0].request_put
    assert (first.key, first.value, first.lease) == (b"p", b"v", 5)
    assert first.prev_kv
    assert first.ignore_value
    assert first.ignore_lease
    assert message.success[1].request_delete_range.prev_kv
    assert message.failure[0].request_txn.success[0].request_range.key == b"r"


def test_responses_become_results() -> None:
    one = kv.KeyValue(key=b"k", create_revision=1, mod_revision=2, version=3, value=b"v", lease=4)
    header = rpc.ResponseHeader(revision=9)
    answer = rpc.TxnResponse(
        header=header,
        succeeded=True,
        responses=[
            rpc.ResponseOp(response_put=rpc.PutResponse(header=header, prev_kv=one)),
            rpc.ResponseOp(response_range=rpc.RangeResponse(header=header, kvs=[one], more=True, count=5)),
            rpc.ResponseOp(
                response_delete_range=rpc.DeleteRangeResponse(header=header, deleted=1, prev_kvs=[one])
            ),
            # etcd leaves a nested transaction's own revision out.
            rpc.ResponseOp(response_txn=rpc.TxnResponse(succeeded=False)),
        ],
    )
    read = KeyValue(b"k", b"v", 1, 2, 3, 4)
    assert messages.txn_result(answer) == TxnResult(
        9,
        True,
        [
            PutResult(9, read),
            RangeResult(9, [read], 5, True),
            DeleteResult(9, 1, [read]),
            TxnResult(9, False, []),
        ],
    )


def test_events() -> None:
    before = kv.KeyValue(key=b"k", create_revision=1, mod_revision=1, version=1, value=b"v")
    gone = messages.event(
        kv.Event(type=kv.Event.DELETE, kv=kv.KeyValue(key=b"k", mod_revision=2), prev_kv=before)
    )
    assert (gone.type, gone.kv) == (EventType.DELETE, KeyValue(b"k", b"", 0, 2, 0))
    assert gone.prev_kv == KeyValue(b"k", b"v", 1, 1, 1)
    put = messages.event(kv.Event(type=kv.Event.PUT, kv=before))
    assert (put.type, put.prev_kv) == (EventType.PUT, None)
