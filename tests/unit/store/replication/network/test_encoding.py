"""Messages between members survive encoding, in order."""

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import AppendRequest, Entry, EntryKind, Heartbeat
from orchestra.store.replication.network.encoding import decode, encode
from orchestra.store.replication.network.messages import (
    LatencyEcho,
    LatencyProbe,
    LeaderRequest,
    LeaderResponse,
    PeerMessage,
    Propose,
    ProposeRefused,
)

FRM, TO = 2**63 + 5, 7
MESSAGES: list[PeerMessage] = [
    Propose(
        FRM,
        TO,
        term=3,
        lowest_pending_sequence=2**63,
        sequences=[2**63, 2**63 + 1],
        commands=[b"a", b""],
        incarnation=2**62,
    ),
    ProposeRefused(FRM, TO, term=3, sequences=[1, 2], busy=True),
    LeaderRequest(FRM, TO, pb.Ask(id=9, keep_alive=-4)),
    LeaderResponse(FRM, TO, pb.Answer(id=9, refusal="LeaseNotFound", message="gone", number=-1)),
    LatencyProbe(FRM, TO, 12_345_678, 200_000),
    LatencyEcho(FRM, TO, 12_345_678, 0),
    AppendRequest(FRM, TO, 3, 1, 2, [Entry(3, 2, EntryKind.NORMAL, b"x")], 1),
    Heartbeat(FRM, TO, 3, 1, round=4),
]


def test_messages_survive_encoding() -> None:
    assert decode(pb.PeerMessages.FromString(encode(MESSAGES)), FRM, TO) == MESSAGES


def test_unknown_messages_are_dropped() -> None:
    assert decode(pb.PeerMessages(messages=[pb.PeerMessage()]), FRM, TO) == []
