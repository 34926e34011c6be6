"""The data types of Raft: log entries, messages, settings, and Ready, which is the output of a `RaftCore`.

A "node" is the id of a member of the Raft group. Ids are never reused, and 0 means no member. Terms and log
indexes begin at 1.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property

from orchestra.base.fast_frozen import fast_frozen

NO_NODE = 0


class EntryKind(IntEnum):
    """The type of an entry's data."""

    # A command for the state machine, opaque to Raft. It is empty in the first entry of a leader's term.
    NORMAL = 0
    # An encoded Configuration.
    CONFIGURATION = 1


@fast_frozen
class Entry:
    """A log entry."""

    term: int
    index: int
    kind: EntryKind
    data: bytes


@fast_frozen
class HardState:
    """The state that has to be durable before any message that relies on it is sent."""

    term: int = 0
    # The member that got this member's vote in `term`, or 0.
    vote: int = 0
    # A lower bound of the commit index. Safety does not need it; it lets a restarted member apply sooner.
    commit: int = 0


@dataclass(frozen=True)
class Configuration:
    """The members of the Raft group. A member uses the newest configuration in its log, committed or not.

    Sources: paper §6, thesis §4.3 and §4.2.1.
    """

    # The voting members. During a change of the voters, these are the new ones (C_new).
    voters: frozenset[int]
    # The old voters (C_old) during a change, and otherwise empty. Elections and commits then need a majority
    # of both sets (joint consensus).
    outgoing: frozenset[int] = frozenset()
    # Members that receive the log but do not vote. None of them is in `voters`.
    learners: frozenset[int] = frozenset()
    # Opaque to Raft. The driver stores the members' names and addresses here.
    context: bytes = b""

    @property
    def is_joint(self) -> bool:
        """Whether a change of the voters is in progress."""
        return bool(self.outgoing)

    @cached_property
    def all_voters(self) -> frozenset[int]:
        """The old and the new voters."""
        return self.voters | self.outgoing

    @cached_property
    def all_members(self) -> frozenset[int]:
        """All members that receive the log."""
        return self.voters | self.outgoing | self.learners


@dataclass(frozen=True, slots=True)
class SnapshotMetadata:
    """A snapshot's metadata: the last log entry that it includes, and the configuration at that entry."""

    index: int
    term: int
    configuration: Configuration


# Messages. In each, `frm` ("from") and `to` are the member ids of the sender and the receiver, and `term` is
# the sender's current term unless a comment says otherwise.


@dataclass(frozen=True, slots=True)
class VoteRequest:
    """A candidate's request for a vote or a pre-vote: the paper's RequestVote."""

    frm: int
    to: int
    # In a pre-vote, this is the term that the sender would start: its current term plus 1.
    term: int
    # The index and term of the sender's last log entry.
    last_index: int
    last_term: int
    # True for a pre-vote (thesis §9.6), which only asks whether the vote would be granted.
    pre: bool = False
    # True in a leadership transfer (thesis §3.10): followers vote even if they have just heard from a leader.
    transfer: bool = False


@dataclass(frozen=True, slots=True)
class VoteResponse:
    """The answer to a request for a vote or a pre-vote."""

    frm: int
    to: int
    # In a granted pre-vote, this is the term of the request and not the sender's own.
    term: int
    granted: bool
    # Whether this answers a pre-vote.
    pre: bool = False


@fast_frozen
class AppendRequest:
    """The leader's new entries for a follower: the paper's AppendEntries (§5.3)."""

    frm: int
    to: int
    term: int
    # The index and term of the entry before `entries`. The follower refuses unless it has that entry.
    prev_index: int
    prev_term: int
    # Consecutive entries from `prev_index + 1` on. May be empty.
    entries: Sequence[Entry]
    # The leader's commit index.
    commit: int


@fast_frozen
class AppendResponse:
    """A follower's answer to an AppendRequest. An acceptance is sent only after the entries are durable."""

    frm: int
    to: int
    term: int
    # The last entry that is known to match the leader's log. In a refusal, the request's `prev_index`.
    index: int
    refused: bool = False
    # In a refusal, the index and term of the entry at which the leader should retry (paper, end of §5.3).
    # That is the follower's last entry up to `index` whose term is at most the request's `prev_term`.
    # `hint_term` is 0 if the follower has compacted that entry away, and so does not know its term.
    hint_index: int = 0
    hint_term: int = 0


@fast_frozen
class Heartbeat:
    """The leader's periodic message, which keeps followers from starting an election."""

    frm: int
    to: int
    term: int
    # The leader's commit index, limited to the last entry that this follower has acknowledged.
    commit: int
    # A counter that the leader increments to confirm its leadership for linearizable reads. Once a majority
    # has echoed a value, the leader may serve the reads that arrived before it sent that value (thesis §6.4).
    round: int = 0


@fast_frozen
class HeartbeatResponse:
    """A follower's answer to a Heartbeat. It repeats the heartbeat's `round`."""

    frm: int
    to: int
    term: int
    round: int = 0
    # The index of the follower's last entry that matches the leader's log, if that entry is not on disk yet;
    # otherwise 0. It does not count towards a commit, but lets the leader keep sending despite a slow disk.
    received: int = 0
    # Whether the follower's disk is full or hangs. The leader then counts the follower as unhealthy.
    stalled: bool = False
    # Whether the follower's master is still filling its informer caches. A leadership transfer prefers other
    # followers.
    cold: bool = False


