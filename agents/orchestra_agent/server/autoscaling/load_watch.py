"""Turns samples of the followed pods' counters into reports, and decides what cannot wait for a query."""

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.server.autoscaling.spikes import SPANS, Series

SAMPLE_NS: Final = NS_PER_SECOND // 2
# The shortest window, except around a rise. Samples that are older than this answer no query.
WINDOW_NS_MIN: Final = 5 * NS_PER_SECOND
# A container's first seconds do not count. Otherwise the work of starting new pods would call for more pods.
WARM_UP_NS: Final = 5 * NS_PER_SECOND
# A pod is sampled for so long after it was last followed. A new leader thus gets a whole window at once.
LINGER_NS: Final = 30 * NS_PER_SECOND
_CPU_FLOOR_MILLIS: Final = 10
_MEMORY_FLOOR_KIB: Final = 4096


class Sample(NamedTuple):
    """The counters of a running container."""

    # A restart changes the run, and begins the cpu's counter again.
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

    __slots__ = ("before", "counts_from_ns", "cpu", "last", "marks", "memory", "rise_ns", "since")

    def __init__(self, now_ns: int, sample: Sample) -> None:
        self.last = sample
        self.counts_from_ns = now_ns + WARM_UP_NS - min(max(sample.age_ns, 0), WARM_UP_NS)
        self.cpu = Series(_CPU_FLOOR_MILLIS)
        self.memory = Series(_MEMORY_FLOOR_KIB)
        self.marks = deque([_Mark(now_ns, 0)], maxlen=SPANS[-1])
        # Where the next steady window begins, and where the last reported one began.
        self.since = self.before = self.marks[0]
        # The window of the rise of cpu that the newest sample has shown, or 0.
        self.rise_ns = 0

    def add(self, now_ns: int, sample: Sample) -> bool:
        """Takes a sample. Returns whether cpu or memory has risen sharply."""
        # Without control groups, the time of a process can leave the counter when the process ends.
        spent_ns, self.last = max(0, sample.cpu_ns - self.last.cpu_ns), sample
        then_ns, total_ns = self.marks[-1]
        self.marks.append(_Mark(now_ns, total_ns + spent_ns))
        if then_ns < self.counts_from_ns:
            self.since = self.before = self.marks[-1]
            return False
        span = self.cpu.add(spent_ns * 1000 // max(1, now_ns - then_ns))
        # The first sample of a rise is left out, because the rise has begun somewhere within it.
        self.rise_ns = now_ns - self.marks[-span].at_ns if span else 0
        return bool(self.memory.add(sample.memory_bytes >> 10) or span)

    def start_of(self, window_ns: int) -> _Mark:
        """The beginning of a window of about this length. See LoadQuery.window_ms."""
        end_ns = self.marks[-1].at_ns
        if 0 < window_ns < end_ns - self.marks[0].at_ns + SAMPLE_NS // 2:
            return min(list(self.marks)[:-1], key=lambda mark: abs(end_ns - mark.at_ns - window_ns))
        return self.since if end_ns - self.since.at_ns >= WINDOW_NS_MIN else self.before

    def report(self, start: _Mark, into: metrics.Usage) -> int:
        """Fills in the usage from a mark until the last sample, and returns the length of that window."""
        end = self.marks[-1]
        window_ns = max(1, end.at_ns - start.at_ns)
        # It rounds up, as Kubernetes does.
        into.cpu_millis = -((start.spent_ns - end.spent_ns) * 1000 // window_ns)
        into.memory_bytes = self.last.memory_bytes
        self.cpu.reported(into.cpu_millis)
        self.memory.reported(into.memory_bytes >> 10)
        self.before = start
        self.since = end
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

    def add(self, now_ns: int, samples: Mapping[str, Sample]) -> bool:
        """Takes the samples of the running containers. Returns whether one of them has risen sharply."""
        known, self.traces, has_risen = self.traces, {}, False
        for name, sample in samples.items():
            trace = known.get(name)
            if trace is None or trace.last.run != sample.run:
                trace = _Trace(now_ns, sample)
                self.is_measured = False
            else:
                has_risen |= trace.add(now_ns, sample)
            self.traces[name] = trace
        if not samples or not self.is_measured:
            # A pod is measured whole or not at all, because a part of it would look like less load.
            begins = [trace.since.at_ns for trace in self.traces.values()]
            self.is_measured = now_ns - max(begins, default=now_ns) >= WINDOW_NS_MIN
        return has_risen

    def report(self, into: metrics.PodUsage, window_ns: int) -> None:
        """Fills in the usage over a window. See LoadQuery.window_ms."""
        for name, trace in self.traces.items():
            length_ns = trace.report(trace.start_of(window_ns), into.containers.add(name=name).usage)
            into.window_ms = max(into.window_ms, length_ns // NS_PER_MS)
        self.is_owed = False


class LoadWatch:
    """The followed pods of a node. All times are those of one monotonic clock."""

    def __init__(self) -> None:
        self._pods: dict[str, _Pod] = {}
        self._sampled_ns = 0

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
                known.ends_ns = None
                known.is_owed = True

    def step(self, now_ns: int, samples: Samples) -> wire.LoadReport:
        """Takes the samples of one moment, and returns what to report unasked. Mostly that has no pods."""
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
                    report.pods.add(uid=uid)
            elif has_risen or pod.is_owed or not was_measured:
                rises = [trace.rise_ns for trace in pod.traces.values() if trace.rise_ns]
                pod.report(report.pods.add(uid=uid), min(rises, default=0))
                if has_risen or not was_measured:
                    (report.risen if was_measured else report.fresh).append(uid)
        return report

    def answer(self, now_ns: int, query: wire.LoadQuery) -> wire.LoadReport:
        """Returns the usage of those pods of a query that are measured."""
        report = wire.LoadReport(id=query.id)
        if now_ns - self._sampled_ns <= WINDOW_NS_MIN:
            for uid in query.uids or self._pods:
                pod = self._pods.get(uid)
                if pod is not None and pod.is_measured and pod.ends_ns is None:
                    pod.report(report.pods.add(uid=uid), query.window_ms * NS_PER_MS)
        return report
