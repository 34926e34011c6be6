"""What a Raft leader knows about each follower's log, and what it has sent: etcd's `tracker.Progress`.

The leader has one Progress for each other member, in `RaftState.followers`, and starts with new ones in each
term.
"""

from collections import deque
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from orchestra.store.raft.model import SnapshotMetadata


class ProgressState(Enum):
    """How the leader sends entries to a follower."""

    # The last entry that both logs have in common is unknown. The leader sends one append message (a "probe")
    # at a time.
    PROBE = "probe"
    # The follower keeps up. The leader sends entries without waiting for responses.
    REPLICATE = "replicate"
    # The entries that the follower needs were compacted. The leader sends a snapshot, and no entries.
    SNAPSHOT = "snapshot"


class SentChunk(NamedTuple):
    """A chunk of a snapshot that is kept until the follower acknowledges it, in case it has to be resent."""

    sequence: int
    data: bytes
    is_last: bool


class OutgoingSnapshot:
    """One attempt to send a snapshot to a follower, in chunks that are numbered from 0.

    Invariant: `window` holds exactly the chunks from number `acknowledged` to `next_sequence - 1`.
    """

    __slots__ = (
        "acknowledged",
        "all_sent",
        "chunks",
        "metadata",
        "next_data",
        "next_sequence",
        "resends",
        "stream",
        "ticks_without_progress",
        "window",
    )

    def __init__(self, metadata: SnapshotMetadata, chunks: Iterator[bytes], stream: int) -> None:
        self.metadata = metadata
        # Yields the data of the chunks that have not been read yet.
        self.chunks = chunks
        # Identifies this attempt in the messages, so that responses to earlier attempts are ignored.
        self.stream = stream
        # The number of the next chunk to send.
        self.next_sequence = 0
        # How many chunks the follower has acknowledged.
        self.acknowledged = 0
        # The data of the next chunk to send; None before the first chunk and after the last. The leader
        # reads one chunk ahead, because it has to flag the last chunk.
        self.next_data: bytes | None = None
        # Whether every chunk has been sent at least once.
        self.all_sent = False
        # The chunks that are sent but not acknowledged, oldest first.
        self.window: deque[SentChunk] = deque()
        # Ticks since the follower last acknowledged a new chunk, or since the window was last resent.
        self.ticks_without_progress = 0
        # How often the window was resent since the last new acknowledgement, up to a limit. The leader waits
        # for 1 + resends election timeouts before it resends the window again.
        self.resends = 0


