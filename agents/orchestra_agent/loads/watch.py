"""Turns samples of the followed pods' counters into reports, and decides when each pod is reported."""

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.loads.rises import SPANS, Series

SAMPLE_NS: Final = NS_PER_SECOND // 2
# The pace of steady reports. It is metrics-server's.
REPORT_NS: Final = 15 * NS_PER_SECOND
# The shortest window of a report that is no rise.
WINDOW_NS_MIN: Final = 5 * NS_PER_SECOND
# A container's first seconds do not count. Otherwise the work of starting new pods would call for more pods.
WARM_UP_NS: Final = 5 * NS_PER_SECOND
# A pod is sampled for so long after it was last followed. A new leader thus gets a whole window at once.
LINGER_NS: Final = 30 * NS_PER_SECOND
_CPU_FLOOR_MILLIS: Final = 10
_MEMORY_FLOOR_KIB: Final = 4096


class Sample(NamedTuple):
    """The counters of a running container."""

    # A restart changes the run, and begins the cpu's counter anew.
    run: int
    age_ns: int
    cpu_ns: int
    # The working set.
    memory_bytes: int


# By the pod's uid and the container's name.
Samples = Mapping[str, Mapping[str, Sample]]


class _Mark(NamedTuple):
    at_ns: int
    # The cpu time that the container has spent since its trace began.
    spent_ns: int


class _Trace:
    """What one run of a container has used."""

    __slots__ = ("before", "counts_from_ns", "cpu", "last", "marks", "memory", "since", "span")

    def __init__(self, now_ns: int, sample: Sample) -> None:
        self.last = sample
        self.counts_from_ns = now_ns + WARM_UP_NS - min(max(sample.age_ns, 0), WARM_UP_NS)
        self.cpu, self.memory = Series(_CPU_FLOOR_MILLIS), Series(_MEMORY_FLOOR_KIB)
        self.marks = deque([_Mark(now_ns, 0)], maxlen=SPANS[-1])
        # Where the next steady window begins, and where the last reported one began.
        self.since = self.before = self.marks[0]
        # The span of the rise of cpu that the newest sample has shown, or 0.
        self.span = 0

    def add(self, now_ns: int, sample: Sample) -> bool:
        """Takes a sample. Returns whether cpu or memory has risen sharply."""
        # Without control groups, the time of a process can leave the counter when the process ends.
        spent_ns, self.last = max(0, sample.cpu_ns - self.last.cpu_ns), sample
        then_ns, total_ns = self.marks[-1]
        self.marks.append(_Mark(now_ns, total_ns + spent_ns))
        if then_ns < self.counts_from_ns:
            self.since = self.before = self.marks[-1]
            return False
        self.span = self.cpu.add(spent_ns * 1000 // max(1, now_ns - then_ns))
        return bool(self.memory.add(sample.memory_bytes >> 10) or self.span)

    def report(self, into: metrics.Usage) -> int:
        """Fills in the usage, and returns the length of its window. Only a rise of cpu has a short one."""
        end = self.marks[-1]
        if self.span:
            # The first sample of a rise is left out, because the rise has begun somewhere within it.
            start = self.marks[-self.span]
        else:
            start = self.since if end.at_ns - self.since.at_ns >= WINDOW_NS_MIN else self.before
        window_ns = max(1, end.at_ns - start.at_ns)
        # It rounds up, as Kubernetes does.
        into.cpu_millis = -((start.spent_ns - end.spent_ns) * 1000 // window_ns)
        into.memory_bytes = self.last.memory_bytes
        self.cpu.reported(into.cpu_millis)
        self.memory.reported(into.memory_bytes >> 10)
        self.before, self.since = start, end
        return window_ns


class _Pod:
    __slots__ = ("ends_ns", "is_measured", "is_owed", "traces")

    def __init__(self) -> None:
        self.traces: dict[str, _Trace] = {}
        # When its sampling ends. None while it is followed.
        self.ends_ns: int | None = None
        # Whether all its running containers have been measured.
        self.is_measured = False
        # Whether the leader has begun to follow it since its last report.
        self.is_owed = False


class LoadWatch:
    """The followed pods of a node. All times are those of one monotonic clock."""

    def __init__(self) -> None:
        self._pods: dict[str, _Pod] = {}
        self._steady_ns = 0

    @property
    def uids(self) -> list[str]:
        """The pods to sample, every SAMPLE_NS."""
        return list(self._pods)

    def follow(self, now_ns: int, uids: Iterable[str]) -> None:
        """Takes the leader's whole list."""
        followed = dict.fromkeys(uids)
        for uid, pod in self._pods.items():
            if uid not in followed and pod.ends_ns is None:
                pod.ends_ns = now_ns + LINGER_NS
        for uid in followed:
            if (known := self._pods.get(uid)) is None:
                self._pods[uid] = _Pod()
            elif known.ends_ns is not None:
                known.ends_ns, known.is_owed = None, True

    def step(self, now_ns: int, samples: Samples) -> wire.LoadReport:
        """Takes the samples of one moment, and returns what to report. Mostly that has no pods."""
        report = wire.LoadReport()
        is_due = now_ns >= self._steady_ns
        if is_due:
            self._steady_ns = now_ns + REPORT_NS
        for uid, pod in list(self._pods.items()):
            if pod.ends_ns is not None and now_ns >= pod.ends_ns:
                del self._pods[uid]
            elif (found := _step(pod, now_ns, samples.get(uid, {}), is_due)) and pod.ends_ns is None:
                usage, has_risen = found
                usage.uid = uid
                report.pods.append(usage)
                if has_risen:
                    report.risen.append(uid)
        return report


def _step(
    pod: _Pod, now_ns: int, samples: Mapping[str, Sample], is_due: bool
) -> tuple[metrics.PodUsage, bool] | None:
    """Takes a pod's samples. Returns its usage if that is to be reported, and whether it has risen."""
    was_measured, known, pod.traces = pod.is_measured, pod.traces, {}
    has_risen = False
    for name, sample in samples.items():
        trace = known.get(name)
        if trace is None or trace.last.run != sample.run:
            trace, pod.is_measured = _Trace(now_ns, sample), False
        else:
            has_risen |= trace.add(now_ns, sample)
        pod.traces[name] = trace
    if not samples or not pod.is_measured:
        # A pod is measured whole or not at all, because a part of it would look like less load.
        pod.is_measured = bool(samples) and _is_window_full(pod, now_ns)
        if not pod.is_measured:
            return (metrics.PodUsage(), False) if was_measured else None
    elif not (has_risen or pod.is_owed or (is_due and _is_window_full(pod, now_ns))):
        return None
    usage, pod.is_owed = metrics.PodUsage(), False
    windows = [trace.report(usage.containers.add(name=name).usage) for name, trace in pod.traces.items()]
    usage.window_ms = max(windows) // NS_PER_MS
    return usage, has_risen


def _is_window_full(pod: _Pod, now_ns: int) -> bool:
    return all(now_ns - trace.since.at_ns >= WINDOW_NS_MIN for trace in pod.traces.values())
