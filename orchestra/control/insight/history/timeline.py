"""The marks of what has happened, in rings that cannot push each other out. Pure."""

from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from typing import Final

from orchestra.control.insight.history.series import KEPT_SECONDS
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX

# The bytes of each of the seven rings. A mark takes about 500.
RING_BYTES: Final = 1 << 20
_OVERHEAD_BYTES: Final = 300


def _ring_of(mark: pb.Mark) -> tuple[int, bool]:
    """A flood of warnings leaves the other events, and a busy operator leaves the changes of people."""
    if mark.type == pb.Mark.EVENT:
        return mark.type, mark.warning
    if mark.type == pb.Mark.CHANGE:
        return mark.type, mark.user.startswith(SERVICE_ACCOUNT_PREFIX)
    return mark.type, mark.type == pb.Mark.FAILOVER and mark.HasField("subject")


class _Ring:
    __slots__ = ("marks", "size")

    def __init__(self) -> None:
        # By id, in the order of their arrival: each mark's serial number, its time, and its encoding.
        self.marks: OrderedDict[str, tuple[int, float, bytes]] = OrderedDict()
        self.size = 0

    def drop(self, id_: str) -> None:
        if (gone := self.marks.pop(id_, None)) is not None:
            self.size -= len(gone[2]) + _OVERHEAD_BYTES


class Timeline:
    """Keeps marks for a day. A full ring drops its oldest."""

    def __init__(self) -> None:
        self._rings: defaultdict[tuple[int, bool], _Ring] = defaultdict(_Ring)
        # It counts the marks that have been added.
        self.serial = 0

    def add(self, mark: pb.Mark) -> None:
        """Adds a mark, in the place of an earlier one with its id."""
        ring = self._rings[_ring_of(mark)]
        encoded = mark.SerializeToString()
        known = ring.marks.get(mark.id)
        if known is not None and known[1] >= mark.time:
            return
        ring.drop(mark.id)
        self.serial += 1
        ring.marks[mark.id] = self.serial, mark.time, encoded
        ring.size += len(encoded) + _OVERHEAD_BYTES
        while ring.size > RING_BYTES:
            ring.drop(next(iter(ring.marks)))

    def expire(self, now: float) -> None:
        """Drops the marks that are too old."""
        for ring in self._rings.values():
            while ring.marks and next(iter(ring.marks.values()))[1] < now - KEPT_SECONDS:
                ring.drop(next(iter(ring.marks)))

    def after(self, serial: int) -> list[bytes]:
        """Returns the encoded marks that were added after a serial number, in their order."""
        return [encoded for _, encoded in sorted(self._newer(serial))]

    def _newer(self, serial: int) -> Iterator[tuple[int, bytes]]:
        for ring in self._rings.values():
            for its, _, encoded in reversed(ring.marks.values()):
                if its <= serial:
                    break
                yield its, encoded

    def between(self, since: float, until: float) -> list[bytes]:
        """Returns the encoded marks of a span of time, the newest first."""
        found = (
            each for ring in self._rings.values() for each in ring.marks.values() if since <= each[1] <= until
        )
        return [each[2] for each in sorted(found, key=lambda each: (each[1], each[0]), reverse=True)]
