"""The settings of a member. Names of fields end with their unit."""

from dataclasses import dataclass, field

from orchestra.store.mvcc.retention import Retention
from orchestra.store.persistence.wal import SEGMENT_BYTES


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """segment_bytes: the size of a log file. snapshot_log_bytes, snapshot_log_entries: a snapshot is taken
    when the log has grown by either since the last one, and (bytes) by twice the size of that snapshot, so
    that a large state is not written again for a few changes. retention: how much history the store keeps.

    election_ticks: a leader that is silent for this time, or up to twice as long, is replaced.
    propose_timeout_ms: how long a request waits for a leader and a majority. resend_ms: when a request
    without an answer is sent again. retry_full_ms: between two attempts to write to a full disk.
    snapshot_catch_up_entries, snapshot_catch_up_bytes: how much of the log stays in memory, so that members
    that are slightly behind need no snapshot. snapshot_catch_up_bytes_max: the limit while a member still
    needs more. append_bytes_max, inflight_max: the size of one append message, and how many may be
    unanswered.
    """

    segment_bytes: int = SEGMENT_BYTES
    snapshot_log_bytes: int = 64 * 1024 * 1024
    snapshot_log_entries: int = 100_000
    retention: Retention = field(default_factory=Retention)
    tick_ms: int = 50
    election_ticks: int = 10
    heartbeat_ticks: int = 2
    propose_timeout_ms: int = 5000
    resend_ms: int = 500
    retry_full_ms: int = 250
    snapshot_catch_up_entries: int = 5000
    snapshot_catch_up_bytes: int = 4 * 1024 * 1024
    snapshot_catch_up_bytes_max: int = 32 * 1024 * 1024
    append_bytes_max: int = 512 * 1024
    inflight_max: int = 64
