"""Encodes the messages between members."""

from collections.abc import Sequence

from orchestra.base.errors import BadRequest
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.encoding import message_from_wire, message_to_wire
from orchestra.store.replication.network.messages import (
    Answer,
    Ask,
    Busy,
    Echo,
    PeerMessage,
    Probe,
    Propose,
    ProposeRefused,
)


def encode(messages: Sequence[PeerMessage]) -> bytes:
    """Encodes a pb.PeerMessages."""
    return pb.PeerMessages(messages=[_to_wire(message) for message in messages]).SerializeToString()


def decode(messages: pb.PeerMessages, frm: int, to: int) -> list[PeerMessage]:
    """The messages of one peer, without those of unknown types. Raises: BadRequest."""
    found = (_from_wire(message, frm, to) for message in messages.messages)
    try:
        return [message for message in found if message is not None]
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
                    term=message.term, settled=message.settled, proposals=proposals, life=message.life
                )
            )
        case ProposeRefused():
            return pb.PeerMessage(
                propose_refused=pb.ProposeRefused(
                    term=message.term, sequences=message.sequences, busy=message.busy
                )
            )
        case Ask():
            return pb.PeerMessage(ask=message.question)
        case Answer():
            return pb.PeerMessage(answer=message.answer)
        case Probe():
            return pb.PeerMessage(probe=pb.Probe(sent_us=message.sent_us, distance_us=message.latency_us))
        case Echo():
            return pb.PeerMessage(
                echo=pb.Probe(
                    sent_us=message.sent_us,
                    distance_us=message.latency_us,
                    slow_write_ms=message.slow_write_ms,
                )
            )
        case Busy():
            raise AssertionError("Busy is a call of its own")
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
                settled=propose.settled,
                sequences=[proposal.sequence for proposal in propose.proposals],
                commands=[proposal.command for proposal in propose.proposals],
                life=propose.life,
            )
        case "propose_refused":
            refused = message.propose_refused
            return ProposeRefused(
                frm=frm, to=to, term=refused.term, sequences=list(refused.sequences), busy=refused.busy
            )
        case "ask":
            return Ask(frm=frm, to=to, question=message.ask)
        case "answer":
            return Answer(frm=frm, to=to, answer=message.answer)
        case "probe":
            return Probe(frm, to, message.probe.sent_us, message.probe.distance_us)
        case "echo":
            return Echo(frm, to, message.echo.sent_us, message.echo.distance_us, message.echo.slow_write_ms)
        case None:
            return None
        case _:
            return message_from_wire(message, frm, to)
