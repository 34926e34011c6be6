"""The server's responses about members, leases and alarms, and the end of streams."""

import asyncio
from collections.abc import AsyncIterator
from hashlib import sha256

import grpc
import grpc.aio
import pytest

from orchestra.features.etcd_api.server import EtcdServer
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from orchestra.pb import etcd_cluster_pb2_grpc as cluster_grpc
from orchestra.pb import etcd_lock_pb2 as lock_pb
from orchestra.pb import etcd_lock_pb2_grpc as lock_grpc
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.pb import etcd_rpc_pb2_grpc as rpc
from tests.unit.features.etcd_api.single_member import MEMBER_ID, SingleMember
from tests.waiting import DEADLINE_SECONDS

PUT = pb.PutRequest(key=b"a", value=b"1")


@pytest.fixture
def member() -> SingleMember:
    return SingleMember()


@pytest.fixture
async def server(member: SingleMember) -> AsyncIterator[EtcdServer]:
    made = EtcdServer(member)
    yield made
    await made.stop(0)


@pytest.fixture
async def channel(server: EtcdServer) -> AsyncIterator[grpc.aio.Channel]:
    port = await server.start("127.0.0.1:0")
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as opened:
        yield opened


async def failure(call: "grpc.aio.Call") -> tuple[grpc.StatusCode, str]:
    return await call.code(), await call.details()


async def test_a_header_has_cluster_member_and_term(channel: grpc.aio.Channel, member: SingleMember) -> None:
    header = (await rpc.KVStub(channel).Put(PUT)).header
    assert (header.cluster_id, header.member_id) == (member.member_status.cluster, MEMBER_ID)
    assert (header.revision, header.raft_term) == (2, 7)
    member.member_status.term = 8
    assert (await rpc.KVStub(channel).Put(PUT)).header.raft_term == 8


async def test_members_have_urls(channel: grpc.aio.Channel) -> None:
    stub = cluster_grpc.ClusterStub(channel)
    (only,) = (await stub.MemberList(cluster_pb.MemberListRequest(linearizable=True))).members
    assert (only.ID, only.name) == (MEMBER_ID, "m1")
    assert list(only.peerURLs) == ["http://127.0.0.1:2380"]
    assert list(only.clientURLs) == ["http://127.0.0.1:2379"]


async def test_a_member_is_added_changed_and_removed(channel: grpc.aio.Channel, member: SingleMember) -> None:
    stub = cluster_grpc.ClusterStub(channel)
    url = "http://127.0.0.1:1"
    added = await stub.MemberAdd(cluster_pb.MemberAddRequest(peerURLs=[url], isLearner=True))
    assert (added.member.ID, added.member.isLearner, len(added.members)) == (5, True, 2)
    again = stub.MemberAdd(cluster_pb.MemberAddRequest(peerURLs=[url], isLearner=True))
    assert (await failure(again))[1] == "etcdserver: too many learner members in cluster"
    await stub.MemberUpdate(cluster_pb.MemberUpdateRequest(ID=5, peerURLs=["http://127.0.0.1:2"]))
    assert member.members[1].peer_addresses == ["127.0.0.1:2"]
    left = await stub.MemberRemove(cluster_pb.MemberRemoveRequest(ID=5))
    assert len(left.members) == 1


async def test_only_the_leader_hands_over(channel: grpc.aio.Channel, member: SingleMember) -> None:
    stub = cluster_grpc.MaintenanceStub(channel)
    await stub.MoveLeader(cluster_pb.MoveLeaderRequest(targetID=5))
    assert member.moved_to == 5
    member.member_status.leader = 5
    refused = stub.MoveLeader(cluster_pb.MoveLeaderRequest(targetID=5))
    assert (await failure(refused)) == (grpc.StatusCode.FAILED_PRECONDITION, "etcdserver: not leader")


