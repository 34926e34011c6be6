"""Converts Raft's data types to and from the protobuf messages of `raft_v1.proto`.

`*_to_wire` and `*_from_wire` convert to and from a protobuf message, and `encode_*` and `decode_*` to and
from its bytes. The fields are copied one to one, and `model.py` explains each of them.
"""

from collections.abc import Callable

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import (
    AppendRequest,
    AppendResponse,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Heartbeat,
    HeartbeatResponse,
    Message,
    ReadRequest,
    ReadResponse,
    SnapshotChunk,
    SnapshotMetadata,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)

_KINDS = {int(kind): kind for kind in EntryKind}


def _fill_entry(wire: pb.Entry, entry: Entry) -> pb.Entry:
    # Setting the fields in place takes half as long as constructing a message and copying it.
    wire.term = entry.term
    wire.index = entry.index
    wire.data = entry.data
    if entry.kind:
        wire.kind = pb.EntryKind.ValueType(entry.kind.value)
    return wire


def _entry_of(wire: pb.Entry) -> Entry:
    return Entry(wire.term, wire.index, _KINDS[wire.kind], wire.data)


def encode_entry(entry: Entry) -> bytes:
    return _fill_entry(pb.Entry(), entry).SerializeToString()


def decode_entry(data: bytes) -> Entry:
    """Decodes a log entry.

    Raises: ValueError (protobuf's DecodeError is one), KeyError for an unknown kind.
    """
    return _entry_of(pb.Entry.FromString(data))


def encode_hard_state(state: HardState) -> bytes:
    return pb.HardState(term=state.term, vote=state.vote, commit=state.commit).SerializeToString()


def decode_hard_state(data: bytes) -> HardState:
    wire = pb.HardState.FromString(data)
    return HardState(wire.term, wire.vote, wire.commit)


def configuration_to_wire(configuration: Configuration) -> pb.Configuration:
    """Converts a configuration. Member ids are sorted, so that equal configurations have equal bytes."""
    return pb.Configuration(
        voters=sorted(configuration.voters),
        outgoing=sorted(configuration.outgoing),
        learners=sorted(configuration.learners),
        context=configuration.context,
    )


def configuration_from_wire(wire: pb.Configuration) -> Configuration:
    return Configuration(
        frozenset(wire.voters), frozenset(wire.outgoing), frozenset(wire.learners), wire.context
    )


def encode_configuration(configuration: Configuration) -> bytes:
    """Encodes a configuration as the data of a CONFIGURATION entry."""
    return configuration_to_wire(configuration).SerializeToString()


def decode_configuration(data: bytes) -> Configuration:
    """Decodes the data of a CONFIGURATION entry."""
    return configuration_from_wire(pb.Configuration.FromString(data))


def snapshot_metadata_to_wire(metadata: SnapshotMetadata) -> pb.SnapshotMark:
    return pb.SnapshotMark(
        index=metadata.index, term=metadata.term, configuration=configuration_to_wire(metadata.configuration)
    )


def snapshot_metadata_from_wire(wire: pb.SnapshotMark) -> SnapshotMetadata:
    return SnapshotMetadata(wire.index, wire.term, configuration_from_wire(wire.configuration))


def encode_snapshot_metadata(metadata: SnapshotMetadata) -> bytes:
    return snapshot_metadata_to_wire(metadata).SerializeToString()


def decode_snapshot_metadata(data: bytes) -> SnapshotMetadata:
    return snapshot_metadata_from_wire(pb.SnapshotMark.FromString(data))


def message_to_wire(message: Message) -> pb.PeerMessage:
    """Converts a Raft message. Sender and receiver are left out: the gRPC stream identifies them."""
    match message:
        case AppendRequest():
            wire = pb.PeerMessage()
            request = wire.append_request
            request.term = message.term
            request.commit = message.commit
            request.prev_index = message.prev_index
            request.prev_term = message.prev_term
            add = request.entries.add
            for entry in message.entries:
                _fill_entry(add(), entry)
            return wire
        case AppendResponse():
            return pb.PeerMessage(
                append_response=pb.AppendResponse(
                    term=message.term,
                    index=message.index,
                    refused=message.refused,
                    hint_index=message.hint_index,
                    hint_term=message.hint_term,
                )
            )
        case Heartbeat(term=term, commit=commit, round=round_):
            return pb.PeerMessage(heartbeat=pb.Heartbeat(term=term, commit=commit, round=round_))
        case HeartbeatResponse(term=term, round=round_, received=received, stalled=stalled, cold=cold):
            response = pb.HeartbeatResponse(
                term=term, round=round_, received=received, stalled=stalled, cold=cold
            )
            return pb.PeerMessage(heartbeat_response=response)
        case ReadRequest(term=term, id=id_):
            return pb.PeerMessage(read_request=pb.ReadRequest(term=term, id=id_))
        case ReadResponse(term=term, id=id_, index=index):
            return pb.PeerMessage(read_response=pb.ReadResponse(term=term, id=id_, index=index))
        case TimeoutNow(term=term):
            return pb.PeerMessage(timeout_now=pb.TimeoutNow(term=term))
        case VoteRequest() | VoteResponse() | SnapshotChunk() | SnapshotResponse():
            return _vote_or_snapshot_to_wire(message)


