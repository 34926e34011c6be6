"""Time series of resource usage, kept in memory for the dashboard's plots. This module does no I/O.

A "subject" (a pod, a workload, a namespace, a node or the cluster) has one series. Each sample is packed into
14 bytes, and is replicated between the masters in that form. Older samples are downsampled: all samples of a
"step" of five minutes are merged into one. Times are seconds since the Unix epoch.
"""

import math
from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Final, NamedTuple

KEPT_SECONDS: Final = 24 * 3600
# A sample is "fine" until it is downsampled, which happens when it is FINE_SECONDS old. If a series has more
# than FINE_MAX fine samples, the oldest of them are downsampled early.
FINE_SECONDS: Final = 3600
FINE_MAX: Final = 240
STEP_SECONDS: Final = 300
# The most series that are kept for pods, and for all other subjects. A series of a whole day takes 6 KB.
POD_SERIES_MAX: Final = 10_000
OTHER_SERIES_MAX: Final = 10_000
# A series that has had no sample for this long has ended, and a new one may replace it.
_ENDED_SECONDS: Final = 2 * STEP_SECONDS

# The time, the four measurements as half-precision floats, and the restarts. Each measurement is divided by
# its entry in _UNITS, so that it fits: the maximum is 65,504 cores, 4 PiB of memory and 64 GiB/s of traffic.
# Such a float has about three significant digits.
_PACKED: Final = Struct("<I4eH")
_UNITS: Final = (1, 1 << 36, 1 << 20, 1 << 20)
_HALF_MAX: Final = 65504.0
_SIZE: Final = _PACKED.size

# The kind, the namespace and the name of what was measured.
SeriesSubject = tuple[str, str, str]
CLUSTER: Final[SeriesSubject] = "", "", ""
POD_KIND: Final = "Pod"


class UsageSample(NamedTuple):
    """The usage at one time. A value that was not measured is NaN."""

    time: int
    cores: float = math.nan
    memory_bytes: float = math.nan
    # Network traffic, in bytes.
    received_per_second: float = math.nan
    sent_per_second: float = math.nan
    # Container restarts since the previous sample.
    restarts: int = 0

    @property
    def measurements(self) -> tuple[float, float, float, float]:
        """The fields that may be NaN: cores, memory, received and sent."""
        return self[1:5]

    def plus(self, other: "UsageSample") -> "UsageSample":
        """Returns the sum of two samples, with this sample's time."""
        cores, memory, received, sent = map(_add_measured, self.measurements, other.measurements)
        return UsageSample(self.time, cores, memory, received, sent, self.restarts + other.restarts)


def _add_measured(first: float, second: float) -> float:
    """Adds two values, and ignores one that is NaN."""
    if math.isnan(second):
        return first
    return second if math.isnan(first) else first + second


def pack(sample: UsageSample) -> bytes:
    """Returns a sample's 14 bytes. Values beyond the range are clamped."""
    scaled = (value / unit for value, unit in zip(sample.measurements, _UNITS, strict=True))
    values = (value if math.isnan(value) else min(max(value, 0.0), _HALF_MAX) for value in scaled)
    return _PACKED.pack(sample.time, *values, min(sample.restarts, 0xFFFF))


