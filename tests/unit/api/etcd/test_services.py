"""Corner cases of etcd's services, called without a server."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from orchestra.api.etcd.errors import EtcdError
from orchestra.api.etcd.handlers import CHECK_SECONDS, MethodFactory
from orchestra.api.etcd.header import HeaderFactory
from orchestra.api.etcd.lease import LeaseService
from orchestra.api.etcd.maintenance import MaintenanceService
from orchestra.pb import etcd_cluster_pb2, etcd_rpc_pb2
from tests.unit.api.etcd.single_member import MEMBER_ID, SingleMember


async def test_a_stream_after_an_outage_survives_a_short_election():
    member = SingleMember()
    factory = MethodFactory(member)
    watching = asyncio.create_task(factory.watch_leader())
    context = Mock(invocation_metadata=lambda: [("hasleader", "true")], abort=AsyncMock())
    call = factory._wrap_stream(lambda *_: asyncio.Event().wait())
    for checks, is_ended in ((5, True), (1.5, False)):
        member.member_status.leader = MEMBER_ID
        stream = asyncio.create_task(call(None, context))
        await asyncio.sleep(0)
        member.member_status.leader = 0
        await asyncio.sleep(checks * CHECK_SECONDS)
        assert stream.done() == is_ended
    stream.cancel()
    watching.cancel()


async def test_a_lease_that_is_revoked_during_authorization_has_no_time_to_live():
    member = SingleMember()
    lease = await member.store.lease_grant(60)
    service = LeaseService(member, HeaderFactory(member), Mock())
    service._authorize_keys = lambda *_: member.store.lease_revoke(lease)
    response = await service.time_to_live(etcd_rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True))
    assert response.TTL == -1


async def test_moving_the_leader_needs_a_target():
    member = SingleMember()
    with pytest.raises(EtcdError, match="bad leader transferee"):
        await MaintenanceService(member, HeaderFactory(member)).move_leader(
            etcd_cluster_pb2.MoveLeaderRequest()
        )
