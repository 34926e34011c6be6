"""The messages between the members of the store's Raft group, other than those of Raft itself.

They forward writes and other requests to the leader, and measure latency. In each, `frm` ("from") and `to`
are the member ids of the sender and the receiver.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import Message


@dataclass(frozen=True, slots=True)
class Propose:
    """Commands (encoded writes to the store) that a follower forwards to the leader, for the Raft log."""

    frm: int
    to: int
    # Only the leader of this term accepts the commands, so that two leaders cannot both append one.
    term: int
    # The sender will never resend a command with a lower sequence number than this. So the leader can drop
    # the lower numbers from the set with which it detects duplicates.
    lowest_pending_sequence: int
    # One sequence number for each command. A member never reuses a number, not even after a restart.
    sequences: Sequence[int]
    commands: Sequence[bytes]
    # A random number that identifies this run of the sender's process. The leader tracks the sequence numbers
    # of each run separately.
    incarnation: int


@dataclass(frozen=True, slots=True)
class ProposeRefused:
    """The leader has not appended the commands of a Propose, and the follower should resend them shortly.

    Only the leader of the Propose's term sends this, because only it knows whether it has appended the same
    commands before. Any other member ignores the Propose. The follower then learns the outcome from the Raft
    log: a command that was not applied before the first entry of a later term will never be applied.
    """

    frm: int
    to: int
    term: int
    sequences: Sequence[int]
    # Whether the leader has refused because it has too many uncommitted entries, or is transferring its
    # leadership. At present it refuses for no other reason, so this is always True.
    busy: bool


@dataclass(frozen=True, slots=True)
class LeaderRequest:
    """A request that only the leader can answer.

    It renews or inspects one of the store's leases, changes the group's members, or transfers the leadership.
    """

    frm: int
    to: int
    question: pb.Ask


@dataclass(frozen=True, slots=True)
class LeaderResponse:
    """The leader's answer to a LeaderRequest."""

    frm: int
    to: int
    answer: pb.Answer


@dataclass(frozen=True, slots=True)
class LatencyProbe:
    """Measures the round-trip time to a peer, to find the member that is best placed to lead."""

    frm: int
    to: int
    # When it was sent, in microseconds of the sender's monotonic clock.
    sent_us: int
    # The sender's quorum latency, or 0 if unknown: the time that it needs to hear back from a majority, which
    # includes itself. With three voters, that is the round-trip time to the nearer of the other two.
    latency_us: int


@dataclass(frozen=True, slots=True)
class LatencyEcho:
    """The answer to a LatencyProbe."""

    frm: int
    to: int
    # Copied from the probe.
    sent_us: int
    # The quorum latency of the member that answers, or 0 if unknown.
    latency_us: int
    # How long the answering member's slowest write to its Raft log took in the last minute. It is 0 if all
    # those writes took less than a second. The leader uses it to report which followers have a slow disk.
    slow_write_ms: int = 0


@dataclass(frozen=True, slots=True)
class Busy:
    """The sender is alive in `term`, but its event loop is too overloaded for heartbeats.

    The receiver then starts no election because of the sender's silence. The message arrives as a separate
    RPC from a thread of the sender, not on the message stream.
    """

    frm: int
    to: int
    term: int


# Everything that members send to each other. `Message` stands for the messages of Raft itself.
PeerMessage = (
    Message | Propose | ProposeRefused | LeaderRequest | LeaderResponse | LatencyProbe | LatencyEcho | Busy
)
