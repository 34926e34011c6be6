"""etcd-style leases of the store: their replicated records, and the leader's deadlines.

A `Lease` is part of the replicated state. Its deadline is not: only the Raft leader's lessor keeps deadlines,
by its own monotonic clock. `store/kv/lessor.py` explains how a lease's remaining time survives a change of
leader.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush, heapreplace

from orchestra.base.units import NS_PER_SECOND
from orchestra.store.mvcc.errors import LeaseNotFound


@dataclass(slots=True)
class Lease:
    """The replicated record of a lease."""

    # The lease's id.
    lease: int
    ttl_seconds: int
    # The time that the lease gets when a new leader takes over. At most `ttl_seconds`.
    remaining_seconds: int
    # The store's keys that are attached to the lease, and are deleted when it ends.
    keys: set[bytes] = field(default_factory=set)


class LeaseDeadlines:
    """The lessor's deadlines. Times are readings of one monotonic clock, in nanoseconds."""

    def __init__(self) -> None:
        # By lease id. This is authoritative.
        self._deadlines: dict[int, int] = {}
        # A min-heap of (deadline, lease id). Entries may be stale: `next_deadline_ns` corrects or drops them.
        self._heap: list[tuple[int, int]] = []
        # The leases whose expiry has been proposed. They are also in `_deadlines`.
        self._expiring: set[int] = set()

    def __len__(self) -> int:
        return len(self._deadlines)

    def start(self, lease: int, seconds: int, now_ns: int) -> None:
        """Sets a lease's deadline."""
        deadline = now_ns + seconds * NS_PER_SECOND
        self._deadlines[lease] = deadline
        self._expiring.discard(lease)
        heappush(self._heap, (deadline, lease))
        # Rebuild the heap when most of its entries are stale.
        if len(self._heap) > 64 + 4 * len(self._deadlines):
            self._heap = [(until_ns, lease_id) for lease_id, until_ns in self._deadlines.items()]
            heapify(self._heap)

    def renew(self, lease: int, seconds: int, now_ns: int) -> None:
        """Extends a lease's deadline. Raises: LeaseNotFound, also when its expiry has been proposed."""
        if lease not in self._deadlines or lease in self._expiring:
            raise LeaseNotFound(lease)
        # The heap entry is corrected only when it reaches the top, because renewals are very frequent.
        deadline = now_ns + seconds * NS_PER_SECOND
        if deadline > self._deadlines[lease]:
            self._deadlines[lease] = deadline

    def forget(self, lease: int) -> None:
        """Drops a lease that has ended."""
        self._deadlines.pop(lease, None)
        self._expiring.discard(lease)

    def take_due(self, now_ns: int, limit: int) -> Sequence[int]:
        """Returns up to `limit` expired leases, and marks them as expiring.

        The caller must propose their expiry to the Raft log.
        """
        due: list[int] = []
        while len(due) < limit:
            deadline = self.next_deadline_ns()
            if deadline is None or deadline > now_ns:
                break
            _, lease = heappop(self._heap)
            self._expiring.add(lease)
            due.append(lease)
        return due

    def mark_due_again(self, leases: Iterable[int]) -> None:
        """Undoes `take_due` for these leases, after the proposal of their expiry has failed."""
        for lease in leases:
            if lease in self._expiring:
                self._expiring.discard(lease)
                heappush(self._heap, (self._deadlines[lease], lease))

    def next_deadline_ns(self) -> int | None:
        """Returns the earliest deadline of a lease that is not expiring already, or None."""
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
        """The remaining time, rounded up, so that a new leader does not end the lease early.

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
