"""Limits how much of the scheduler's time the searches for devices take (dynamic resource allocation).

A unit of work is about a microsecond. A pod is "slow" if its last attempt has taken much work and found no
node. After such an attempt, all slow pods pause, so that together they get a fifth of the scheduler's time.
"""

from typing import Final

from orchestra.objects.kinds import name_of
from orchestra.pb import core

_SLOW_UNITS: Final = 20_000
# The pause lasts this many times as long as the attempt.
_PAUSE_FACTOR: Final = 4
_NS_PER_UNIT: Final = 1000
# Once a namespace has this many slow pods, its other pods with unallocated claims pause too. Otherwise a
# thousand new pods would each get a full first attempt, ahead of all pods behind them in the queue.
_SLOW_PODS_PER_NAMESPACE: Final = 4


class SearchPacing:
    """Remembers the slow pods, and the work of interrupted attempts. Times are monotonic."""

    def __init__(self) -> None:
        # The names of the slow pods, by namespace. No set is empty.
        self._slow: dict[str, set[str]] = {}
        self._pause_ends_ns = 0
        # By a pod's namespace/name, the work of the attempt that its scheduling decision has made so far.
        # DecisionPaused can interrupt a decision at any step, and the repetition continues that attempt.
        self._unfinished: dict[str, int] = {}

    def must_pause(self, pod: core.Pod, now_ns: int) -> bool:
        """Whether no devices may be searched for a pod at this time."""
        slow = self._slow.get(pod.metadata.namespace, ())
        is_affected = pod.metadata.name in slow or len(slow) >= _SLOW_PODS_PER_NAMESPACE
        return is_affected and now_ns < self._pause_ends_ns

    def units_so_far(self, pod: core.Pod) -> int:
        """Returns the work that a pod's current attempt has already done."""
        return self._unfinished.get(name_of(pod), 0)

    def record_progress(self, pod: core.Pod, units: int) -> None:
        """Records the total work of a pod's current attempt."""
        self._unfinished[name_of(pod)] = units

    def record_failure(self, pod: core.Pod, now_ns: int) -> None:
        """Ends a pod's attempt, which has found no node."""
        units = self.units_so_far(pod)
        self.forget(pod)
        if units >= _SLOW_UNITS:
            self._slow.setdefault(pod.metadata.namespace, set()).add(pod.metadata.name)
            self._pause_ends_ns = max(now_ns, self._pause_ends_ns) + _PAUSE_FACTOR * units * _NS_PER_UNIT

    def forget(self, pod: core.Pod) -> None:
        """Drops all records of a pod that has found a node, or is gone."""
        self._unfinished.pop(name_of(pod), None)
        namespace = pod.metadata.namespace
        if namespace in self._slow:
            self._slow[namespace].discard(pod.metadata.name)
            if not self._slow[namespace]:
                del self._slow[namespace]
