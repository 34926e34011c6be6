"""Detects a sharp rise of a container's CPU or memory, which `load_watch.py` reports to autoscalers at once.

The node normally reports a container's usage every 15 seconds, when the master asks for it. These are the
regular reports. Measuring over a shorter time exaggerates every burst. So a rise has to last for several
samples, and has to exceed both the last reported value and the container's recent peaks. A periodic or noisy
load is left to the regular reports, which give its mean. docs/pod-loads.md has examples.
"""

from collections import deque
from itertools import accumulate
from typing import Final

# A span is the number of samples, half a second apart, for which a rise must last. Either span suffices. The
# shorter one ignores a burst of up to one second, which affects at most three samples. A rise is compared
# with the highest earlier mean over the same span. Earlier bursts can thus hide it in the shorter span, but
# they average out in the longer one.
RISE_SPANS: Final = (4, 12)
# The number of samples to keep. They cover 75 seconds, so that work that recurs every minute is among them.
HISTORY_SAMPLES: Final = 150
# The factor by which a rise must exceed the earlier level. Autoscalers ignore changes of up to a tenth, and
# the regular reports come soon enough for changes below this factor.
RISE_FACTOR: Final = 1.25


class SpikeDetector:
    """The recent samples of one resource of a container.

    `floor` is added to each threshold, in the samples' unit, so that tiny changes of an idle container do not
    count.
    """

    __slots__ = ("_floor", "_samples", "_streak", "_threshold")

    def __init__(self, floor: int) -> None:
        self._floor = floor
        self._samples: deque[int] = deque(maxlen=HISTORY_SAMPLES)
        # The value that samples must exceed, derived from the last report. It is infinite before any report.
        self._threshold = float("inf")
        # How many of the newest samples in a row exceed `_threshold`. It may be too high, since it only
        # serves to skip the scan of `_samples` while a rise is impossible.
        self._streak = 0

    def record_reported(self, value: int) -> None:
        """Records the value that was last reported to the autoscalers."""
        self._threshold = self._threshold_for(value)
        # Recent samples may already exceed the new threshold, so let `add` scan them without waiting for a
        # new streak.
        self._streak = RISE_SPANS[0]

    def add(self, sample: int) -> int:
        """Adds a sample. Returns the length, in samples, of the sharp rise that ends with it, or else 0."""
        self._samples.append(sample)
        self._streak = self._streak + 1 if sample > self._threshold else 0
        if self._streak >= RISE_SPANS[0]:
            samples = list(self._samples)
            for span in RISE_SPANS:
                earlier = samples[:-span]
                least = min(samples[-span:])
                if earlier and least > self._threshold and least > self._threshold_for(_peak(earlier, span)):
                    return span
        return 0

    def _threshold_for(self, level: float) -> float:
        return level * RISE_FACTOR + self._floor


def _peak(samples: list[int], span: int) -> float:
    """The highest mean of `span` samples in a row."""
    span = min(span, len(samples))
    sums = [0, *accumulate(samples)]
    return max(end - start for start, end in zip(sums, sums[span:], strict=False)) / span
