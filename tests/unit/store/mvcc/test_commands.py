"""check_known accepts what decode does."""

import pytest

from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.pb import store_v1_pb2 as pb
from orchestra.store.mvcc.commands import Compact, LeaseGrant, check_decodable, encode, put_command
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Range, Txn


def test_check_known_accepts_every_command() -> None:
    inner = Txn(
        (Compare(b"k", CompareTarget.MOD, CompareResult.EQUAL, 1),), (Put(b"a", b"1"),), (Range(b"b"),)
    )
    commands = (inner, Txn((), (Put(b"a", b"1"), Put(b"b", b"2"))), Txn((), (inner,)), LeaseGrant(1, 2))
    for command in (*map(encode, (*commands, Compact(3))), put_command(b""), encode(Txn())):
        check_decodable(command)
    check_decodable(put_command(etcd.PutRequest(key=b"k", value=b"v").SerializeToString()))


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"", id="nothing"),
        pytest.param(b"\xff", id="no message"),
        pytest.param(b"\x7a\x00", id="another kind of command"),
        pytest.param(b"\x0a\x04\x12\x02\x7a\x00", id="another kind of operation"),
        pytest.param(b"\x0a\x08\x12\x06\x22\x04\x1a\x02\x7a\x00", id="deep within"),
    ],
)
def test_check_known_refuses_unknown_commands(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"command|operation"):
        check_decodable(data)


@pytest.mark.parametrize(
    "command",
    [
        pb.Command(txn={"compare": [{"target": 99}]}),
        pb.Command(txn={"compare": [{"result": 99}]}),
        pb.Command(txn={"failure": [{"range": {"sort_order": 99}}]}),
        pb.Command(txn={"success": [{"range": {"sort_target": 99}}]}),
        pb.Command(alarm_activate={"alarm": 99}),
        pb.Command(txn={"compare": [{"target": -99}]}),
        pb.Command(txn={"success": [{"range": {"sort_order": -1}}]}),
        pb.Command(alarm_deactivate={"alarm": -99}),
    ],
)
def test_unknown_enum_values_are_refused(command: pb.Command) -> None:
    with pytest.raises(ValueError, match="does not know"):
        check_decodable(command.SerializeToString())
