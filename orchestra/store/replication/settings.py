"""The settings of a member. Names of fields end with their unit."""

from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.store.mvcc.retention import Retention
from orchestra.store.persistence.wal import SEGMENT_BYTES


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """The sizes, time-outs and bounds with which a member runs."""

    # The size of one log file.
    segment_bytes: int = SEGMENT_BYTES
    # A snapshot is taken when the log has grown by this many bytes, or this many entries, since the last one.
    # Both grow with the size of that snapshot, so that a large state is not written again for a few changes.
    snapshot_log_bytes: int = 64 * 1024 * 1024
    snapshot_log_entries: int = 100_000
    # How much history the store keeps.
    retention: Retention = field(default_factory=Retention)
    tick_ms: int = 50
    # A leader that is silent for this time, or up to twice as long, is replaced.
    election_ticks: int = 10
    heartbeat_ticks: int = 2
    # How long a request waits for a leader and a majority.
    propose_timeout_ms: int = 5000
    # After this time, a request without an answer is sent again.
    resend_ms: int = 500
    # The pause between two attempts to write to a full disk.
    retry_full_ms: int = 250
    # How much of the log stays in memory, so that members that are slightly behind need no snapshot.
    snapshot_catch_up_entries: int = 5000
    snapshot_catch_up_bytes: int = 4 * 1024 * 1024
    # The limit on that memory while a member still needs more of the log.
    snapshot_catch_up_bytes_max: int = 32 * 1024 * 1024
    # The size of one append message.
    append_bytes_max: int = 512 * 1024
    # How many append messages may be unanswered.
    inflight_max: int = 64
