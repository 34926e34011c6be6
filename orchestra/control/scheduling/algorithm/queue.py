"""The queue of pods without a node: by priority, then in order of arrival.

As in Kubernetes a pod is in one of three places: active (to schedule now), in back-off (after a failure), or
parked (no node fits: it is tried again when a change may help it, and after five minutes in any case).
"""

import heapq

from orchestra.base.records import dataclass
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.base.units import NS_PER_MS

BACKOFF_INITIAL_MS = 50
BACKOFF_LIMIT_MS = 10_000
UNSCHEDULABLE_LIMIT_MS = 300_000
# Parked pods that a change only may have helped are tried at this rate, and so many seconds' worth at once.
RETRIES_PER_SECOND = 200
_BURST_SECONDS = 5


@dataclass(slots=True)
class _Entry:
    key: str
    priority: int
    arrival: int
    failures: int = 0
    # When its back-off ends, and when it is tried again without a change.
    backoff_end_ns: int = 0
    due_ns: int = 0
    stamp: int = 0
    is_unschedulable: bool = False
    # Whether it waits for its turn among the pods that a change may have helped.
    is_retry_requested: bool = False


class SchedulingQueue:
    """The keys of pods that need a node. Times are monotonic nanoseconds.

    Bound: one entry for each pending pod.
    """

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._active: list[tuple[int, int, str, int]] = []
        self._timed: list[tuple[int, str, int]] = []
        # The parked pods that any change of the cluster may help.
        self._unschedulable: dict[str, None] = {}
        # A heap of the woken pods: by priority, then in the order in which they were woken.
        self._retry_requests: list[tuple[int, int, _Entry]] = []
        self._retry_limiter = TokenBucketLimiter(RETRIES_PER_SECOND, _BURST_SECONDS)
        # When the pace lets the next of them go on.
        self._next_retry_ns = 0
        self._arrivals = 0
        self._stamps = 0

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, key: str, priority: int = 0) -> None:
        """Adds a pod. Does nothing if the queue has it."""
        if key not in self._entries:
            self._arrivals += 1
            entry = self._entries[key] = _Entry(key, priority, self._arrivals)
            self._activate(entry)

    def remove(self, key: str) -> None:
        """Removes a pod that has a node or is gone."""
        if self._entries.pop(key, None) is None:
            return
        self._unschedulable.pop(key, None)
        # On a master that follows, nothing pops the items of removed pods.
        if len(self._active) > 2 * len(self._entries) + 64:
            self._active = [item for item in self._active if self._is_current(*item[2:])]
            heapq.heapify(self._active)

    def _is_current(self, key: str, stamp: int) -> bool:
        entry = self._entries.get(key)
        return entry is not None and entry.stamp == stamp

    def put_back(self, key: str) -> None:
        """Undoes the `pop` of a pod."""
        self._activate(self._entries[key])

    def rank(self, key: str) -> tuple[int, int]:
        """Returns a pod's place in the order of the queue. The lowest goes first."""
        entry = self._entries[key]
        return -entry.priority, entry.arrival

    def pop(self, now_ns: int) -> str | None:
        """The next pod to schedule, None if none is due. remove() or failed() must follow."""
        self._admit_retries(now_ns)
        while self._timed and self._timed[0][0] <= now_ns:
            _, key, stamp = heapq.heappop(self._timed)
            entry = self._entries.get(key)
            if entry is not None and entry.stamp == stamp:
                self._activate(entry)
        while self._active:
            _, _, key, stamp = heapq.heappop(self._active)
            entry = self._entries.get(key)
            if entry is not None and entry.stamp == stamp:
                self._restamp(entry)
                return key
        return None

    def failed(self, key: str, now_ns: int, *, unschedulable: bool, is_watched: bool = False) -> None:
        """Notes that scheduling the pod has failed.

        `unschedulable` says that no node fits. `is_watched` says that the caller will know when a change
        helps, so that `retry_unschedulable` leaves the pod alone.
        """
        entry = self._entries.get(key)
        if entry is None:
            return
        backoff_ms = min(BACKOFF_INITIAL_MS << min(entry.failures, 20), BACKOFF_LIMIT_MS)
        entry.failures += 1
        self._restamp(entry)
        entry.backoff_end_ns = now_ns + backoff_ms * NS_PER_MS
        entry.is_unschedulable = unschedulable
        if unschedulable:
            if not is_watched:
                self._unschedulable[key] = None
            self._activate_at(entry, now_ns + UNSCHEDULABLE_LIMIT_MS * NS_PER_MS)
        else:
            self._activate_at(entry, entry.backoff_end_ns)

    def retry_unschedulable(self, now_ns: int) -> None:
        """Activates parked pods, each at the end of its back-off, because the cluster may have more room."""
        unschedulable, self._unschedulable = self._unschedulable, {}
        for key in unschedulable:
            self.retry_soon(key, now_ns)

    def retry_soon(self, key: str, now_ns: int) -> None:
        """Activates a parked pod at the end of its back-off, or later if the pace demands it."""
        entry = self._entries.get(key)
        if entry is not None and entry.is_unschedulable and not entry.is_retry_requested:
            entry.is_retry_requested = True
            self._stamps += 1
            heapq.heappush(self._retry_requests, (-entry.priority, self._stamps, entry))
            self._admit_retries(now_ns)

    def _admit_retries(self, now_ns: int) -> None:
        while self._retry_requests and self._next_retry_ns <= now_ns:
            entry = heapq.heappop(self._retry_requests)[2]
            entry.is_retry_requested = False
            if not entry.is_unschedulable or self._entries.get(entry.key) is not entry:
                continue
            if entry.backoff_end_ns <= now_ns:
                self._activate(entry)
            elif entry.due_ns > entry.backoff_end_ns:
                self._restamp(entry)
                self._activate_at(entry, entry.backoff_end_ns)
            else:
                continue
            self._next_retry_ns = now_ns + self._retry_limiter.spend(now_ns)

    def retry(self, key: str) -> None:
        """Activates a parked pod at once, because something that it waits for has changed."""
        entry = self._entries.get(key)
        if entry is not None and entry.is_unschedulable:
            self._activate(entry)

    def next_ns(self) -> int | None:
        """When the next pod is due, None if no pod waits for a time."""
        while self._timed and not self._is_current(*self._timed[0][1:]):
            heapq.heappop(self._timed)
        times = [
            *(item[0] for item in self._timed[:1]),
            *([self._next_retry_ns] if self._retry_requests else ()),
        ]
        return min(times, default=None)

    def _restamp(self, entry: _Entry) -> None:
        """Invalidates the entry's items in the heaps, which have an older stamp."""
        self._stamps += 1
        entry.stamp = self._stamps

    def _activate(self, entry: _Entry) -> None:
        self._unschedulable.pop(entry.key, None)
        entry.is_unschedulable = False
        self._restamp(entry)
        heapq.heappush(self._active, (-entry.priority, entry.arrival, entry.key, entry.stamp))

    def _activate_at(self, entry: _Entry, until_ns: int) -> None:
        entry.due_ns = until_ns
        heapq.heappush(self._timed, (until_ns, entry.key, entry.stamp))