async def test_errors_of_an_unavailable_store(channel: grpc.aio.Channel, member: SingleMember) -> None:
    await member.store.close()
    error = await failure(rpc.KVStub(channel).Put(PUT))
    assert error == (grpc.StatusCode.UNAVAILABLE, "etcdserver: request timed out")
    member.member_status.leader = 0
    error = await failure(rpc.KVStub(channel).Put(PUT))
    assert error == (grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")


async def test_streams_that_require_a_leader_end_without_one(
    channel: grpc.aio.Channel, member: SingleMember
) -> None:
    metadata = (("hasleader", "true"),)
    stream = rpc.WatchStub(channel).Watch(metadata=metadata)
    await stream.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")))
    assert (await stream.read()).created
    other = rpc.WatchStub(channel).Watch()
    await other.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")))
    assert (await other.read()).created
    member.member_status.leader = 0
    async with asyncio.timeout(DEADLINE_SECONDS):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stream.read()
    assert caught.value.details() == "etcdserver: no leader"
    with pytest.raises(grpc.aio.AioRpcError, match="etcdserver: no leader"):
        await rpc.KVStub(channel).Put(pb.PutRequest(key=b"b"), metadata=metadata)
    refused = rpc.WatchStub(channel).Watch(metadata=metadata)
    assert (await failure(refused))[1] == "etcdserver: no leader"
    assert not other.done()


async def test_stopping_ends_streams(channel: grpc.aio.Channel, server: EtcdServer) -> None:
    stream = rpc.WatchStub(channel).Watch()
    await stream.write(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")))
    await stream.read()
    await server.stop(30)
    assert await failure(stream) == (grpc.StatusCode.UNAVAILABLE, "etcdserver: server stopped")


async def test_a_cancelled_lock_request_leaves_no_key(
    channel: grpc.aio.Channel, member: SingleMember
) -> None:
    stub = lock_grpc.LockStub(channel)
    first = await stub.Lock(lock_pb.LockRequest(name=b"lock"))
    waiting = stub.Lock(lock_pb.LockRequest(name=b"lock"))
    with member.store.watch(b"lock/", b"lock0", start_revision=1) as watch:
        async with asyncio.timeout(DEADLINE_SECONDS):
            keys: set[bytes] = set()
            async for batch in watch:
                keys |= {event.kv.key for event in batch.events}
                if len(keys) == 2:
                    waiting.cancel()
                if any(event.kv.version == 0 for event in batch.events):
                    break
    left = await rpc.KVStub(channel).Range(pb.RangeRequest(key=b"lock/", range_end=b"lock0"))
    assert [kv.key for kv in left.kvs] == [first.key]


async def test_leases_expire_and_return_their_remaining_time(
    channel: grpc.aio.Channel, member: SingleMember
) -> None:
    stub = rpc.LeaseStub(channel)
    lease = (await stub.LeaseGrant(pb.LeaseGrantRequest(TTL=30))).ID
    assert lease > 1 << 32
    await rpc.KVStub(channel).Put(pb.PutRequest(key=b"k", lease=lease))
    member.clock.advance(20)
    left = await stub.LeaseTimeToLive(pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
    assert (left.TTL, left.grantedTTL, list(left.keys)) == (10, 30, [b"k"])
    alive = stub.LeaseKeepAlive()
    await alive.write(pb.LeaseKeepAliveRequest(ID=lease))
    assert (await alive.read()).TTL == 30
    member.clock.advance(31)
    await member.store.expire_due()
    await alive.write(pb.LeaseKeepAliveRequest(ID=lease))
    assert (await alive.read()).TTL == 0
    assert (await stub.LeaseTimeToLive(pb.LeaseTimeToLiveRequest(ID=lease))).TTL == -1
    alive.cancel()


async def test_a_snapshot_has_whole_pages_and_a_digest(channel: grpc.aio.Channel) -> None:
    call = cluster_grpc.MaintenanceStub(channel).Snapshot(cluster_pb.SnapshotRequest())
    *blobs, digest = [response.blob async for response in call]
    data = b"".join(blobs)
    assert len(data) == -(-70_103 // 512) * 512
    assert digest == sha256(data).digest()


async def test_before_the_first_compaction_revision_0_is_compacted(
    channel: grpc.aio.Channel, member: SingleMember
) -> None:
    stub = rpc.KVStub(channel)
    await stub.Put(PUT)
    assert (await stub.Compact(pb.CompactionRequest())).header.revision == 2
    await stub.Compact(pb.CompactionRequest(revision=2))
    refused = stub.Compact(pb.CompactionRequest())
    assert (await failure(refused))[0] == grpc.StatusCode.OUT_OF_RANGE


async def test_an_alarm_response_has_a_header(channel: grpc.aio.Channel) -> None:
    stub = cluster_grpc.MaintenanceStub(channel)
    activate = cluster_pb.AlarmRequest.ACTIVATE
    raised = await stub.Alarm(cluster_pb.AlarmRequest(action=activate, alarm=cluster_pb.NOSPACE))
    assert (raised.header.revision, len(raised.alarms)) == (1, 1)
    assert not (await stub.Alarm(cluster_pb.AlarmRequest(action=activate, alarm=cluster_pb.NONE))).alarms


async def test_an_undecodable_request_gets_etcds_error(channel: grpc.aio.Channel) -> None:
    for method in ("KV/Put", "KV/Txn", "KV/Range", "Lease/LeaseGrant", "Cluster/MemberRemove"):
        call = channel.unary_unary(f"/etcdserverpb.{method}")(b"\xff\xff")
        assert (await failure(call))[0] == grpc.StatusCode.INTERNAL
    for request in (b"\x18\x64", b"\x08\x07"):
        call = channel.unary_unary("/etcdserverpb.Maintenance/Alarm")(request)
        assert (await failure(call))[0] == grpc.StatusCode.INVALID_ARGUMENT
