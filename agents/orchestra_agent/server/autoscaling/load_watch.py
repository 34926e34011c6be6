"""Turns samples of containers' CPU and memory counters into load reports for HorizontalPodAutoscalers.

The followed pods are sampled twice a second. Nothing here does I/O.

CPU usage is reported as the mean over a *window* of time. Normally the leader queries it every 15 s, and the
window is the time since the last report. The node reports without a query when a pod is first measured, when
it can no longer be measured, and when its load has *risen sharply*. A `_SpikeDetector` finds such a rise: for
several samples in a row, the load exceeds both the last reported value and the container's recent peaks.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics

SAMPLE_NS: Final = NS_PER_SECOND // 2
# The shortest window of a report that the leader gets by its regular query.
WINDOW_NS_MIN: Final = 5 * NS_PER_SECOND
# A container's first seconds do not count. Otherwise the work of starting new pods would call for more pods.
WARM_UP_NS: Final = 5 * NS_PER_SECOND
# A pod is still sampled for this long after it stops being followed. No pod is followed during a change of
# leader, and without these samples the new leader would have to wait WINDOW_NS_MIN for its first report.
LINGER_NS: Final = 30 * NS_PER_SECOND
# Smaller increases than these never count as a sharp rise.
_CPU_MARGIN_MILLIS: Final = 10
_MEMORY_MARGIN_KIB: Final = 4096
# A span is a number of consecutive samples, which are half a second apart. There is a rise if the newest 4
# samples, or the newest 12, all exceed the highest earlier mean of equally many samples by _RISE_FACTOR.
# The span of 4 reacts quickly, yet ignores a one-second burst, which affects at most 3 samples. The span of
# 12 is for a container that had short bursts earlier: they raise a mean of 12 samples less than one of 4.
_RISE_SPANS: Final = (4, 12)
# The number of samples to keep. They cover 75 seconds, so that work that recurs every minute is among them.
_HISTORY_SAMPLES: Final = 150
# The factor by which a rise must exceed the earlier level. It is well above a HorizontalPodAutoscaler's
# default tolerance of 10%. Smaller rises can wait for the next regular report.
_RISE_FACTOR: Final = 1.25


class ContainerSample(NamedTuple):
    """The counters of a running container."""

    # The number of the container's start. A restart increases it, and resets `cpu_ns`.
    run: int
    # The time since that start.
    age_ns: int
    # The CPU time used since that start.
    cpu_ns: int
    # The working set.
    memory_bytes: int


# By the pod's uid and the container's name.
Samples = Mapping[str, Mapping[str, ContainerSample]]


class _CpuPoint(NamedTuple):
    """A container's cumulative CPU time at the moment of one sample."""

    at_ns: int
    # The CPU time that the container has used since it was first sampled.
    spent_ns: int


