"""Messages between members, beside Raft's own: proposals and requests for the leader, and latency probes."""

from collections.abc import Sequence

from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import Message


@dataclass(frozen=True, slots=True)
class Propose:
    """Commands for the leader of `term`; no other leader takes them, so none is applied twice.

    sequences: one for each command, ascending. A member never uses one again, not even after a restart.
    settled: the sender does not send lower sequences of this life again. life: identifies a start of the
    sender.
    """

    frm: int
    to: int
    term: int
    settled: int
    sequences: Sequence[int]
    commands: Sequence[bytes]
    life: int


@dataclass(frozen=True, slots=True)
class ProposeRefused:
    """The leader did not take these commands. busy: too many entries are pending; send them again in a
    moment.

    A member that does not lead that term does not answer, because the leader may have taken an earlier copy.
    The sender knows when it applies an entry of a later term.
    """

    frm: int
    to: int
    term: int
    sequences: Sequence[int]
    busy: bool


@dataclass(frozen=True, slots=True)
class Ask:
    """A request to the leader, see `LeaderClient`."""

    frm: int
    to: int
    question: pb.Ask


@dataclass(frozen=True, slots=True)
class Answer:
    """The leader's answer to an Ask."""

    frm: int
    to: int
    answer: pb.Answer


@dataclass(frozen=True, slots=True)
class Probe:
    """Measures the round trip to a peer.

    sent_us: by the sender's clock. latency_us: the sender's quorum latency, see `LeaderPlacement`; 0 if
    unknown.
    """

    frm: int
    to: int
    sent_us: int
    latency_us: int


@dataclass(frozen=True, slots=True)
class Echo:
    """The answer to a Probe. sent_us: of the probe. latency_us: the quorum latency of the member that
    answers. slow_write_ms: its longest recent write of the log, if its disk is slow; else 0.
    """

    frm: int
    to: int
    sent_us: int
    latency_us: int
    slow_write_ms: int = 0


@dataclass(frozen=True, slots=True)
class Busy:
    """The sender lives, but its loop is late. It is sent by a `StandIn`, never over a link."""

    frm: int
    to: int
    term: int


PeerMessage = Message | Propose | ProposeRefused | Ask | Answer | Probe | Echo | Busy
