"""Leases: the machine's records, and the deadlines that the lessor (the leader) keeps.

The records are replicated: each lease with its keys and its remaining time at the last checkpoint. The
deadlines are not: the lessor keeps them by its own monotonic clock and proposes expiries to the log. A
renewal changes a deadline only, so keeping a lease alive writes nothing. A new lessor starts each lease with
the remaining time in its record, which is never too short.
"""

from collections.abc import Iterable, Sequence
from dataclasses import field
from heapq import heapify, heappop, heappush, heapreplace

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.store.mvcc.errors import LeaseNotFound


@dataclass(slots=True)
class Lease:
    """A lease in the machine's state. remaining_seconds: its time when a new lessor starts."""

    lease: int
    ttl_seconds: int
    remaining_seconds: int
    keys: set[bytes] = field(default_factory=set)


class LeaseDeadlines:
    """The lessor's deadlines. Times are readings of one monotonic clock, in nanoseconds."""

    def __init__(self) -> None:
        self._deadlines: dict[int, int] = {}
        self._heap: list[tuple[int, int]] = []
        self._expiring: set[int] = set()

    def __len__(self) -> int:
        return len(self._deadlines)

    def start(self, lease: int, seconds: int, now_ns: int) -> None:
        """Sets a lease's deadline."""
        deadline = now_ns + seconds * NS_PER_SECOND
        self._deadlines[lease] = deadline
        self._expiring.discard(lease)
        heappush(self._heap, (deadline, lease))
        if len(self._heap) > 64 + 4 * len(self._deadlines):
            self._heap = [(until, each) for each, until in self._deadlines.items()]
            heapify(self._heap)

    def renew(self, lease: int, seconds: int, now_ns: int) -> None:
        """Extends a lease's deadline. Raises: LeaseNotFound, also when its expiry has been proposed."""
        if lease not in self._deadlines or lease in self._expiring:
            raise LeaseNotFound(lease)
        # Its place in the heap moves when it comes to the top: renewals are far more frequent.
        deadline = now_ns + seconds * NS_PER_SECOND
        if deadline > self._deadlines[lease]:
            self._deadlines[lease] = deadline

    def forget(self, lease: int) -> None:
        """Drops a lease that has ended."""
        self._deadlines.pop(lease, None)
        self._expiring.discard(lease)

    def take_due(self, now_ns: int, limit: int) -> Sequence[int]:
        """At most `limit` expired leases whose expiry has not been proposed; the caller proposes it."""
        due: list[int] = []
        while len(due) < limit and (deadline := self.next_deadline_ns()) is not None and deadline <= now_ns:
            lease = heappop(self._heap)[1]
            self._expiring.add(lease)
            due.append(lease)
        return due

    def give_back(self, leases: Iterable[int]) -> None:
        """Makes leases due again: the proposal of their expiry has failed."""
        for lease in leases:
            if lease in self._expiring:
                self._expiring.discard(lease)
                heappush(self._heap, (self._deadlines[lease], lease))

    def next_deadline_ns(self) -> int | None:
        """The earliest deadline, None without leases."""
        while self._heap:
            deadline, lease = self._heap[0]
            current = self._deadlines.get(lease)
            if current is None or lease in self._expiring:
                heappop(self._heap)
            elif current == deadline:
                return deadline
            else:
                heapreplace(self._heap, (current, lease))
        return None

    def remaining_seconds(self, lease: int, now_ns: int) -> int:
        """The remaining time, rounded up, so that a new lessor does not end it early.

        Raises: LeaseNotFound.
        """
        return -(-self.remaining_ns(lease, now_ns) // NS_PER_SECOND)

    def remaining_ns(self, lease: int, now_ns: int) -> int:
        """The remaining time. Raises: LeaseNotFound."""
        deadline = self._deadlines.get(lease)
        if deadline is None:
            raise LeaseNotFound(lease)
        return max(deadline - now_ns, 0)

    def leases(self) -> Sequence[int]:
        """Every lease with a deadline."""
        return list(self._deadlines)