class Progress:
    """What the leader knows about one follower's log, and what it has sent to that follower.

    Invariants:

    - `match < next`, and `match` never decreases.
    - Only `match` counts towards the commit index. `received` only decides what is sent next.
    - `probe_sent` is True only in state PROBE, `_inflight` is non-empty only in state REPLICATE, and
      `outgoing_snapshot` is set only in state SNAPSHOT. Each change of state resets all three.
    - `_inflight_bytes` is the sum of the sizes in `_inflight`.
    """

    __slots__ = (
        "_inflight",
        "_inflight_bytes",
        "cold",
        "commit_sent",
        "match",
        "must_send",
        "next",
        "outgoing_snapshot",
        "previously_active",
        "probe_sent",
        "received",
        "recent_active",
        "snapshot_after_tick",
        "snapshot_refusals",
        "stalled",
        "state",
    )

    def __init__(self, next_index: int) -> None:
        """Starts by probing the follower at `next_index` (paper §5.3)."""
        # The index of the last entry that the follower is known to have on disk: the paper's matchIndex.
        self.match = 0
        # The next three fields are copied from the follower's last heartbeat response.
        # The index of the last entry that the follower has received, if it has not written that entry to disk
        # yet, or else 0. If the follower restarts, it loses the unwritten entries.
        self.received = 0
        # Whether the follower's disk is full, or hangs.
        self.stalled = False
        # Whether the follower's master is still filling its caches. When the leader transfers its leadership,
        # it prefers followers that are not cold.
        self.cold = False
        # The index of the next entry to send: the paper's nextIndex. In state REPLICATE it advances when
        # entries are sent, before they are acknowledged.
        self.next = next_index
        self.state = ProgressState.PROBE
        # Whether the leader has heard from the follower since the last quorum check. That check runs once per
        # election timeout, and makes a leader without a majority step down (thesis §6.2).
        self.recent_active = True
        # The value that `recent_active` had at the last quorum check, which reset it.
        self.previously_active = False
        # Whether a probe is unanswered. No other is sent until the follower answers a probe or heartbeat.
        self.probe_sent = False
        # Whether to send an append message even without new entries, to learn what the follower has.
        self.must_send = False
        # The commit index that the follower can learn from the last append message sent to it. It is
        # min(the leader's commit index, the last index that the message covers), as in the paper's Figure 2.
        self.commit_sent = 0
        # The snapshot that is being sent. In state SNAPSHOT it is None until the driver has provided the
        # snapshot, by calling `RaftCore.offer_snapshot`.
        self.outgoing_snapshot: OutgoingSnapshot | None = None
        # After a failed snapshot, no other is requested for this follower before this tick.
        self.snapshot_after_tick = 0
        # How many snapshots in a row the follower has refused for lack of space, up to a limit. After a
        # failed snapshot, the leader waits for 2 ** snapshot_refusals election timeouts.
        self.snapshot_refusals = 0
        # For each unanswered append message, oldest first: the index of its last entry, and its size in
        # bytes.
        self._inflight: deque[tuple[int, int]] = deque()
        self._inflight_bytes = 0

    @property
    def is_active(self) -> bool:
        """Whether the leader has heard from the follower within the last one or two election timeouts."""
        return self.recent_active or self.previously_active

    @property
    def is_healthy(self) -> bool:
        """Whether the follower is active, and its disk accepts writes."""
        return self.is_active and not self.stalled

    def become_probe(self) -> None:
        """Changes to state PROBE, and continues after the last entry that the follower has reported."""
        self._reset_state(ProgressState.PROBE)
        self.next = max(self.match, self.received) + 1

    def become_replicate(self) -> None:
        """Changes to state REPLICATE, and continues after the last entry that the follower has reported."""
        self._reset_state(ProgressState.REPLICATE)
        self.next = max(self.match, self.received) + 1

    def become_snapshot(self) -> None:
        self._reset_state(ProgressState.SNAPSHOT)

    def _reset_state(self, state: ProgressState) -> None:
        self.state = state
        self.probe_sent = self.must_send = False
        self.outgoing_snapshot = None
        self._inflight.clear()
        self._inflight_bytes = 0

    def update_match(self, index: int) -> bool:
        """Records that the follower has all entries up to `index` on disk. Returns whether `match` rose."""
        self.next = max(self.next, index + 1)
        if index <= self.match:
            return False
        self.match = index
        return True

    # Flow control for pipelined append messages (thesis §10.2).

    def add_inflight(self, last_index: int, size: int) -> None:
        """Records an append message that ends with entry `last_index` and has `size` bytes."""
        self._inflight.append((last_index, size))
        self._inflight_bytes += size

    def free_inflight_through(self, index: int) -> None:
        """Records that the follower has received the append messages that end at or before `index`."""
        while self._inflight and self._inflight[0][0] <= index:
            _, size = self._inflight.popleft()
            self._inflight_bytes -= size

    def free_oldest_inflight(self) -> None:
        """Stops counting the oldest unanswered message, which may be lost, so that another can be sent."""
        if self._inflight:
            _, size = self._inflight.popleft()
            self._inflight_bytes -= size

    def is_inflight_full(self, messages_max: int, bytes_max: int) -> bool:
        """Returns whether the leader has to wait for a response before it sends more entries."""
        return len(self._inflight) >= messages_max or self._inflight_bytes >= bytes_max
