"""The data types of Raft: entries, messages, settings, and Ready.

"The driver" is the program that runs a RaftCore and does its I/O. Member ids are never used again; 0 is no
member. Terms and indices begin at 1.
"""

from collections.abc import Sequence
from enum import IntEnum
from functools import cached_property
from typing import NewType

from orchestra.base.records import dataclass, record

NodeId = NewType("NodeId", int)
Term = NewType("Term", int)

NO_NODE = NodeId(0)


class EntryKind(IntEnum):
    """The type of an entry's data."""

    # A command of the driver; empty in the first entry of a leader's term.
    NORMAL = 0
    # An encoded Configuration.
    CONFIGURATION = 1


@record
class Entry:
    """A log entry."""

    term: int
    index: int
    kind: EntryKind
    data: bytes


@record
class HardState:
    """The state that has to be durable before any message that relies on it is sent.

    commit: optional; lets a restarted member apply entries sooner.
    """

    term: int = 0
    vote: int = 0
    commit: int = 0


@dataclass(frozen=True)
class Configuration:
    """The members of the cluster. A member uses the newest one in its log, committed or not.

    outgoing: the voters of C_old during a change (joint consensus), else empty; decisions need a majority of
    both sets. learners: receive the log and do not vote. context: data of the driver, such as names and
    addresses. Source: Raft paper §6, thesis §4.3 and §4.2.1.
    """

    voters: frozenset[int]
    outgoing: frozenset[int] = frozenset()
    learners: frozenset[int] = frozenset()
    context: bytes = b""

    @property
    def is_joint(self) -> bool:
        """Whether a change is in progress."""
        return bool(self.outgoing)

    @cached_property
    def all_voters(self) -> frozenset[int]:
        """The voters of both sets."""
        return self.voters | self.outgoing

    @cached_property
    def everyone(self) -> frozenset[int]:
        """All members that receive the log."""
        return self.voters | self.outgoing | self.learners


@dataclass(frozen=True, slots=True)
class SnapshotMark:
    """The last log entry that a snapshot includes, and the configuration at that entry."""

    index: int
    term: int
    configuration: Configuration


# Messages. frm, to: member ids. term: the sender's.


@dataclass(frozen=True, slots=True)
class VoteRequest:
    """RequestVote.

    pre: a pre-vote (thesis §9.6): asks whether the vote would be granted; `term` is the sender's next one.
    transfer: the leader started this election (thesis §3.10), so its followers vote too.
    """

    frm: int
    to: int
    term: int
    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


@dataclass(frozen=True, slots=True)
class VoteResponse:
    """The answer to a request for a vote or a pre-vote."""

    frm: int
    to: int
    # In a granted pre-vote, this is the term of the request and not the sender's own.
    term: int
    granted: bool
    pre: bool = False


@record
class AppendRequest:
    """AppendEntries (paper §5.3)."""

    frm: int
    to: int
    term: int
    prev_index: int
    prev_term: int
    entries: Sequence[Entry]
    commit: int


@record
class AppendResponse:
    """A follower's answer to a message that appends entries."""

    frm: int
    to: int
    term: int
    # The last entry that is known to match. In a refusal, the prev_index that did not match.
    index: int
    refused: bool = False
    # In a refusal, hint_index and hint_term name the last entry up to `index` whose term is at most
    # prev_term. The leader tries there next (paper §5.3, the end).
    hint_index: int = 0
    hint_term: int = 0


@record
class Heartbeat:
    """The leader's periodic message, which keeps followers from starting an election."""

    frm: int
    to: int
    term: int
    commit: int
    # The responses to a round confirm the leadership, which reads wait for (thesis §6.4).
    round: int = 0


@record
class HeartbeatResponse:
    """A follower's answer to a Heartbeat. It repeats the heartbeat's `round`."""

    frm: int
    to: int
    term: int
    round: int = 0
    # The last entry that matches in memory, while that is not durable; else 0. It counts for no commit: it
    # only tells the leader where to go on, so that the follower keeps up although its disk does not.
    received: int = 0
    # Whether the follower's disk is full, or hangs.
    stalled: bool = False
    # See State.cold.
    cold: bool = False


