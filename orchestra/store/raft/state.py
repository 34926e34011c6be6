"""All state of one Raft member. `RaftCore` owns it, and the functions of this package change it.

Times are in ticks, which are calls of `RaftCore.tick`.

"Lease reads" are an optional setting. A follower that answers a heartbeat promises not to vote for a while.
As long as a majority is bound by that promise (the "lease"), the leader serves reads without contacting them.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from orchestra.store.raft.log import RaftLog, size_of
from orchestra.store.raft.model import (
    NO_NODE,
    Entry,
    EntryKind,
    HardState,
    Message,
    RaftRole,
    RaftSettings,
    ReadState,
    SnapshotChunk,
    SnapshotMetadata,
)
from orchestra.store.raft.progress import Progress


class RandomSource(Protocol):
    """The part of `random.Random` that Raft uses."""

    def randrange(self, stop: int, /) -> int:
        """A random integer from 0 to `stop` - 1."""
        ...


@dataclass(frozen=True, slots=True)
class RestoredState:
    """The state that the driver has read from disk when the member starts."""

    hard_state: HardState
    # The newest snapshot. A member of a new cluster begins with index 0, term 0 and the cluster's first
    # configuration. A member that joins a cluster may begin with a configuration that has no members.
    snapshot_metadata: SnapshotMetadata
    # The log entries after that snapshot.
    entries: Sequence[Entry]
    # The index of the last entry that the driver has applied. It is at least `snapshot_metadata.index`.
    applied: int


@dataclass(slots=True)
class ReadIndexState:
    """The linearizable reads that wait for a read index (thesis §6.4).

    On the leader, a read moves from `waiting` to `confirming`, and then to `answers` or into a response to a
    follower. On a follower, it moves from `to_forward` to `forwarded` to `answers`. A change of leader
    answers all pending reads with the index None, which tells the driver to ask again.
    """

    # On the leader: the reads that wait for the next round of heartbeats. Each is a pair of the requesting
    # follower (NO_NODE for the leader itself) and the id of the request.
    waiting: list[tuple[int, int]] = field(default_factory=list)
    # The reads, in the same form, that wait until a majority has answered round `confirming_round`. Their
    # read index is `confirming_index`, the commit index when that round began.
    confirming: list[tuple[int, int]] = field(default_factory=list)
    confirming_round: int = 0
    confirming_index: int = 0
    # The number that heartbeats currently carry. It never decreases, and is at least `confirming_round`.
    round: int = 0
    # For each follower, the highest round that it has answered.
    acknowledged_rounds: dict[int, int] = field(default_factory=dict)
    # With lease reads: for each round that no majority has answered yet, the tick at which it began.
    round_start_ticks: dict[int, int] = field(default_factory=dict)
    # With lease reads: before this tick, the leader answers reads without a round of heartbeats.
    lease_until_tick: int = 0
    # On a follower: the ids of the driver's reads that have not been forwarded to the leader yet.
    to_forward: list[int] = field(default_factory=list)
    # A follower forwards several reads in one ReadRequest message. For the id of each unanswered message,
    # this has the ids of its reads, and the tick at which it was sent.
    forwarded: dict[int, tuple[list[int], int]] = field(default_factory=dict)
    # The id of the last ReadRequest that was sent, or 0 before the first.
    last_request_id: int = 0
    # In any role: the results of the driver's reads, for the next Ready.
    answers: list[ReadState] = field(default_factory=list)


@dataclass(slots=True)
class IncomingSnapshot:
    """A snapshot that a follower is receiving from the leader, in chunks."""

    # Identifies one attempt to send the snapshot, by the pair (the leader's term, the attempt's number).
    # Every chunk carries this pair, and a later attempt has a greater one.
    stream_id: tuple[int, int]
    # How many chunks have been accepted, which is also the sequence number of the next one expected.
    received: int = 0


@dataclass(slots=True)
class RaftState:
    """The state of one Raft member, like the struct `raft` in etcd. Only this package may change it.

    Invariants:

    - `term` never decreases, and is at least `saved_hard_state.term` and `log.last_term`.
    - Within a term, `vote` changes at most once, from NO_NODE to a member.
    - `leader == node` exactly if `role` is LEADER. Candidates and pre-candidates have no `leader`.
    - `followers`, `removed_followers`, `uncommitted_bytes` and `transferee` are empty or 0 on any member but
      the leader.
    - The keys of `followers` are the members of the newest configuration and of `removed_followers`, without
      this member.
    - At most one of `incoming_snapshot` and `pending_snapshot` is set.
    """

    settings: RaftSettings
    rng: RandomSource
    log: RaftLog
    # The paper's currentTerm and votedFor. They may not be durable yet.
    term: int
    vote: int
    # The term, vote and commit index that are on disk.
    saved_hard_state: HardState
    role: RaftRole = RaftRole.FOLLOWER
    # The leader of `term`, or NO_NODE if it is unknown or has been silent for too long.
    leader: int = NO_NODE

    # Timers.

    # Ticks since this member started.
    now_tick: int = 0
    # On the leader: ticks since its last check that a majority is active. On other members: ticks since the
    # leader's last message or the last restart of the timer.
    #
    # During an election, each tick that this member spends writing its vote to disk subtracts 1 instead.
    # Starting from 0, a write of 5 ticks leaves -5. So the other voters, whose disks may be just as slow, get
    # 5 extra ticks to answer.
    election_elapsed: int = 0
    # A member that does not lead starts an election when `election_elapsed` reaches this randomized value.
    election_timeout: int = 0
    # On the leader: ticks since it last broadcast heartbeats.
    heartbeat_elapsed: int = 0

    # Elections.

    # After the connection from the leader broke, a follower does not wait for its election timeout. This is
    # the number of ticks until that "early election", or 0 if none is scheduled.
    early_election_ticks: int = 0
    # After the connection from the leader broke, elections use shorter timeouts than usual. This is how many
    # more elections will do so. It is reset to 0 as soon as there is a leader again.
    fast_elections_left: int = 0
    # How often the election timer has been set to such a short timeout since that connection broke. Each
    # time, the timeout is picked at random from a wider range.
    fast_timeouts_started: int = 0
    # With lease reads: after a restart, this member grants no vote before this tick. It may have promised the
    # leader not to vote just before the restart.
    no_vote_until_tick: int = 0
    # On a candidate or pre-candidate: the members that have answered the current vote or pre-vote, and
    # whether each granted it.
    votes: dict[int, bool] = field(default_factory=dict)
    # The answers to this member's real vote requests (not pre-votes) in `term`. A candidate that times out
    # begins a pre-vote, which resets `votes` but not this field, so that a late vote can still complete its
    # majority. It is cleared when this member becomes a follower or the leader.
    candidacy_votes: dict[int, bool] = field(default_factory=dict)
    # A candidate cannot request votes until its own vote is on disk. If that write is slow, it tells the
    # other voters its new term meanwhile, so that they do not become candidates in that term too. This field
    # has the last term that it has announced, so that it announces each term only once.
    announced_term: int = 0

    # Flags that the driver sets.

    # Whether this member's disk is full or unresponsive. It then starts no election, and accepts no snapshot.
    stalled: bool = False
    # Whether this member's master is still filling its informer caches. The leader runs the controllers,
    # which need those caches, so a cold member waits longer before it starts an election.
    cold: bool = False

    # A follower's log.

    # The index of the last entry that is known to match the log of this term's leader, durable or not.
    received: int = 0
    # The size of the entries that were appended since the last Ready. While it exceeds
    # `settings.unwritten_bytes_max`, the follower ignores further entries, which the leader sends again.
    # A leader counts the proposed entries, to give up its role beyond that size.
    unwritten_bytes: int = 0

    # The leader's state.

    # The progress of each other member that receives the log, in ascending order of their ids.
    followers: dict[int, Progress] = field(default_factory=dict)
    # Removed members that may not know of their removal yet, each with the tick of the removal.
    removed_followers: dict[int, int] = field(default_factory=dict)
    # The index of the empty entry with which this leader began its term.
    term_start_index: int = 0
    # The size of the entries after the commit index.
    uncommitted_bytes: int = 0
    # The member that the leadership is being transferred to, or NO_NODE. Proposals are refused meanwhile.
    transferee: int = NO_NODE
    # Ticks since that transfer began.
    transfer_elapsed: int = 0
    # The number of the leader's latest attempt to send a snapshot. See `IncomingSnapshot.stream_id`.
    snapshot_stream_count: int = 0

    # Work in progress, and output for the next Ready.

    # The messages to send.
    outbox: list[Message] = field(default_factory=list)
    reads: ReadIndexState = field(default_factory=ReadIndexState)
    # On the leader: the followers for which the driver has to provide a snapshot.
    snapshots_wanted: list[int] = field(default_factory=list)
    # On a follower: the snapshot that it is receiving, until the last chunk has arrived.
    incoming_snapshot: IncomingSnapshot | None = None
    # The received chunks that the driver has to write.
    chunks: list[SnapshotChunk] = field(default_factory=list)
    # The completely received snapshot, until the driver has installed it. `log` already starts from this
    # snapshot. Meanwhile this member accepts no entries, applies none, and starts no election.
    pending_snapshot: SnapshotMetadata | None = None

    @property
    def node(self) -> int:
        return self.settings.node

    @property
    def is_leader(self) -> bool:
        return self.role is RaftRole.LEADER

    @property
    def is_alone(self) -> bool:
        """Whether this is the only member, so that durable entries are committed."""
        configuration = self.log.configuration
        return configuration.all_members == {self.node}

    @property
    def is_vote_unsaved(self) -> bool:
        """Whether the term or the vote is not durable yet."""
        return self.term != self.saved_hard_state.term or self.vote != self.saved_hard_state.vote

    @property
    def has_committed_own_term(self) -> bool:
        """Whether this member leads and has committed an entry of its term.

        Only then is its commit index certain to be up to date (paper §8, thesis §6.4).
        """
        return self.is_leader and self.log.commit >= self.term_start_index


def append_as_leader(state: RaftState, kind: EntryKind, data: bytes) -> int:
    """Appends an entry in this leader's term. Returns its index."""
    entry = Entry(state.term, state.log.last_index + 1, kind, data)
    state.log.extend((entry,))
    state.uncommitted_bytes += size_of((entry,))
    return entry.index
