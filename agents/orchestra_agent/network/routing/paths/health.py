"""Judges one path by what became of its probes. Pure."""

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.pods.path_faults import PathFault, PathFaultType

# A path is reported after this many silent samples in a row. By then the masters have noticed a node that is
# off.
_SILENT_SAMPLES: Final = 3
# Fewer answers than this may have come in the moment when an outage began or ended.
_ANSWERS_MIN: Final = 3
# Loss is judged over this many samples at least, and at most.
_LOSS_SAMPLES = 3
_WINDOW = 5
_LOSS_PERCENT: Final = 10
# A short outage loses many probes too, but in a row.
_GAPS_MIN: Final = 5


@dataclass(frozen=True, slots=True)
class PathSample:
    """What became of the probes of about two seconds."""

    # For each small probe by the routes, in order, whether it was answered.
    routed: Sequence[bool]
    # How many were answered: of those of full size, those through the tunnel, and those to the machine.
    large: int = 0
    knocks: int = 0
    machine: int = 0
    # How many calls have come from the other node.
    calls: int = 0

    @property
    def is_silent(self) -> bool:
        """Whether nothing has come back by the routes."""
        return not any(self.routed)

    @property
    def is_one_way(self) -> bool:
        """Whether the other node sends, while nothing of this one's gets there."""
        return self.is_silent and self.calls >= _ANSWERS_MIN and not self.machine

    @property
    def wants_tunnel(self) -> bool:
        """Whether the tunnel works in both directions while the routes do not."""
        return self.is_silent and self.knocks >= _ANSWERS_MIN

    @property
    def loses_large(self) -> bool:
        """Whether small packets pass all the time, and large ones never."""
        return not self.large and sum(self.routed) >= len(self.routed) * 3 // 4


class PathHealth:
    """The recent samples of a path, and the fault that they show."""

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self.fault: PathFault | None = None
        # How many samples in a row were silent.
        self.silent = 0
        self._is_one_way = False
        self._window: deque[Sequence[bool]] = deque(maxlen=_WINDOW)

    @property
    def is_well(self) -> bool:
        """Whether the last sample has lost nothing, and no fault is left."""
        return self.fault is None and not self.silent and all(self._window[-1] if self._window else ())

    def add(self, sample: PathSample, *, is_near: bool, is_too_narrow: bool = False) -> None:
        """Takes the next sample.

        `is_near` says that plain routes could lead to the node, and `is_too_narrow` that no usable MTU has
        been found.
        """
        if sample.is_silent:
            self._add_silent(sample, is_near)
            return
        self.silent = 0
        self._is_one_way = False
        self._window.append(sample.routed)
        self.fault = PathFault(PathFaultType.LargePacketsLost, self._peer) if is_too_narrow else self._loss()

    def _add_silent(self, sample: PathSample, is_near: bool) -> None:
        self.silent += 1
        self._window.clear()
        # This is remembered, because the calls end once the other node's ARP fails too.
        self._is_one_way |= sample.is_one_way
        if self.silent < _SILENT_SAMPLES:
            return
        if sample.machine >= _ANSWERS_MIN:
            self.fault = PathFault(
                PathFaultType.PodAddressesDropped if is_near else PathFaultType.TunnelBlocked, self._peer
            )
        elif not sample.machine:
            self.fault = PathFault(
                PathFaultType.PacketsDoNotArrive if self._is_one_way else PathFaultType.NoAnswer, self._peer
            )

    def _loss(self) -> PathFault | None:
        if self.fault is not None and self.fault.trouble is PathFaultType.PacketLoss:
            # The figure stays as it is, because each change would be a write.
            is_over = len(self._window) >= _LOSS_SAMPLES and all(
                map(all, list(self._window)[-_LOSS_SAMPLES:])
            )
            return None if is_over else self.fault
        answers = [each for sample in self._window for each in sample]
        percent = 100 * answers.count(False) / len(answers)
        gaps = sum(before and not after for before, after in pairwise(answers))
        if len(self._window) < _LOSS_SAMPLES or percent < _LOSS_PERCENT or gaps < _GAPS_MIN:
            return None
        return PathFault(PathFaultType.PacketLoss, self._peer, int(round(percent, -1)))
