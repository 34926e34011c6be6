"""Conditions of members, found from the answers at their addresses."""

from orchestra.base.errors import PreconditionFailed, Unavailable
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.health import diagnose_silent_member

AT = "10.0.0.2:7071"


def test_a_members_own_condition_is_reported() -> None:
    full = pb.HelloResponse(cluster="c", member=2, reason="DiskFull", problem="no space left")
    assert diagnose_silent_member(2, AT, full).reason == "DiskFull"
    assert diagnose_silent_member(2, AT, full).problem == "no space left"
    assert diagnose_silent_member(2, AT, pb.HelloResponse(cluster="c", member=2)).reason == "NotFollowing"


def test_another_member_at_the_address_is_reported() -> None:
    assert diagnose_silent_member(2, AT, pb.HelloResponse(cluster="c", member=3)).reason == "OtherMember"
    assert "without data" in diagnose_silent_member(2, AT, pb.HelloResponse()).problem
    assert diagnose_silent_member(2, AT, PreconditionFailed("another one")).reason == "OtherCluster"
    assert (
        diagnose_silent_member(2, AT, Unavailable("this master is still opening its store")).reason
        == "Starting"
    )