@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    """InstallSnapshot (paper §7), one chunk. sequence: from 0.

    stream: identifies one transfer of a snapshot; ascending within a leader's term.
    """

    frm: int
    to: int
    term: int
    mark: SnapshotMark
    sequence: int
    data: bytes
    last: bool
    stream: int = 0


@dataclass(frozen=True, slots=True)
class SnapshotResponse:
    """A follower's report on the transfer of the snapshot at `index`."""

    frm: int
    to: int
    term: int
    index: int
    # How many chunks of the snapshot are durable.
    received: int
    # Whether the snapshot is installed, or not needed.
    done: bool = False
    stream: int = 0
    # Whether the chunks were discarded because the disk is full.
    refused: bool = False


@record
class ReadRequest:
    """A follower asks the leader for a read index. id: chosen by the follower."""

    frm: int
    to: int
    term: int
    id: int


@record
class ReadResponse:
    """The leader's answer to a follower that wants to serve a linearizable read."""

    frm: int
    to: int
    term: int
    id: int
    # The follower may read once it has applied this entry. 0 means that it has to ask again.
    index: int


@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """The leader transfers its leadership: start an election at once (thesis §3.10)."""

    frm: int
    to: int
    term: int


Message = (
    VoteRequest
    | VoteResponse
    | AppendRequest
    | AppendResponse
    | Heartbeat
    | HeartbeatResponse
    | SnapshotChunk
    | SnapshotResponse
    | ReadRequest
    | ReadResponse
    | TimeoutNow
)


class Role(IntEnum):
    """The role of a member in a term."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


@record
class ReadState:
    """The answer to `RaftCore.read`. index: None if there is no leader, or it has changed: ask again."""

    id: int
    index: int | None


@record
class Ready:
    """What the driver has to do, in the order of the fields. Then it calls `advance`.

    send_now: send before writing to disk (thesis §10.2.1).
    hard_state, entries: make durable with one sync. Entries replace the log from the first one's index on.
    must_sync: False if only the commit index has changed.
    chunks: of a snapshot; write them in order. Sequence 0 begins a new snapshot.
    install: the snapshot is complete: replace state and log with it.
    send_after_sync: send once all of the above is durable.
    committed: apply, in order. reads: each may read once its index is applied.
    snapshots_wanted: members that need a snapshot: call `RaftCore.offer_snapshot`.
    """

    send_now: Sequence[Message] = ()
    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    must_sync: bool = False
    chunks: Sequence[SnapshotChunk] = ()
    install: SnapshotMark | None = None
    send_after_sync: Sequence[Message] = ()
    committed: Sequence[Entry] = ()
    reads: Sequence[ReadState] = ()
    snapshots_wanted: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class FollowerProgress:
    """A follower as the leader sees it. state: probe, replicate or snapshot.

    active: it was heard from lately, and its disk takes writes.
    """

    node: int
    match: int
    next: int
    state: str
    active: bool
    is_learner: bool


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The timing and the bounds of one member's RaftCore."""

    node: int
    # The election timeout is random, between this and twice as long.
    election_ticks: int = 10
    heartbeat_ticks: int = 2
    pre_vote: bool = True
    check_quorum: bool = True
    # Whether a leader that a majority has answered within election_ticks reads without asking again. This is
    # correct only if all clocks run at nearly the same speed (thesis §6.4.1).
    lease_reads: bool = False
    # Bounds the entries of one message.
    append_bytes_max: int = 512 * 1024
    # These two bound the unanswered messages to one follower, in number and in bytes.
    inflight_max: int = 64
    inflight_bytes_max: int = 8 * 1024 * 1024
    # Bounds the uncommitted entries of a leader.
    uncommitted_bytes_max: int = 64 * 1024 * 1024
    # Bounds the entries that a follower takes while its disk is busy with one Ready.
    unwritten_bytes_max: int = 32 * 1024 * 1024
    # Bounds the committed entries of one Ready.
    apply_bytes_max: int = 1024 * 1024
    # Bounds the unanswered snapshot chunks to one follower.
    snapshot_window: int = 8
    reads_waiting_max: int = 4096