class _ContainerHistory:
    """The recent samples of one container, since its last restart."""

    __slots__ = (
        "cpu",
        "cpu_points",
        "last",
        "last_window_start",
        "memory",
        "next_window_start",
        "rise_ns",
        "warm_up_ends_ns",
    )

    def __init__(self, now_ns: int, sample: ContainerSample) -> None:
        self.last = sample
        # Samples before this time count toward no report.
        self.warm_up_ends_ns = now_ns + WARM_UP_NS - min(max(sample.age_ns, 0), WARM_UP_NS)
        self.cpu = _SpikeDetector(_CPU_MARGIN_MILLIS)
        self.memory = _SpikeDetector(_MEMORY_MARGIN_KIB)
        longest_rise = _RISE_SPANS[-1]
        self.cpu_points = deque([_CpuPoint(now_ns, 0)], maxlen=longest_rise)
        # The start of the next report's window, and the start of the last report's window.
        self.next_window_start = self.last_window_start = self.cpu_points[0]
        # The duration of the sharp rise of CPU that ends with the newest sample; 0 if there is none.
        self.rise_ns = 0

    def add(self, now_ns: int, sample: ContainerSample) -> bool:
        """Adds a sample. Returns whether CPU or memory has risen sharply."""
        # Without cgroups the counter is a sum over processes, and can decrease when a process ends.
        spent_ns = max(0, sample.cpu_ns - self.last.cpu_ns)
        self.last = sample
        then_ns, total_ns = self.cpu_points[-1]
        self.cpu_points.append(_CpuPoint(now_ns, total_ns + spent_ns))
        if then_ns < self.warm_up_ends_ns:
            self.next_window_start = self.last_window_start = self.cpu_points[-1]
            return False
        # The detector gets the millicores used since the previous sample. `span` is the length of a sharp
        # rise in samples, or 0 without one.
        span = self.cpu.add(spent_ns * 1000 // max(1, now_ns - then_ns))
        # A rise of N samples covers N intervals, but `rise_ns` leaves out the first. The load may still have
        # been low during part of that interval, which would lower the reported mean.
        self.rise_ns = now_ns - self.cpu_points[-span].at_ns if span else 0
        memory_span = self.memory.add(sample.memory_bytes >> 10)
        return span > 0 or memory_span > 0

    def start_of(self, window_ns: int) -> _CpuPoint:
        """Returns the start of a window that ends now and has about this length.

        If the length is 0 or exceeds the kept samples, the window starts where the last report's window
        ended. If that would make it shorter than WINDOW_NS_MIN, it starts where that window started.
        """
        end_ns = self.cpu_points[-1].at_ns
        if 0 < window_ns < end_ns - self.cpu_points[0].at_ns + SAMPLE_NS // 2:
            return min(list(self.cpu_points)[:-1], key=lambda point: abs(end_ns - point.at_ns - window_ns))
        return (
            self.next_window_start
            if end_ns - self.next_window_start.at_ns >= WINDOW_NS_MIN
            else self.last_window_start
        )

    def report(self, start: _CpuPoint, into: metrics.Usage) -> int:
        """Fills in the usage from `start` until the last sample, and returns the length of that window."""
        end = self.cpu_points[-1]
        window_ns = max(1, end.at_ns - start.at_ns)
        # The two negations make the division round up, as Kubernetes does.
        into.cpu_millis = -((start.spent_ns - end.spent_ns) * 1000 // window_ns)
        into.memory_bytes = self.last.memory_bytes
        self.cpu.record_reported(into.cpu_millis)
        self.memory.record_reported(into.memory_bytes >> 10)
        self.last_window_start = start
        self.next_window_start = end
        return window_ns


class _Pod:
    """The sampling state of one pod."""

    __slots__ = ("ends_ns", "histories", "is_measured", "needs_report")

    def __init__(self) -> None:
        # By container name.
        self.histories: dict[str, _ContainerHistory] = {}
        # The time at which sampling stops. None while the pod is followed.
        self.ends_ns: int | None = None
        # Whether each running container has been sampled for at least WINDOW_NS_MIN after its warm-up.
        self.is_measured = False
        # Set if the pod is followed again before `ends_ns`, as after a change of leader. A report clears it.
        self.needs_report = False

    def add(self, now_ns: int, samples: Mapping[str, ContainerSample]) -> bool:
        """Adds the samples of the running containers. Returns whether one of them has risen sharply."""
        existing = self.histories
        self.histories = {}
        has_risen = False
        for name, sample in samples.items():
            history = existing.get(name)
            if history is None or history.last.run != sample.run:
                history = _ContainerHistory(now_ns, sample)
                self.is_measured = False
            else:
                has_risen |= history.add(now_ns, sample)
            self.histories[name] = history
        if not samples or not self.is_measured:
            # A pod is reported with all its containers or not at all: a part would look like less load.
            begins = [history.next_window_start.at_ns for history in self.histories.values()]
            self.is_measured = now_ns - max(begins, default=now_ns) >= WINDOW_NS_MIN
        return has_risen

    def report(self, into: metrics.PodUsage, window_ns: int) -> None:
        """Fills in the usage over about `window_ns`, or since the last report if that is 0."""
        for name, history in self.histories.items():
            length_ns = history.report(history.start_of(window_ns), into.containers.add(name=name).usage)
            into.window_ms = max(into.window_ms, length_ns // NS_PER_MS)
        self.needs_report = False


class LoadWatch:
    """The followed pods of a node. All times are on the same monotonic clock."""

    def __init__(self) -> None:
        self._pods: dict[str, _Pod] = {}
        self._sampled_ns = 0

    @property
    def uids(self) -> list[str]:
        """The pods to sample, every SAMPLE_NS."""
        return list(self._pods)

    def follow(self, now_ns: int, uids: Iterable[str]) -> None:
        """Replaces the list of followed pods."""
        followed = dict.fromkeys(uids)
        for uid, pod in self._pods.items():
            if uid not in followed and pod.ends_ns is None:
                pod.ends_ns = now_ns + LINGER_NS
        for uid in followed:
            if (existing := self._pods.get(uid)) is None:
                self._pods[uid] = _Pod()
            elif existing.ends_ns is not None:
                existing.ends_ns = None
                existing.needs_report = True

    def step(self, now_ns: int, samples: Samples) -> wire.LoadReport:
        """Adds the samples of one moment. Returns the report to send without a query, usually empty."""
        report = wire.LoadReport()
        self._sampled_ns = now_ns
        for uid, pod in list(self._pods.items()):
            was_measured = pod.is_measured
            has_risen = pod.add(now_ns, samples.get(uid, {}))
            if pod.ends_ns is not None:
                if now_ns >= pod.ends_ns:
                    del self._pods[uid]
            elif not pod.is_measured:
                if was_measured:
                    # An entry without usage tells the leader to drop its measurement of the pod.
                    report.pods.add(uid=uid)
            elif has_risen or pod.needs_report or not was_measured:
                rises = [history.rise_ns for history in pod.histories.values() if history.rise_ns]
                pod.report(report.pods.add(uid=uid), min(rises, default=0))
                # A pod in `fresh` or `risen` makes the leader query all pods of its autoscaler at once.
                if not was_measured:
                    report.fresh.append(uid)
                elif has_risen:
                    report.risen.append(uid)
        return report

    def answer(self, now_ns: int, query: wire.LoadQuery) -> wire.LoadReport:
        """Returns the usage of the query's pods that are measured. A query without uids is for all pods."""
        report = wire.LoadReport(id=query.id)
        # If sampling has stalled, report no pods rather than stale usage.
        if now_ns - self._sampled_ns <= WINDOW_NS_MIN:
            for uid in query.uids or self._pods:
                pod = self._pods.get(uid)
                if pod is not None and pod.is_measured and pod.ends_ns is None:
                    pod.report(report.pods.add(uid=uid), query.window_ms * NS_PER_MS)
        return report


class _SpikeDetector:
    """The recent samples of one resource of a container.

    Normally the leader queries a container's usage every 15 seconds, and gets its mean over that time. These
    are the regular reports. The extra report of a rise is a mean over fewer seconds, so a short burst would
    look like a high load. Therefore a rise has to last for several samples, and has to exceed both the last
    reported value and the container's recent peaks. A periodic or noisy load is left to the regular reports.

    `margin` is added to each threshold, in the samples' unit, so that tiny changes of an idle container do
    not count.
    """

    __slots__ = ("_margin", "_samples", "_streak", "_threshold")

    def __init__(self, margin: int) -> None:
        self._margin = margin
        self._samples: deque[int] = deque(maxlen=_HISTORY_SAMPLES)
        # The value that samples must exceed, derived from the last report. It is infinite before any report.
        self._threshold = float("inf")
        # An optimization: `add` scans `_samples` only when this has reached the shorter span. It counts the
        # consecutive samples above `_threshold`. Overcounting is harmless, as the scan checks them again.
        self._streak = 0

    def record_reported(self, value: int) -> None:
        """Records the value that was last reported to the autoscalers."""
        self._threshold = self._threshold_for(value)
        # The newest samples may already exceed the new threshold. Assume so, and let `add` check them.
        self._streak = _RISE_SPANS[0]

    def add(self, sample: int) -> int:
        """Adds a sample. Returns the length, in samples, of the sharp rise that ends with it, or else 0."""
        self._samples.append(sample)
        self._streak = self._streak + 1 if sample > self._threshold else 0
        if self._streak >= _RISE_SPANS[0]:
            samples = list(self._samples)
            for span in _RISE_SPANS:
                earlier = samples[:-span]
                least = min(samples[-span:])
                if earlier and least > self._threshold and least > self._threshold_for(_peak(earlier, span)):
                    return span
        return 0

    def _threshold_for(self, level: float) -> float:
        return level * _RISE_FACTOR + self._margin


def _peak(samples: list[int], span: int) -> float:
    """The highest mean of `span` samples in a row."""
    span = min(span, len(samples))
    sums = [0, *accumulate(samples)]
    return max(end - start for start, end in zip(sums, sums[span:], strict=False)) / span
