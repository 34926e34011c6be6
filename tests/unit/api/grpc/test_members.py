"""The gRPC API's calls about the members of the Raft group."""

import pytest

from orchestra.api.grpc.members import Members
from orchestra.base.errors import NotFound
from orchestra.pb import api_v1_pb2 as api
from tests.unit.features.etcd_api.single_member import SingleMember


async def test_an_empty_name_does_not_match_a_member_without_a_name() -> None:
    member = SingleMember()
    # As `etcdctl member add` does.
    await member.add_member("", ("127.0.0.1:2381",), learner=False)
    with pytest.raises(NotFound):
        await Members(member, None).remove(api.MemberRequest())  # type: ignore[arg-type]
    assert len(member.members) == 2