def _vote_or_snapshot_to_wire(
    message: VoteRequest | VoteResponse | SnapshotChunk | SnapshotResponse,
) -> pb.PeerMessage:
    match message:
        case VoteRequest():
            return pb.PeerMessage(
                vote_request=pb.VoteRequest(
                    term=message.term,
                    last_index=message.last_index,
                    last_term=message.last_term,
                    pre=message.pre,
                    transfer=message.transfer,
                )
            )
        case VoteResponse(term=term, granted=granted, pre=pre):
            return pb.PeerMessage(vote_response=pb.VoteResponse(term=term, granted=granted, pre=pre))
        case SnapshotChunk():
            return pb.PeerMessage(
                snapshot_chunk=pb.SnapshotChunk(
                    term=message.term,
                    mark=snapshot_metadata_to_wire(message.metadata),
                    sequence=message.sequence,
                    data=message.data,
                    last=message.last,
                    stream=message.stream,
                )
            )
        case SnapshotResponse():
            return pb.PeerMessage(
                snapshot_response=pb.SnapshotResponse(
                    term=message.term,
                    index=message.index,
                    received=message.received,
                    done=message.done,
                    stream=message.stream,
                    refused=message.refused,
                )
            )


def message_from_wire(wire: pb.PeerMessage, frm: int, to: int) -> Message | None:
    """Converts a received message. Returns None if `_FROM_WIRE` has no converter for its type.

    pb.PeerMessage also carries messages that are not part of Raft, such as latency probes.
    """
    field_name = wire.WhichOneof("message")
    if field_name is None:
        return None
    convert = _FROM_WIRE.get(field_name)
    return convert(getattr(wire, field_name), frm, to) if convert else None


def _append_request(wire: pb.AppendRequest, frm: int, to: int) -> Message:
    entries = [_entry_of(entry) for entry in wire.entries]
    return AppendRequest(frm, to, wire.term, wire.prev_index, wire.prev_term, entries, wire.commit)


def _append_response(wire: pb.AppendResponse, frm: int, to: int) -> Message:
    return AppendResponse(frm, to, wire.term, wire.index, wire.refused, wire.hint_index, wire.hint_term)


def _snapshot_chunk(wire: pb.SnapshotChunk, frm: int, to: int) -> Message:
    metadata = snapshot_metadata_from_wire(wire.mark)
    return SnapshotChunk(frm, to, wire.term, metadata, wire.sequence, wire.data, wire.last, wire.stream)


def _snapshot_response(wire: pb.SnapshotResponse, frm: int, to: int) -> Message:
    return SnapshotResponse(
        frm, to, wire.term, wire.index, wire.received, wire.done, wire.stream, wire.refused
    )


def _vote_request(wire: pb.VoteRequest, frm: int, to: int) -> Message:
    return VoteRequest(frm, to, wire.term, wire.last_index, wire.last_term, wire.pre, wire.transfer)


# The converter for each field of the oneof in pb.PeerMessage. Each takes that field's value, `frm` and `to`.
_FROM_WIRE: dict[str, Callable[..., Message]] = {
    "append_request": _append_request,
    "append_response": _append_response,
    "heartbeat": lambda wire, frm, to: Heartbeat(frm, to, wire.term, wire.commit, wire.round),
    "heartbeat_response": lambda wire, frm, to: HeartbeatResponse(
        frm, to, wire.term, wire.round, wire.received, wire.stalled, wire.cold
    ),
    "vote_request": _vote_request,
    "vote_response": lambda wire, frm, to: VoteResponse(frm, to, wire.term, wire.granted, wire.pre),
    "snapshot_chunk": _snapshot_chunk,
    "snapshot_response": _snapshot_response,
    "read_request": lambda wire, frm, to: ReadRequest(frm, to, wire.term, wire.id),
    "read_response": lambda wire, frm, to: ReadResponse(frm, to, wire.term, wire.id, wire.index),
    "timeout_now": lambda wire, frm, to: TimeoutNow(frm, to, wire.term),
}
