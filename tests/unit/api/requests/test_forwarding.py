"""What the leader answers to a call that it cannot serve yet."""

from types import SimpleNamespace

import pytest

from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver.guarded_store import WriteBarrier
from orchestra.base.errors import Unavailable
from orchestra.features.diagnosis.api.service import INSIGHT
from orchestra.hosts.fleet.cluster_client import is_busy
from orchestra.pb.insight_v1_pb2 import Ref
from orchestra.store.kv.election import Leader

FROM_FOLLOWER = SimpleNamespace(invocation_metadata=lambda: [(FORWARDED_BY, "m2")])


@pytest.mark.parametrize("context", [None, FROM_FOLLOWER])
@pytest.mark.parametrize(
    ("hindrance", "message"),
    [("", "has just become the leader"), ("m3 is down", "nothing is written or scheduled yet: m3 is down")],
)
async def test_a_leader_says_why_it_is_not_ready(context, hindrance, message):
    forwarding = Forwarding("m1", lambda: Leader("m1", "127.0.0.1:7170"), hindrance=lambda: hindrance)
    with pytest.raises(Unavailable, match=message) as refusal:
        await forwarding.unary(INSIGHT, "Why", Ref(), context)
    assert is_busy(str(refusal.value)), "`fleet upgrade` would roll back instead of waiting"


async def test_fleet_waits_for_a_master_that_holds_back_a_write():
    with pytest.raises(Unavailable, match="m3 is down") as refusal:
        await WriteBarrier("m3 is down").wait(seconds=0)
    assert is_busy(str(refusal.value))