@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    """One chunk of a snapshot that the leader sends to a follower: the paper's InstallSnapshot (§7)."""

    frm: int
    to: int
    term: int
    metadata: SnapshotMetadata
    # The position of this chunk in the snapshot, from 0.
    sequence: int
    data: bytes
    # Whether this is the snapshot's last chunk.
    last: bool
    # Identifies one attempt to send a snapshot. Later attempts within a term have higher numbers.
    stream: int = 0


@dataclass(frozen=True, slots=True)
class SnapshotResponse:
    """A follower's answer to a SnapshotChunk."""

    frm: int
    to: int
    term: int
    # The `metadata.index` of the chunk that this answers.
    index: int
    # How many chunks of the snapshot the follower has on disk.
    received: int
    # Whether the snapshot is installed, or not needed.
    done: bool = False
    # The `stream` of the chunk that this answers.
    stream: int = 0
    # Whether the chunks were discarded because the disk is full.
    refused: bool = False


@fast_frozen
class ReadRequest:
    """A follower's request for a read index (thesis §6.4). The follower chooses the `id`."""

    frm: int
    to: int
    term: int
    id: int


@fast_frozen
class ReadResponse:
    """The leader's answer to a follower that wants to serve a linearizable read."""

    frm: int
    to: int
    term: int
    # The `id` of the ReadRequest.
    id: int
    # The follower may read once it has applied the entry at this index. 0 means that it has to ask again.
    index: int


@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """The leader asks the receiver to start an election at once, to take over from it (thesis §3.10)."""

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


class RaftRole(IntEnum):
    """The role of a member in a term."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


@fast_frozen
class ReadState:
    """The result of `RaftCore.read_index`."""

    # The id that the driver passed to that call.
    id: int
    # The read may be served once the entry at this index is applied. None means that the driver has to ask
    # again, for example because there is no leader or the leader has changed.
    index: int | None


@fast_frozen
class Ready:
    """A batch of work. The driver does it in the order of the fields, and then calls `RaftCore.advance`."""

    # Messages that may be sent before the write to disk (thesis §10.2.1).
    send_now: Sequence[Message] = ()
    # Write these two to disk together. `hard_state` is None if it need not be written. The entries replace
    # the stored log from the index of the first one on.
    hard_state: HardState | None = None
    entries: Sequence[Entry] = ()
    # Whether that write needs an fsync. False if at most the commit index has changed.
    must_sync: bool = False
    # Chunks of a snapshot from the leader, to be written in order. One with `sequence` 0 begins a new
    # snapshot.
    chunks: Sequence[SnapshotChunk] = ()
    # Set if `chunks` completes the snapshot. Replace the state machine and the stored log with it.
    install: SnapshotMetadata | None = None
    # Messages to send once all of the above is durable.
    send_after_sync: Sequence[Message] = ()
    # Committed entries to apply, in order.
    committed: Sequence[Entry] = ()
    # The results of `RaftCore.read_index`.
    reads: Sequence[ReadState] = ()
    # The followers that need a snapshot. Call `RaftCore.offer_snapshot` for each.
    snapshots_wanted: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class FollowerProgress:
    """A read-only copy of what the leader knows about one follower."""

    node: int
    # The index of the last entry that the follower is known to have on disk.
    match: int
    # Where the leader's next append to it starts.
    next: int
    # How the leader sends to it: "probe", "replicate" or "snapshot". See `progress.ProgressState`.
    state: str
    # Whether the leader has recently heard from it, and its disk accepts writes.
    is_healthy: bool
    is_learner: bool


@dataclass(frozen=True, slots=True)
class RaftSettings:
    """The timeouts and limits of one member's RaftCore. A tick is one call of `RaftCore.tick`."""

    # The id of this member.
    node: int
    # The election timeout is random, between this and twice as long.
    election_ticks: int = 10
    # The interval between the leader's heartbeats.
    heartbeat_ticks: int = 2
    # Whether each election begins with a pre-vote (thesis §9.6).
    pre_vote: bool = True
    # Whether a leader steps down after an election timeout without contact with a majority, and followers
    # that have recently heard from a leader ignore vote requests (etcd's CheckQuorum).
    check_quorum: bool = True
    # Whether a leader that has heard from a majority within `election_ticks` serves reads without another
    # round of heartbeats. This is correct only if all clocks run at nearly the same speed (thesis §6.4.1).
    lease_reads: bool = False
    # Limits the size of the entries in one AppendRequest.
    append_bytes_max: int = 512 * 1024
    # These two limit the unanswered AppendRequests to one follower, in number and in size.
    inflight_max: int = 64
    inflight_bytes_max: int = 8 * 1024 * 1024
    # A leader refuses proposals that would take the size of its uncommitted entries above this.
    uncommitted_bytes_max: int = 64 * 1024 * 1024
    # A follower ignores AppendRequests while more than this many bytes of entries wait for the next Ready.
    unwritten_bytes_max: int = 32 * 1024 * 1024
    # The most bytes of committed entries that one Ready hands over.
    apply_bytes_max: int = 1024 * 1024
    # Limits the number of unanswered snapshot chunks to one follower.
    snapshot_window: int = 8
    # Limits the number of reads that are queued for a read index.
    reads_waiting_max: int = 4096
