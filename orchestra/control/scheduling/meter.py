"""Measures the scheduler, under the metric names of kube-scheduler.

The `Scheduler` has no meter until `features/component_metrics` asks for its metrics.
An *attempt* is one decision on a pod, together with the write of its binding if a node was found.

Source: Kubernetes, pkg/scheduler/metrics/metrics.go.
"""

from collections.abc import Callable, Coroutine
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.base.clock import Clock
from orchestra.base.histogram import Histogram, Histograms, exponential_bounds
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.algorithm.queue import SchedulingQueue

# kube-scheduler's bounds begin at 1 ms. Most of our decisions take less, so there are four more below that.
_ATTEMPT_BOUNDS_SECONDS: Final = exponential_bounds(0.001 / 16, 2, 19)
_POD_BOUNDS_SECONDS: Final = exponential_bounds(0.01 / 8, 2, 23)
# The label `attempts` is "15+" from this number on, to bound the number of series.
_ATTEMPTS_MAX: Final = 15
_PROFILE: Final = "default-scheduler"


class SchedulerMeter:
    """The scheduler's counters, since the meter was attached. Times are monotonic nanoseconds."""

    def __init__(self, clock: Clock) -> None:
        self._now_ns = clock.monotonic_ns
        self._decisions = Histogram(_ATTEMPT_BOUNDS_SECONDS)
        # By the attempt's result.
        self._attempts = {
            result: Histogram(_ATTEMPT_BOUNDS_SECONDS) for result in ("scheduled", "unschedulable", "error")
        }
        # The times from a pod's arrival in the queue until its binding, by the label `attempts`.
        self._pods: Histograms[str] = Histograms(_POD_BOUNDS_SECONDS)

    def decided(self, began_ns: int, *, has_node: bool) -> None:
        """Records a decision that has just been made. Without a node, the attempt ends with it."""
        seconds = self._seconds_since(began_ns)
        self._decisions.observe(seconds)
        if not has_node:
            self._attempts["unschedulable"].observe(seconds)

    async def bind(
        self, write: Callable[[], Coroutine[None, None, bool]], began_ns: int, added_ns: int, failures: int
    ) -> None:
        """Awaits `write`, which binds a pod and returns whether it has succeeded, and records the attempt.

        The attempt began at `began_ns`. The pod was queued at `added_ns`, and has had `failures` attempts.
        """
        is_bound = await write()
        self._attempts["scheduled" if is_bound else "error"].observe(self._seconds_since(began_ns))
        if is_bound:
            attempts = str(failures + 1) if failures + 1 < _ATTEMPTS_MAX else f"{_ATTEMPTS_MAX}+"
            self._pods[attempts].observe(self._seconds_since(added_ns))

    def _seconds_since(self, began_ns: int) -> float:
        return (self._now_ns() - began_ns) / NS_PER_SECOND

    def add_to(self, metrics: Metrics, queue: SchedulingQueue) -> None:
        """Adds the counters, and the numbers of pods in the scheduler's queue, to a scrape."""
        for state, count in queue.count_by_state(self._now_ns()).items():
            metrics.gauge("scheduler_pending_pods", "Pods that wait for a node.", count, queue=state)
        metrics.histogram(
            "scheduler_scheduling_algorithm_duration_seconds", "Time spent choosing a pod's node.",
            self._decisions.bounds, self._decisions.counts, self._decisions.total,
        )  # fmt: skip
        for result, histogram in self._attempts.items():
            metrics.counter(
                "scheduler_schedule_attempts_total", "Attempts to schedule a pod.", sum(histogram.counts),
                result=result, profile=_PROFILE,
            )  # fmt: skip
            metrics.histogram(
                "scheduler_scheduling_attempt_duration_seconds",
                "Time spent choosing a pod's node and writing its binding.",
                histogram.bounds, histogram.counts, histogram.total, result=result, profile=_PROFILE,
            )  # fmt: skip
        for attempts, histogram in self._pods.items():
            metrics.histogram(
                "scheduler_pod_scheduling_sli_duration_seconds",
                "Time from a pod's arrival in the scheduler's queue until its binding.",
                histogram.bounds, histogram.counts, histogram.total, attempts=attempts,
            )  # fmt: skip
