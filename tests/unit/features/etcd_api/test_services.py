"""Corner cases of etcd's services, called without a server."""

import asyncio
import random

import pytest

from orchestra.aio.rpc.contract import Aborted
from orchestra.features.etcd_api.errors import EtcdError
from orchestra.features.etcd_api.handlers import CHECK_SECONDS, MethodFactory
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.lease import LeaseService
from orchestra.features.etcd_api.maintenance import MaintenanceService
from orchestra.pb import etcd_cluster_pb2, etcd_rpc_pb2
from orchestra.security.access.calls import CALLER, Caller
from orchestra.security.auth.model import User
from orchestra.store.mvcc.model import Put, Txn
from tests.unit.features.etcd_api.single_member import MEMBER_ID, SingleMember


async def test_moving_the_leader_needs_a_target():
    member = SingleMember()
    with pytest.raises(EtcdError, match="bad leader transferee"):
        await MaintenanceService(member, HeaderFactory(member)).move_leader(
            etcd_cluster_pb2.MoveLeaderRequest()
        )


class LeaderRequiringCall:
    """The gRPC context of a stream with etcd's option "require leader", whose client sends nothing."""

    def invocation_metadata(self):
        return (("hasleader", "true"),)

    async def read(self):
        await asyncio.Event().wait()

    async def abort(self, code, details):
        raise Aborted(code, details)


async def test_a_stream_after_an_outage_survives_a_short_election():
    member = SingleMember()
    factory = MethodFactory(member)
    keep_alive = factory._wrap_stream(LeaseService(member, HeaderFactory(member), random.Random()).keep_alive)

    async def stream_without_leader(checks):
        member.member_status.leader = MEMBER_ID
        stream = asyncio.create_task(keep_alive(None, LeaderRequiringCall()))
        await asyncio.sleep(0)
        member.member_status.leader = 0
        await asyncio.sleep(checks * CHECK_SECONDS)
        return stream

    watching = asyncio.create_task(factory.watch_leader())
    assert "no leader" in str((await stream_without_leader(5)).exception())
    stream = await stream_without_leader(1.5)
    assert not stream.done()
    stream.cancel()
    watching.cancel()


async def test_a_lease_that_is_revoked_during_authorization_has_no_time_to_live():
    member = SingleMember()
    lease = await member.store.lease_grant(60)
    await member.store.txn(Txn(success=[Put(b"k", b"", lease=lease)]))

    class SlowlyAuthorizedCaller(Caller):
        user = User("ada")

        async def require(self, attributes):
            await asyncio.sleep(2)

    CALLER.set(SlowlyAuthorizedCaller())
    service = LeaseService(member, HeaderFactory(member), random.Random())
    call = asyncio.create_task(service.time_to_live(etcd_rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True)))
    await asyncio.sleep(1)
    await member.store.lease_revoke(lease)
    assert (await call).TTL == -1
