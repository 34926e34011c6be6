"""Remembers in which order namespaces have come to a host and to its paths.

An object's creation time cannot tell that, since a host or a path can be added to an old Ingress. So the
route table keeps a list of "arrivals" for each host that is protected or shared. An arrival is a digest of
one fact, such as "this namespace has a rule for this path". It keeps its position for as long as the fact
holds. The lists are saved for the next leader.
"""

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from orchestra.features.ingress.control.route_table.sources import HostKey

ARRIVAL_BYTES: Final = 12


def arrival(*fact: object) -> bytes:
    """Returns the digest of a fact."""
    return hashlib.blake2b(repr(fact).encode(), digest_size=ARRIVAL_BYTES).digest()


class ArrivalOrder:
    """The list of one host, while that host is merged."""

    def __init__(self, earlier: Iterable[bytes]) -> None:
        self._positions = {each: position for position, each in enumerate(earlier)}
        self._earlier_count = len(self._positions)
        # The arrivals whose facts still hold.
        self._kept: set[bytes] = set()

    def position(self, digest: bytes) -> int:
        """Returns an arrival's position. A new one comes after all that were asked about before."""
        return self._positions.setdefault(digest, len(self._positions))

    def earlier_position(self, digest: bytes) -> int:
        """Returns an arrival's position in the earlier list, or else the length of that list."""
        return min(self._positions.get(digest, self._earlier_count), self._earlier_count)

    def is_earlier(self, digest: bytes) -> bool:
        """Whether an arrival is in the earlier list."""
        return self._positions.get(digest, self._earlier_count) < self._earlier_count

    def keep(self, digest: bytes) -> int:
        """Puts an arrival into the new list, and returns its position."""
        self._kept.add(digest)
        return self.position(digest)

    def kept(self) -> list[bytes]:
        """Returns the new list."""
        return [each for each in self._positions if each in self._kept]


class Seniority:
    """The lists of all hosts that have one."""

    def __init__(self) -> None:
        self.lists: dict[HostKey, Sequence[bytes]] = {}
        # False while a new leader fills its table. The routes then come in any order, and so the lists must
        # not change.
        self.is_recording = False
        # The hosts whose lists have changed since they were saved. The dictionary serves as an ordered set.
        self.unsaved: dict[HostKey, None] = {}
        # Called when `unsaved` gets a host.
        self.changed: Callable[[], None] = lambda: None

    def restore(self, lists: Mapping[HostKey, Sequence[bytes]]) -> None:
        """Takes over the lists of an earlier leader."""
        self.lists = dict(lists)

    def record(self, key: HostKey, arrivals: Sequence[bytes]) -> None:
        """Replaces the list of a host. An empty list is removed."""
        if not self.is_recording or list(self.lists.get(key, ())) == list(arrivals):
            return
        if arrivals:
            self.lists[key] = arrivals
        else:
            del self.lists[key]
        self.unsaved[key] = None
        self.changed()