def unpack(packed: bytes) -> Iterator[UsageSample]:
    """Yields the samples in some bytes. An incomplete sample at the end is ignored."""
    _, memory_unit, network_unit, _ = _UNITS
    for time, cores, memory, received, sent, restarts in _PACKED.iter_unpack(
        packed[: len(packed) // _SIZE * _SIZE]
    ):
        yield UsageSample(
            time, cores, memory * memory_unit, received * network_unit, sent * network_unit, restarts
        )


def merged(samples: Sequence[UsageSample]) -> UsageSample:
    """Merges samples into one: the means of cpu and traffic, the peak of memory, and the sum of restarts."""
    cores, memory, received, sent = (
        [value for value in column if not math.isnan(value)] or [math.nan]
        for column in zip(*[sample.measurements for sample in samples], strict=True)
    )
    mean_cores, mean_received, mean_sent = (sum(values) / len(values) for values in (cores, received, sent))
    restarts = sum(each.restarts for each in samples)
    return UsageSample(samples[-1].time, mean_cores, max(memory), mean_received, mean_sent, restarts)


class UsageSeries:
    """The samples of one subject, oldest first."""

    __slots__ = ("_merged", "_packed")

    def __init__(self) -> None:
        self._packed = bytearray()
        # The number of samples at the start that are downsampled already. Each stands for one step.
        self._merged = 0

    @classmethod
    def restored(cls, packed: bytes, downsampled: int, now: float) -> "UsageSeries":
        """Returns a saved series, without its samples that have expired or are later than `now`."""
        series = cls()
        series._packed += packed
        first = series._first_from(now - KEPT_SECONDS)
        series._packed = bytearray(series.between(now - KEPT_SECONDS, math.floor(now)))
        series._merged = min(max(downsampled - first, 0), len(series))
        return series

    @property
    def downsampled(self) -> int:
        """The number of samples at the start that each stand for one step."""
        return self._merged

    def __len__(self) -> int:
        return len(self._packed) // _SIZE

    def _time(self, index: int) -> int:
        return int.from_bytes(self._packed[index * _SIZE : index * _SIZE + 4], "little")

    def _first_from(self, time: float) -> int:
        """Returns the index of the first sample at or after a time."""
        return bisect_left(range(len(self)), time, key=self._time)

    @property
    def newest(self) -> int:
        """The time of the last sample, or 0."""
        return self._time(len(self) - 1) if self._packed else 0

    def add(self, packed: bytes) -> None:
        """Appends packed samples. It drops any that are not newer than the last, so repeats do no harm."""
        for at in range(0, len(packed) - _SIZE + 1, _SIZE):
            if int.from_bytes(packed[at : at + 4], "little") > self.newest:
                self._packed += packed[at : at + _SIZE]
        self._downsample(self.newest)

    def _downsample(self, now: int) -> None:
        """Merges each step that is old enough into one sample, and drops the expired samples."""
        while self._merged < len(self):
            step_end = (self._time(self._merged) // STEP_SECONDS + 1) * STEP_SECONDS
            fine_seconds = FINE_SECONDS if len(self) - self._merged <= FINE_MAX else 0
            if step_end > now - fine_seconds:
                break
            step = slice(self._merged * _SIZE, self._first_from(step_end) * _SIZE)
            self._packed[step] = pack(merged(list(unpack(bytes(self._packed[step])))))
            self._merged += 1
        if self._packed and self._time(0) < now - KEPT_SECONDS:
            expired = self._first_from(now - KEPT_SECONDS)
            del self._packed[: expired * _SIZE]
            self._merged -= expired

    def first_after(self, time: int) -> int:
        """Returns a start time for `between` that excludes everything measured at or before `time`.

        That is normally `time + 1`. But a downsampled sample mixes five minutes of measurements, and some may
        be too early. So if the next sample is downsampled, `time` is rounded up to the next five minutes: for
        12:02, the result is 12:05.
        """
        is_merged = self._first_from(time + 1) < self._merged
        return (time // STEP_SECONDS + 1) * STEP_SECONDS if is_merged else time + 1

    def between(self, since: float, until: float = math.inf) -> bytes:
        """Returns the packed samples of a time span, including both of its ends."""
        return bytes(self._packed[self._first_from(since) * _SIZE : self._first_from(until + 1) * _SIZE])


class SeriesStore:
    """All series, in one table for pods and one for the other subjects.

    When a table is full, a new series replaces the one that has had no sample for longest, provided that this
    is over _ENDED_SECONDS. Otherwise the new series is dropped. The CLUSTER's series is always added.
    """

    def __init__(self) -> None:
        # Both are ordered by their last addition, the oldest first.
        self._pods: OrderedDict[SeriesSubject, UsageSeries] = OrderedDict()
        self._others: OrderedDict[SeriesSubject, UsageSeries] = OrderedDict()
        # The time of the newest sample.
        self.newest = 0

    def get(self, subject: SeriesSubject) -> UsageSeries | None:
        return (self._pods if subject[0] == POD_KIND else self._others).get(subject)

    def subjects(self, *, with_pods: bool) -> list[SeriesSubject]:
        return [*self._others, *(self._pods if with_pods else ())]

    def by_importance(self) -> list[tuple[SeriesSubject, UsageSeries]]:
        """Returns all series: those of pods last, and in each table the most recently extended first."""
        return [*reversed(self._others.items()), *reversed(self._pods.items())]

    def restore(self, subject: SeriesSubject, packed: bytes, downsampled: int, now: float) -> None:
        """Adds a saved series. The calls must come in the order of `by_importance`."""
        series = UsageSeries.restored(packed, downsampled, now)
        if series:
            table = self._pods if subject[0] == POD_KIND else self._others
            table[subject] = series
            table.move_to_end(subject, last=False)
            self.newest = max(self.newest, series.newest)

    def _table_and_limit(self, subject: SeriesSubject) -> tuple[OrderedDict[SeriesSubject, UsageSeries], int]:
        return (self._pods, POD_SERIES_MAX) if subject[0] == POD_KIND else (self._others, OTHER_SERIES_MAX)

    def has_room_for(self, subject: SeriesSubject) -> bool:
        """Whether `add` would keep samples of this subject."""
        table, limit = self._table_and_limit(subject)
        if subject in table or len(table) < limit or subject == CLUSTER:
            return True
        return next(iter(table.values())).newest < self.newest - _ENDED_SECONDS

    def add(self, subject: SeriesSubject, packed: bytes) -> None:
        table, limit = self._table_and_limit(subject)
        if (series := table.get(subject)) is None:
            if not self.has_room_for(subject):
                return
            if len(table) >= limit and subject != CLUSTER:
                table.popitem(last=False)
            series = table[subject] = UsageSeries()
        series.add(packed)
        table.move_to_end(subject)
        self.newest = max(self.newest, series.newest)

    def expire(self, now: int) -> None:
        """Drops the series whose last sample is too old."""
        for table in (self._pods, self._others):
            while table and next(iter(table.values())).newest < now - KEPT_SECONDS:
                table.popitem(last=False)
