"""Pods that fit no node, in groups of equal needs, and the decision when one of them is worth another try."""

from collections.abc import Callable, Iterator
from dataclasses import field
from heapq import heappop, heappush
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.pod_shape import PodShape, without_inter_pod_rules

# One round checks groups for at most this long.
SLICE_NS: Final = 3 * NS_PER_MS
# After a pass that took several rounds, changes of pods gather for so many times its duration, up to a limit.
# So thousands of different pods that wait do not take all of the leader's time.
REST_FACTOR: Final = 4
REST_LIMIT_NS: Final = 5000 * NS_PER_MS


@dataclass(slots=True, eq=False)
class _ShapeGroup:
    shape: PodShape
    # Why no node took the shape when that was last reported.
    reasons: tuple[tuple[str, int], ...]
    # Whether nodes have changed since then.
    is_outdated: bool = False
    # The keys of the labels that its pods have and the shape lacks.
    dropped_label_keys: set[str] = field(default_factory=set)
    # The item of each pod in `order`, by the pod's key.
    pods: dict[str, tuple[int, int, str]] = field(default_factory=dict)
    # A heap of (-priority, arrival, key). Items that `pods` does not have are skipped.
    order: list[tuple[int, int, str]] = field(default_factory=list)


class UnschedulablePods:
    """Asks the cycle once for each group whether a change has helped, instead of trying each pod again.

    A group that fits gives up one pod at a time, so that room for one costs one try, however many wait.
    """

    def __init__(self, cycle: SchedulingCycle, now_ns: Callable[[], int]) -> None:
        self._cycle = cycle
        self._now_ns = now_ns
        self._groups: dict[PodShape, _ShapeGroup] = {}
        self._group_of: dict[str, _ShapeGroup] = {}
        # The groups that the rules of affinity and spread hold back. Any placed pod may help them.
        self._excluded_by_rules: dict[_ShapeGroup, None] = {}
        # The groups to check.
        self._to_check: dict[_ShapeGroup, None] = {}
        # For each pod that has been given up and not tried yet, its group.
        self._released: dict[str, _ShapeGroup] = {}
        self._version = cycle.view.version
        self._openings = cycle.view.openings.position
        # How long the present pass over groups has taken, and when the next may begin.
        self._spent_ns = self._rest_until_ns = 0

    def next_ns(self) -> int | None:
        """When `pods_to_retry` has more to do, or None if that takes another change."""
        if self._to_check:
            return 0
        return self._rest_until_ns if self._groups and self._version != self._cycle.view.version else None

    def add(self, key: str, rank: tuple[int, int], shape: PodShape) -> None:
        """Adds a pod that the cycle has just refused. `rank` is its place in the queue."""
        self._remove_from_group(key)
        plain = without_inter_pod_rules(shape)
        is_barred = self._cycle.fits(plain)
        labels, shape = (
            shape.labels,
            self._cycle.view.topology.without_unread_labels(shape) if is_barred else plain,
        )
        group = self._groups.get(shape)
        if group is None:
            group = self._groups[shape] = _ShapeGroup(shape, self._cycle.choose(shape).reasons)
        if is_barred:
            self._excluded_by_rules[group] = None
            group.dropped_label_keys.update(label[0] for label in labels if label not in shape.labels)
        item = group.pods[key] = (*rank, key)
        heappush(group.order, item)
        self._group_of[key] = group
        if len(group.order) > 2 * len(group.pods):
            group.order = sorted(group.pods.values())

    def remove(self, key: str) -> None:
        """Removes a pod that needs no node any more."""
        self._remove_from_group(key)
        group = self._released.pop(key, None)
        if group is not None and group.pods:
            self._to_check[group] = None

    def attempt_finished(self, key: str) -> str | None:
        """Notes that a pod had its try. Returns the pod that is next, if its group still fits."""
        group = self._released.pop(key, None)
        if group is None:
            return None
        following = self._release_next(group)
        if following is None and group.is_outdated:
            self._to_check[group] = None
        return following

    def nodes_changed(self) -> None:
        """Notes that a node has come, gone or changed, so that the pods' messages may be out of date."""
        for group in self._groups.values():
            group.is_outdated = True
            self._to_check[group] = None

    def pods_to_retry(self) -> Iterator[tuple[str, bool]]:
        """Yields the pods to try again, each with whether it fits now. The others have new reasons."""
        view = self._cycle.view
        began_ns = self._now_ns()
        if self._version != view.version and not self._spent_ns and began_ns >= self._rest_until_ns:
            for group in (
                self._excluded_by_rules if self._openings == view.openings.position else self._groups.values()
            ):
                self._to_check[group] = None
            self._version = view.version
            self._openings = view.openings.position
        for group in list(self._to_check):
            del self._to_check[group]
            yield from self._check(group)
            spent_ns = self._now_ns() - began_ns
            if spent_ns > SLICE_NS and self._to_check:
                self._spent_ns += spent_ns
                return
        if self._spent_ns:
            self._rest_until_ns = self._now_ns() + min(REST_FACTOR * self._spent_ns, REST_LIMIT_NS)
            self._spent_ns = 0

    def _check(self, group: _ShapeGroup) -> Iterator[tuple[str, bool]]:
        if any(key in self._cycle.view.topology.anti_affinity_keys for key in group.dropped_label_keys):
            # A new rule tells its pods apart. Their tries put them into other groups.
            for key in list(group.pods):
                self._remove_from_group(key)
                yield key, False
        elif (first := self._release_next(group)) is not None:
            yield first, True
        elif group.is_outdated and group.pods:
            group.is_outdated = False
            before, group.reasons = group.reasons, self._cycle.choose(group.shape).reasons
            if group.reasons != before:
                yield from ((key, False) for key in list(group.pods))

    def _release_next(self, group: _ShapeGroup) -> str | None:
        if not group.pods or not self._cycle.fits(group.shape):
            return None
        while (item := heappop(group.order)) != group.pods.get(item[2]):
            continue
        self._remove_from_group(item[2])
        self._released[item[2]] = group
        return item[2]

    def _remove_from_group(self, key: str) -> None:
        group = self._group_of.pop(key, None)
        if group is not None:
            del group.pods[key]
            if not group.pods:
                del self._groups[group.shape]
                self._excluded_by_rules.pop(group, None)
