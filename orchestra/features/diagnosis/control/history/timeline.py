"""Stores the timeline of the dashboard's history, with entries for Events, changes, rollouts and failovers.

A change is a client's creation, update or deletion of an object. A rollout entry says that a workload's
rollout has begun or ended. A failover is the loss or return of a node, or the election of another master as
the leader. Times are seconds since the Unix epoch.

Entries are kept in memory, in several "rings": buffers of a fixed size that drop their oldest entries. Each
category of entries has its own ring, so that a flood in one category does not push out the others. This
module does no I/O.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from typing import Final

from orchestra.features.diagnosis.control.history.series import KEPT_SECONDS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX

# The capacity of each ring: about 2,000 entries of a typical 500 bytes.
RING_BYTES: Final = 1 << 20
# The memory that a stored entry takes besides its encoding.
_OVERHEAD_BYTES: Final = 300


def _ring_of(entry: pb.Mark) -> tuple[int, bool]:
    """Returns the key of an entry's ring: its type, and a flag that splits some types in two.

    Warnings are kept apart from other Events, changes by service accounts from those by people, and the
    failures of nodes from changes of the leader.
    """
    if entry.type == pb.Mark.EVENT:
        return entry.type, entry.warning
    if entry.type == pb.Mark.CHANGE:
        return entry.type, entry.user.startswith(SERVICE_ACCOUNT_PREFIX)
    # A change of the leader has no subject.
    return entry.type, entry.type == pb.Mark.FAILOVER and entry.HasField("subject")


class _Ring:
    __slots__ = ("entries", "size")

    def __init__(self) -> None:
        # By id, in order of arrival: (serial number, time, serialized entry).
        self.entries: OrderedDict[str, tuple[int, float, bytes]] = OrderedDict()
        # In bytes.
        self.size = 0

    def drop(self, id_: str) -> None:
        if id_ in self.entries:
            _, _, encoded = self.entries.pop(id_)
            self.size -= len(encoded) + _OVERHEAD_BYTES


class Timeline:
    """Keeps entries for a day. A full ring drops its oldest."""

    def __init__(self) -> None:
        self._rings: defaultdict[tuple[int, bool], _Ring] = defaultdict(_Ring)
        # The serial number of the newest entry. Pass it to `after` later to get the entries added since.
        self.serial = 0

    def add(self, entry: pb.Mark) -> None:
        """Adds an entry. It replaces one with the same id only if its `time` is later."""
        ring = self._rings[_ring_of(entry)]
        encoded = entry.SerializeToString()
        existing = ring.entries.get(entry.id)
        if existing is not None and existing[1] >= entry.time:
            return
        ring.drop(entry.id)
        self.serial += 1
        ring.entries[entry.id] = self.serial, entry.time, encoded
        ring.size += len(encoded) + _OVERHEAD_BYTES
        while ring.size > RING_BYTES:
            ring.drop(next(iter(ring.entries)))

    def expire(self, now: float) -> None:
        """Drops the entries that are older than KEPT_SECONDS."""
        for ring in self._rings.values():
            while ring.entries and next(iter(ring.entries.values()))[1] < now - KEPT_SECONDS:
                ring.drop(next(iter(ring.entries)))

    def after(self, serial: int) -> list[bytes]:
        """Returns the encoded entries that were added after a serial number, in their order."""
        return [encoded for _, encoded in sorted(self._newer(serial))]

    def _newer(self, serial: int) -> Iterator[tuple[int, bytes]]:
        for ring in self._rings.values():
            for number, _, encoded in reversed(ring.entries.values()):
                if number <= serial:
                    break
                yield number, encoded

    def warnings_since(self, since: float) -> Iterator[pb.Mark]:
        """Yields the warning Events that have arrived since a time, the oldest first."""
        for _, time, encoded in list(self._rings[pb.Mark.EVENT, True].entries.values()):
            if time >= since:
                yield pb.Mark.FromString(encoded)

    def between(self, since: float, until: float) -> list[bytes]:
        """Returns the encoded entries of a span of time, the newest first."""
        found = [
            (time, serial, encoded)
            for ring in self._rings.values()
            for serial, time, encoded in ring.entries.values()
            if since <= time <= until
        ]
        return [encoded for _, _, encoded in sorted(found, reverse=True)]
