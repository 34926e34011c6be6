"""Converts the messages between the members of the store's Raft group to and from protobuf.

This module converts the types of `messages.py`, and leaves Raft's own messages to
`orchestra.store.raft.encoding`. The member ids of the sender and the receiver are not encoded, because the
gRPC stream identifies them. Some protobuf fields keep older names for compatibility, such as `life` for
`incarnation`. `Busy` is not encoded here, because it is sent in a separate RPC instead of on the stream.
"""

from collections.abc import Sequence

from orchestra.base.errors import BadRequest
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.encoding import message_from_wire, message_to_wire
from orchestra.store.replication.network.messages import (
    Busy,
    LatencyEcho,
    LatencyProbe,
    LeaderRequest,
    LeaderResponse,
    PeerMessage,
    Propose,
    ProposeRefused,
)


def encode(messages: Sequence[PeerMessage]) -> bytes:
    """Encodes a batch of messages as a serialized pb.PeerMessages."""
    return pb.PeerMessages(messages=[_to_wire(message) for message in messages]).SerializeToString()


def decode(messages: pb.PeerMessages, frm: int, to: int) -> list[PeerMessage]:
    """Decodes a batch from one peer. It skips message types that this version does not know.

    Raises: BadRequest for a log entry of an unknown kind.
    """
    decoded = (_from_wire(message, frm, to) for message in messages.messages)
    try:
        return [message for message in decoded if message is not None]
    except KeyError as unknown:
        raise BadRequest(f"this master knows no log entries of kind {unknown}: upgrade it") from None


def _to_wire(message: PeerMessage) -> pb.PeerMessage:
    match message:
        case Propose():
            proposals = [
                pb.Proposal(sequence=sequence, command=command)
                for sequence, command in zip(message.sequences, message.commands, strict=True)
            ]
            return pb.PeerMessage(
                propose=pb.Propose(
                    term=message.term,
                    settled=message.lowest_pending_sequence,
                    proposals=proposals,
                    life=message.incarnation,
                )
            )
        case ProposeRefused():
            return pb.PeerMessage(
                propose_refused=pb.ProposeRefused(
                    term=message.term, sequences=message.sequences, busy=message.busy
                )
            )
        case LeaderRequest():
            return pb.PeerMessage(ask=message.question)
        case LeaderResponse():
            return pb.PeerMessage(answer=message.answer)
        case LatencyProbe():
            return pb.PeerMessage(probe=pb.Probe(sent_us=message.sent_us, distance_us=message.latency_us))
        case LatencyEcho():
            return pb.PeerMessage(
                echo=pb.Probe(
                    sent_us=message.sent_us,
                    distance_us=message.latency_us,
                    slow_write_ms=message.slow_write_ms,
                )
            )
        case Busy():
            raise AssertionError("Busy is sent as a separate RPC, never on the stream")
        case _:
            return message_to_wire(message)


def _from_wire(message: pb.PeerMessage, frm: int, to: int) -> PeerMessage | None:
    match message.WhichOneof("message"):
        case "propose":
            propose = message.propose
            return Propose(
                frm=frm,
                to=to,
                term=propose.term,
                lowest_pending_sequence=propose.settled,
                sequences=[proposal.sequence for proposal in propose.proposals],
                commands=[proposal.command for proposal in propose.proposals],
                incarnation=propose.life,
            )
        case "propose_refused":
            refused = message.propose_refused
            return ProposeRefused(
                frm=frm, to=to, term=refused.term, sequences=list(refused.sequences), busy=refused.busy
            )
        case "ask":
            return LeaderRequest(frm=frm, to=to, question=message.ask)
        case "answer":
            return LeaderResponse(frm=frm, to=to, answer=message.answer)
        case "probe":
            return LatencyProbe(frm, to, message.probe.sent_us, message.probe.distance_us)
        case "echo":
            return LatencyEcho(
                frm, to, message.echo.sent_us, message.echo.distance_us, message.echo.slow_write_ms
            )
        case None:
            return None
        case _:
            return message_from_wire(message, frm, to)
