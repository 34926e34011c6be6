"""The progress of each follower, as its leader tracks it."""

from collections import deque
from collections.abc import Iterator
from enum import Enum

from orchestra.store.raft.model import SnapshotMark


class ProgressState(Enum):
    """How the leader sends entries, as in etcd's raft.

    PROBE: one message at a time, until it knows the last entry that both logs have. REPLICATE: without
    waiting for answers. SNAPSHOT: the entries that the follower needs were dropped; it gets a snapshot first.
    """

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Sending:
    """A snapshot that is sent to a follower. window: chunks without an answer."""

    __slots__ = (
        "ahead",
        "attempts",
        "chunks",
        "confirmed",
        "done",
        "mark",
        "quiet_ticks",
        "sequence",
        "stream",
        "window",
    )

    def __init__(self, mark: SnapshotMark, chunks: Iterator[bytes], stream: int) -> None:
        """Begins the transfer of the snapshot at `mark`, whose data `chunks` yields."""
        self.mark = mark
        self.chunks = chunks
        self.stream = stream
        self.sequence = 0
        self.confirmed = 0
        self.ahead: bytes | None = None
        self.done = False
        self.window: deque[tuple[int, bytes, bool]] = deque()
        self.quiet_ticks = 0
        self.attempts = 0


class Progress:
    """What the leader knows about one follower's log, and what it has sent to it."""

    __slots__ = (
        "_bytes",
        "_inflight",
        "active",
        "cold",
        "commit_sent",
        "match",
        "must_send",
        "next",
        "paused",
        "received",
        "refusals",
        "sending",
        "snapshot_after_tick",
        "stalled",
        "state",
        "was_active",
    )

    def __init__(self, next_index: int) -> None:
        """Starts by probing the follower at `next_index` (paper §5.3)."""
        # The last entry that the follower is known to have.
        self.match = 0
        # The last entry that it has in memory only, 0 if there is none. It loses that in a restart.
        self.received = 0
        # Whether its disk is full, or hangs.
        self.stalled = False
        # See State.cold.
        self.cold = False
        # The next entry to send.
        self.next = next_index
        self.state = ProgressState.PROBE
        # Whether the leader has heard from the follower since its last quorum check (thesis §6.2).
        self.active = True
        # The same for the period before that check.
        self.was_active = False
        self.paused = False
        # Whether to send a message even without new entries, to learn what the follower has.
        self.must_send = False
        self.commit_sent = 0
        self.sending: Sending | None = None
        self.snapshot_after_tick = 0
        self.refusals = 0
        self._inflight: deque[tuple[int, int]] = deque()
        self._bytes = 0

    @property
    def heard_lately(self) -> bool:
        """Whether the leader has heard from it, now or before the last quorum check."""
        return self.active or self.was_active

    @property
    def is_working(self) -> bool:
        """Whether the leader has heard from it lately, and its disk takes writes."""
        return self.heard_lately and not self.stalled

    def probe(self) -> None:
        """Sends one message at a time, from the last match on."""
        self._become(ProgressState.PROBE)
        self.next = max(self.match, self.received) + 1

    def replicate(self) -> None:
        """Sends without waiting."""
        self._become(ProgressState.REPLICATE)
        self.next = max(self.match, self.received) + 1

    def want_snapshot(self) -> None:
        """Waits until the follower has a snapshot."""
        self._become(ProgressState.SNAPSHOT)

    def _become(self, state: ProgressState) -> None:
        self.state = state
        self.paused = self.must_send = False
        self.sending = None
        self._inflight.clear()
        self._bytes = 0

    def matched(self, index: int) -> bool:
        """The follower has all entries up to `index`. Whether `match` has changed."""
        self.next = max(self.next, index + 1)
        if index <= self.match:
            return False
        self.match = index
        return True

    # Flow control: thesis §10.2.1 (pipelining).

    def sent(self, last: int, size: int) -> None:
        """A message up to entry `last` was sent."""
        self._inflight.append((last, size))
        self._bytes += size

    def arrived(self, index: int) -> None:
        """Messages up to `index` were answered."""
        while self._inflight and self._inflight[0][0] <= index:
            self._bytes -= self._inflight.popleft()[1]

    def forget_oldest(self) -> None:
        """Allows one more message, as an unanswered one may be lost."""
        if self._inflight:
            self._bytes -= self._inflight.popleft()[1]

    def is_full(self, messages_max: int, bytes_max: int) -> bool:
        """Whether no more may be sent before an answer."""
        return len(self._inflight) >= messages_max or self._bytes >= bytes_max
