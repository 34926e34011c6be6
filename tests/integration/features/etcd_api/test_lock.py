"""Locks whose lease expires while they are waited for."""

from collections.abc import AsyncIterator

import grpc.aio
import pytest

from orchestra.features.etcd_api.server import EtcdServer
from orchestra.pb import etcd_lock_pb2 as lock_pb
from orchestra.pb import etcd_lock_pb2_grpc as lock_grpc
from orchestra.store.mvcc.model import Range
from tests.unit.features.etcd_api.single_member import SingleMember
from tests.waiting import until


@pytest.fixture
def member() -> SingleMember:
    return SingleMember()


@pytest.fixture
async def channel(member: SingleMember) -> AsyncIterator[grpc.aio.Channel]:
    server = EtcdServer(member)
    port = await server.start("127.0.0.1:0")
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield channel
    await server.stop(0)


async def waits(member: SingleMember, keys: int) -> None:
    """Waits until the queue has so many keys."""
    await until(lambda: member.store.range(Range(b"lock/", b"lock0")), lambda found: found.count == keys)


async def test_a_waiter_whose_lease_expires_does_not_get_the_lock(
    channel: grpc.aio.Channel, member: SingleMember
) -> None:
    stub = lock_grpc.LockStub(channel)
    first = await stub.Lock(lock_pb.LockRequest(name=b"lock"))
    lease = await member.store.lease_grant(60)
    second = stub.Lock(lock_pb.LockRequest(name=b"lock", lease=lease))
    await waits(member, 2)
    await member.store.lease_revoke(lease)
    await stub.Unlock(lock_pb.UnlockRequest(key=first.key))
    third = stub.Lock(lock_pb.LockRequest(name=b"lock"))
    with pytest.raises(grpc.aio.AioRpcError, match="mutex: session is expired"):
        await second
    await third
