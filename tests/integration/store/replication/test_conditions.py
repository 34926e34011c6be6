"""What a member says of another one that it cannot reach over the network."""

from orchestra.hosts.local.addresses import free_port
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.replication.health import diagnose_silent_member
from orchestra.store.replication.network.grpc_transport import GrpcTransport
from orchestra.store.replication.network.hello import ask_hello


async def test_an_unreachable_member_and_a_starting_one_are_distinguished() -> None:
    links, port = GrpcTransport(lambda: pb.HelloResponse(cluster="c", member=2)), free_port()
    there, nowhere = f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}"
    await links.listen(there)
    try:
        answers = await ask_hello([there, nowhere], cluster="c")
        assert diagnose_silent_member(2, there, answers[there]).reason == "NotFollowing"
        condition = diagnose_silent_member(2, nowhere, answers[nowhere])
        assert condition.reason == "Unreachable"
        assert condition.problem == f"{nowhere}: connection refused"
        other = await ask_hello([there], cluster="another")
        assert diagnose_silent_member(2, there, other[there]).reason == "OtherCluster"
    finally:
        await links.close()
