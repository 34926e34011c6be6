"""Stores the "marks" of the dashboard's history: records of Events, changes, rollouts and failovers.

A change is a client's creation, update or deletion of an object. A rollout mark says that a workload's
rollout has begun or ended. A failover is the loss or return of a node, or the election of another master as
the leader. Times are seconds since the Unix epoch.

Marks are kept in memory, in several "rings": buffers of a fixed size that drop their oldest marks. Each
category of marks has its own ring, so that a flood in one category does not push out the others. This module
does no I/O.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from typing import Final

from orchestra.control.insight.history.series import KEPT_SECONDS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX

# The capacity of each ring: about 2,000 marks of a typical 500 bytes.
RING_BYTES: Final = 1 << 20
# The memory that a stored mark takes besides its encoding.
_OVERHEAD_BYTES: Final = 300


def _ring_of(mark: pb.Mark) -> tuple[int, bool]:
    """Returns the key of a mark's ring: its type, and a flag that splits some types in two.

    Warnings are kept apart from other Events, changes by service accounts from those by people, and the
    failures of nodes from changes of the leader.
    """
    if mark.type == pb.Mark.EVENT:
        return mark.type, mark.warning
    if mark.type == pb.Mark.CHANGE:
        return mark.type, mark.user.startswith(SERVICE_ACCOUNT_PREFIX)
    # A change of the leader has no subject.
    return mark.type, mark.type == pb.Mark.FAILOVER and mark.HasField("subject")


class _Ring:
    __slots__ = ("marks", "size")

    def __init__(self) -> None:
        # By id, in order of arrival: (serial number, time, serialized mark).
        self.marks: OrderedDict[str, tuple[int, float, bytes]] = OrderedDict()
        # In bytes.
        self.size = 0

    def drop(self, id_: str) -> None:
        if id_ in self.marks:
            _, _, encoded = self.marks.pop(id_)
            self.size -= len(encoded) + _OVERHEAD_BYTES


class Timeline:
    """Keeps marks for a day. A full ring drops its oldest."""

    def __init__(self) -> None:
        self._rings: defaultdict[tuple[int, bool], _Ring] = defaultdict(_Ring)
        # The serial number of the newest mark. Pass it to `after` later to get the marks added since.
        self.serial = 0

    def add(self, mark: pb.Mark) -> None:
        """Adds a mark. If one with the same id exists, it is replaced only by a mark with a later `time`."""
        ring = self._rings[_ring_of(mark)]
        encoded = mark.SerializeToString()
        existing = ring.marks.get(mark.id)
        if existing is not None and existing[1] >= mark.time:
            return
        ring.drop(mark.id)
        self.serial += 1
        ring.marks[mark.id] = self.serial, mark.time, encoded
        ring.size += len(encoded) + _OVERHEAD_BYTES
        while ring.size > RING_BYTES:
            ring.drop(next(iter(ring.marks)))

    def expire(self, now: float) -> None:
        """Drops the marks that are older than KEPT_SECONDS."""
        for ring in self._rings.values():
            while ring.marks and next(iter(ring.marks.values()))[1] < now - KEPT_SECONDS:
                ring.drop(next(iter(ring.marks)))

    def after(self, serial: int) -> list[bytes]:
        """Returns the encoded marks that were added after a serial number, in their order."""
        return [encoded for _, encoded in sorted(self._newer(serial))]

    def _newer(self, serial: int) -> Iterator[tuple[int, bytes]]:
        for ring in self._rings.values():
            for number, _, encoded in reversed(ring.marks.values()):
                if number <= serial:
                    break
                yield number, encoded

    def between(self, since: float, until: float) -> list[bytes]:
        """Returns the encoded marks of a span of time, the newest first."""
        found = [
            (time, serial, encoded)
            for ring in self._rings.values()
            for serial, time, encoded in ring.marks.values()
            if since <= time <= until
        ]
        return [encoded for _, _, encoded in sorted(found, reverse=True)]
