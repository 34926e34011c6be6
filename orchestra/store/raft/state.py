"""The state of a member, which all modules of this package share."""

from collections.abc import Sequence
from dataclasses import field
from typing import Protocol

from orchestra.base.records import dataclass
from orchestra.store.raft.log import RaftLog, size_of
from orchestra.store.raft.model import (
    NO_NODE,
    Entry,
    EntryKind,
    HardState,
    Message,
    RaftSettings,
    ReadState,
    Role,
    SnapshotChunk,
    SnapshotMark,
)
from orchestra.store.raft.progress import Progress


class Rng(Protocol):
    """The random source. `random.Random` is one."""

    def randrange(self, stop: int, /) -> int:
        """A random integer from 0 to `stop` - 1."""
        ...


@dataclass(frozen=True, slots=True)
class Restored:
    """The state on disk at the start. applied: the last entry that the driver has applied, at least
    mark.index.

    A member of a new cluster begins with SnapshotMark(0, 0, the first configuration), one that joins a
    cluster with a configuration without members.
    """

    hard_state: HardState
    mark: SnapshotMark
    entries: Sequence[Entry]
    applied: int


@dataclass(slots=True)
class Reads:
    """Waiting reads (thesis §6.4).

    On the leader, each with its member (0: this one) and id. waiting: for the next round of heartbeats.
    asked: in the current round `asked_round`, at commit index `asked_index`. confirmed: the last round that
    each member answered. With lease reads: sent: the tick of each round; lease_until: the tick at which the
    lease ends. On a follower: fresh: not forwarded yet; forwarded: by request id, with the tick.
    """

    waiting: list[tuple[int, int]] = field(default_factory=list)
    asked: list[tuple[int, int]] = field(default_factory=list)
    asked_round: int = 0
    asked_index: int = 0
    round: int = 0
    confirmed: dict[int, int] = field(default_factory=dict)
    sent: dict[int, int] = field(default_factory=dict)
    lease_until: int = 0
    fresh: list[int] = field(default_factory=list)
    forwarded: dict[int, tuple[list[int], int]] = field(default_factory=dict)
    number: int = 0
    answers: list[ReadState] = field(default_factory=list)


@dataclass(slots=True)
class Incoming:
    """A snapshot that is being received. place: term and stream. received: the number of chunks."""

    place: tuple[int, int]
    received: int = 0


@dataclass(slots=True)
class State:
    """Changed only by the modules of this package."""

    settings: RaftSettings
    rng: Rng
    log: RaftLog
    term: int
    vote: int
    # Term, vote and commit index on disk.
    saved: HardState
    role: Role = Role.FOLLOWER
    leader: int = NO_NODE
    # Ticks since the start.
    now: int = 0
    # Ticks since the last message of the leader, or the last election. A leader: since its last quorum check.
    elapsed: int = 0
    timeout: int = 0
    heartbeat_elapsed: int = 0
    # Ticks until an election because the link from the leader broke, else 0.
    suspect_ticks: int = 0
    # Fast elections left after the loss of a leader, and how many short timeouts there were.
    fast_elections: int = 0
    fast_timeouts: int = 0
    # With lease reads: no votes before this tick, as the leader may have a lease from before the restart.
    no_vote_until: int = 0
    votes: dict[int, bool] = field(default_factory=dict)
    # The votes of this member's candidacy in the current term. They outlast its timeout, until it follows or
    # leads: a voter with a slow disk answers late.
    ballot: dict[int, bool] = field(default_factory=dict)
    # The last term that `announce_term` has told the others of.
    announced_term: int = 0
    # Whether the disk is full, or hangs.
    stalled: bool = False
    # Whether this member would need long to do a leader's other work. It then lets others stand first.
    cold: bool = False
    # On a follower: the last entry known to match the log of this term's leader, durable or not.
    received: int = 0
    # The size of what a follower has appended since the last Ready.
    unwritten_bytes: int = 0
    # On the leader: all members that receive the log, ascending.
    followers: dict[int, Progress] = field(default_factory=dict)
    # On the leader: removed members that may not know it yet, with the tick of the removal.
    leaving: dict[int, int] = field(default_factory=dict)
    term_start: int = 0
    pending_bytes: int = 0
    transferee: int = NO_NODE
    transfer_elapsed: int = 0
    streams: int = 0
    out: list[Message] = field(default_factory=list)
    reads: Reads = field(default_factory=Reads)
    snapshots_wanted: list[int] = field(default_factory=list)
    incoming: Incoming | None = None
    chunks: list[SnapshotChunk] = field(default_factory=list)
    install: SnapshotMark | None = None

    @property
    def node(self) -> int:
        """This member."""
        return self.settings.node

    @property
    def is_leader(self) -> bool:
        """Whether this member leads."""
        return self.role is Role.LEADER

    @property
    def is_alone(self) -> bool:
        """Whether this is the only member, so that durable entries are committed."""
        configuration = self.log.configuration
        return configuration.everyone == {self.node}

    @property
    def is_vote_unsaved(self) -> bool:
        """Whether the term or the vote is not durable yet."""
        return self.term != self.saved.term or self.vote != self.saved.vote

    @property
    def has_committed_own_term(self) -> bool:
        """Only then does a leader know the commit index for certain (paper §8, thesis §6.4)."""
        return self.is_leader and self.log.commit >= self.term_start


def append_own(state: State, kind: EntryKind, data: bytes) -> int:
    """Appends an entry in this leader's term. Returns its index."""
    entry = Entry(state.term, state.log.last_index + 1, kind, data)
    state.log.extend((entry,))
    state.pending_bytes += size_of((entry,))
    return entry.index
