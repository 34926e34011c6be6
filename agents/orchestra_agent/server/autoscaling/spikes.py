"""Decides whether a container's cpu or memory has risen sharply, so that autoscalers hear of it at once.

A short window exaggerates every burst. So a rise has to last, and it has to exceed what the container has
done lately: a periodic or noisy load is left to the steady reports, which have its mean.
"""

from collections import deque
from itertools import accumulate
from typing import Final

# A rise lasts for so many samples of half a second. A burst of up to one second touches at most three. The
# longer span finds a lasting rise that is no higher than the container's recent bursts.
SPANS: Final = (4, 12)
# 75 seconds, so that work which comes every minute is known.
HISTORY: Final = 150
# Autoscalers ignore a change of a tenth, and the steady reports are soon enough for one of less than this.
FACTOR: Final = 1.25


class Series:
    """The recent samples of one resource of a container. floor: the least change that counts, in its unit."""

    __slots__ = ("_bar", "_floor", "_samples", "_streak")

    def __init__(self, floor: int) -> None:
        self._floor = floor
        self._samples: deque[int] = deque(maxlen=HISTORY)
        # What a sample has to exceed. Nothing rises before the first report.
        self._bar = float("inf")
        # At most so many of the newest samples exceed it. That spares most samples a look at the history.
        self._streak = 0

    def reported(self, value: int) -> None:
        """Notes the value that autoscalers have now. It may be a mean that hides a rise under way."""
        self._bar = self._above(value)
        self._streak = SPANS[0]

    def add(self, sample: int) -> int:
        """Takes the next sample. Returns the span of the sharp rise that ends with it, and otherwise 0."""
        self._samples.append(sample)
        self._streak = self._streak + 1 if sample > self._bar else 0
        if self._streak >= SPANS[0]:
            samples = list(self._samples)
            for span in SPANS:
                earlier = samples[:-span]
                least = min(samples[-span:])
                if earlier and least > self._bar and least > self._above(_peak(earlier, span)):
                    return span
        return 0

    def _above(self, level: float) -> float:
        return level * FACTOR + self._floor


def _peak(samples: list[int], span: int) -> float:
    """The highest mean of `span` samples in a row."""
    span = min(span, len(samples))
    sums = [0, *accumulate(samples)]
    return max(end - start for start, end in zip(sums, sums[span:], strict=False)) / span
