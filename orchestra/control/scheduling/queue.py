"""The queue of pods without a node: by priority, then in order of arrival.

As in Kubernetes a pod is in one of three places: active (to schedule now), in back-off (after a failure), or
parked (no node fits: it is tried again when the cluster changes, and after PARKED_LIMIT_MS in any case).
"""

import heapq
from dataclasses import dataclass

from orchestra.base.units import NS_PER_MS

BACKOFF_INITIAL_MS = 50
BACKOFF_LIMIT_MS = 10_000
PARKED_LIMIT_MS = 300_000


@dataclass(slots=True)
class _Entry:
    key: str
    priority: int
    arrival: int
    failures: int = 0
    until_ns: int = 0
    stamp: int = 0


class SchedulingQueue:
    """The keys of pods that need a node. Times are monotonic nanoseconds.

    Bound: one entry for each pending pod.
    """

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._active: list[tuple[int, int, str, int]] = []
        self._timed: list[tuple[int, str, int]] = []
        self._parked: set[str] = set()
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
        self._entries.pop(key, None)
        self._parked.discard(key)

    def pop(self, now_ns: int) -> str | None:
        """The next pod to schedule, None if none is due. remove() or failed() must follow."""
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

    def failed(self, key: str, now_ns: int, *, parked: bool) -> None:
        """Scheduling the pod has failed. parked: no node fits, so that only a change of the cluster helps."""
        entry = self._entries.get(key)
        if entry is None:
            return
        backoff_ms = min(BACKOFF_INITIAL_MS << min(entry.failures, 20), BACKOFF_LIMIT_MS)
        entry.failures += 1
        self._restamp(entry)
        entry.until_ns = now_ns + backoff_ms * NS_PER_MS
        if parked:
            self._parked.add(key)
            self._wait(entry, now_ns + PARKED_LIMIT_MS * NS_PER_MS)
        else:
            self._wait(entry, entry.until_ns)

    def retry_parked(self, now_ns: int) -> None:
        """Activates parked pods, each at the end of its back-off, because the cluster may have more room."""
        parked, self._parked = self._parked, set()
        for key in parked:
            entry = self._entries[key]
            self._restamp(entry)
            if entry.until_ns <= now_ns:
                self._activate(entry)
            else:
                self._wait(entry, entry.until_ns)

    def retry(self, key: str) -> None:
        """Activates a parked pod at once, because something that it waits for has changed."""
        if key in self._parked:
            self._activate(self._entries[key])

    def next_ns(self) -> int | None:
        """When the next pod is due, None if no pod waits for a time."""
        while self._timed:
            until, key, stamp = self._timed[0]
            entry = self._entries.get(key)
            if entry is not None and entry.stamp == stamp:
                return until
            heapq.heappop(self._timed)
        return None

    def _restamp(self, entry: _Entry) -> None:
        """Invalidates the entry's items in the heaps, which have an older stamp."""
        self._stamps += 1
        entry.stamp = self._stamps

    def _activate(self, entry: _Entry) -> None:
        self._parked.discard(entry.key)
        self._restamp(entry)
        heapq.heappush(self._active, (-entry.priority, entry.arrival, entry.key, entry.stamp))

    def _wait(self, entry: _Entry, until_ns: int) -> None:
        heapq.heappush(self._timed, (until_ns, entry.key, entry.stamp))
