"""The settings of a member of the store's Raft group.

Masters run with the defaults; tests use smaller values.
"""

from dataclasses import dataclass, field

from orchestra.store.mvcc.retention import Retention
from orchestra.store.persistence.wal import SEGMENT_BYTES


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """The sizes, timeouts and limits with which a member runs."""

    # The size of one file of the write-ahead log.
    segment_bytes: int = SEGMENT_BYTES
    # A snapshot is taken when the log has grown by this many bytes, or this many entries, since the last one.
    # These are minimums. If the last snapshot was large, higher thresholds are computed from its size, so
    # that a large store is written out less often.
    snapshot_log_bytes: int = 64 * 1024 * 1024
    snapshot_log_entries: int = 100_000
    # Limits the past revisions that the store keeps, by their number and by the size of their values.
    retention: Retention = field(default_factory=Retention)
    # The length of a tick, which is Raft's unit of time.
    tick_ms: int = 50
    # A follower starts an election when it has not heard from the leader for a random number of ticks,
    # between this number and twice as many.
    election_ticks: int = 10
    # The interval between the leader's heartbeats.
    heartbeat_ticks: int = 2
    # How long a request waits for a leader and a majority before it fails.
    propose_timeout_ms: int = 5000
    # The same for a write in a group of one member, which waits only for its disk.
    propose_alone_timeout_ms: int = 30_000
    # A member sends a request, such as a proposal, to the leader again if it gets no answer within this time.
    resend_ms: int = 500
    # The pause between two attempts to write to a full disk.
    retry_full_ms: int = 250
    # Applied entries stay in memory up to whichever of these limits is reached first, so that a follower that
    # is slightly behind can catch up without a snapshot.
    snapshot_catch_up_entries: int = 5000
    snapshot_catch_up_bytes: int = 4 * 1024 * 1024
    # While a follower still lacks older entries, they stay in memory too, up to this total size. For a
    # healthy follower the limit can grow to the size of a snapshot.
    snapshot_catch_up_bytes_max: int = 32 * 1024 * 1024
    # Limits the size of the entries in one append message from the leader.
    append_bytes_max: int = 512 * 1024
    # How many append messages to one follower may be unanswered.
    inflight_max: int = 64
