"""Decides whether the use of a resource has levelled off, for `./scripts/soak`. It is pure.

The first half of a run is ignored, because caches fill and Events have not begun to expire. The second half is
cut into three periods. The *level* of a period is its lower quartile, which ignores peaks such as a rollout.
"""

from collections.abc import Sequence
from itertools import pairwise

_PERIODS = 3
_SAMPLES_MIN = 4


def levels(samples: Sequence[tuple[float, float]], duration: float) -> list[float]:
    """Returns the level of each period. A sample is a time since the start of the run, and a value.

    Raises: ValueError if a period has too few samples.
    """
    bounds = [duration * (1 + number / _PERIODS) / 2 for number in range(_PERIODS + 1)]
    found = []
    for start, end in pairwise(bounds):
        values = sorted(value for time, value in samples if start < time <= end)
        if len(values) < _SAMPLES_MIN:
            raise ValueError(f"there are only {len(values)} samples between {start:.0f} s and {end:.0f} s")
        found.append(values[len(values) // 4])
    return found


def keeps_growing(period_levels: Sequence[float], tolerance: float) -> bool:
    """Whether every period is more than `tolerance` above the one before.

    A single step is no leak: a node's use rises once when it takes over the pods of a rebooted node.
    """
    return all(later - earlier > tolerance for earlier, later in pairwise(period_levels))
