"""Decides which unschedulable pods the scheduler should retry after the cluster has changed.

This serves the purpose of kube-scheduler's queueing hints. The pods stay in the SchedulingQueue meanwhile.
Here they are grouped by shape, and after a change each group is checked once, instead of each pod. If a group
fits a node, only its first pod is "released": returned for a retry. The next one follows if the group still
fits afterwards. So room for one pod does not cause a retry of them all.

A "pass" checks all groups that some changes may have helped. It may take several calls of `pods_to_retry`,
which the scheduler makes between its scheduling attempts.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Final

from orchestra.base.units import NS_PER_MS
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.pod_shape import PodShape, without_inter_pod_rules

# One call of `pods_to_retry` checks groups for about this long at most.
SLICE_NS: Final = 3 * NS_PER_MS
# After a pass that took several calls, the next pass waits for REST_FACTOR times its duration, and at most
# for REST_LIMIT_NS. This keeps thousands of different unschedulable pods from using all of the process's CPU.
REST_FACTOR: Final = 4
REST_LIMIT_NS: Final = 5000 * NS_PER_MS


@dataclass(slots=True, eq=False)
class _ShapeGroup:
    """Unschedulable pods that fit the same nodes."""

    # The shape that the pods share. If they would fit no node even without their rules, it omits the rules.
    # Otherwise it omits the labels that no rule reads.
    shape: PodShape
    # The last reported rejection reasons, each with its number of nodes.
    reasons: tuple[tuple[str, int], ...]
    # Whether nodes have changed since `reasons` was computed.
    is_outdated: bool = False
    # The label keys that `add` has removed from `shape`, because no rule used them at the time.
    dropped_label_keys: set[str] = field(default_factory=set)
    # A heap of (-priority, arrival, the pod's key). An item is stale, and is skipped, unless `pods` has it.
    order: list[tuple[int, int, str]] = field(default_factory=list)
    # Each pod's current item in `order`, by the pod's key.
    pods: dict[str, tuple[int, int, str]] = field(default_factory=dict)


class UnschedulablePods:
    """The pods that fit no node, in groups of the same shape."""

    def __init__(self, cycle: SchedulingCycle, now_ns: Callable[[], int]) -> None:
        self._cycle = cycle
        self._now_ns = now_ns
        self._groups: dict[PodShape, _ShapeGroup] = {}
        self._group_of: dict[str, _ShapeGroup] = {}
        # The groups that only affinity or spread rules keep from fitting. A change that frees no capacity,
        # such as placing another pod, may help them too.
        self._excluded_by_rules: dict[_ShapeGroup, None] = {}
        # The groups that `pods_to_retry` has yet to check, as an ordered set.
        self._to_check: dict[_ShapeGroup, None] = {}
        # The former group of each released pod whose attempt is still to come, by the pod's key.
        self._released: dict[str, _ShapeGroup] = {}
        # The view's version and its count of openings when the last pass began.
        self._version = cycle.view.version
        self._openings = cycle.view.openings.position
        # The time that the current pass has taken in earlier calls. It is 0 if no pass is unfinished.
        self._spent_ns = 0
        # When the next pass may begin.
        self._rest_until_ns = 0

    def next_ns(self) -> int | None:
        """Returns when `pods_to_retry` has more to do: 0 for now, None for not until the next change."""
        if self._to_check:
            return 0
        return self._rest_until_ns if self._groups and self._version != self._cycle.view.version else None

    def add(self, key: str, rank: tuple[int, int], shape: PodShape) -> None:
        """Adds a pod that was just found unschedulable. `rank` is its (-priority, order of arrival)."""
        self._remove_from_group(key)
        without_rules = without_inter_pod_rules(shape)
        # If the pod would fit without its rules, then only those keep it from being scheduled.
        is_excluded_by_rules = self._cycle.fits(without_rules)
        labels = shape.labels
        # Drop what does not affect the outcome, such as labels that no rule reads, so that groups are large.
        shape = (
            self._cycle.view.topology.without_unread_labels(shape) if is_excluded_by_rules else without_rules
        )
        group = self._groups.get(shape)
        if group is None:
            group = self._groups[shape] = _ShapeGroup(shape, self._cycle.choose(shape).reasons)
        if is_excluded_by_rules:
            self._excluded_by_rules[group] = None
            group.dropped_label_keys.update(label[0] for label in labels if label not in shape.labels)
        item = group.pods[key] = (*rank, key)
        heappush(group.order, item)
        self._group_of[key] = group
        if len(group.order) > 2 * len(group.pods):
            group.order = sorted(group.pods.values())

    def remove(self, key: str) -> None:
        """Removes a pod that has got a node, or no longer needs one."""
        self._remove_from_group(key)
        group = self._released.pop(key, None)
        if group is not None and group.pods:
            self._to_check[group] = None

    def attempt_finished(self, key: str) -> str | None:
        """Records that the scheduler has made an attempt for a pod.

        If that pod was released, and its group still fits, this releases the group's next pod and returns its
        key. Otherwise it returns None.
        """
        group = self._released.pop(key, None)
        if group is None:
            return None
        following = self._release_next(group)
        if following is None and group.is_outdated:
            self._to_check[group] = None
        return following

    def nodes_changed(self) -> None:
        """Records that a node was added, removed or changed, which may outdate the rejection reasons."""
        for group in self._groups.values():
            group.is_outdated = True
            self._to_check[group] = None

    def pods_to_retry(self) -> Iterator[tuple[str, bool]]:
        """Yields (key, fits) for each pod to retry.

        A pod with `fits` False is retried either to update the reasons in its PodScheduled condition, or so
        that the scheduler calls `add` for it again, which regroups it.
        """
        view = self._cycle.view
        began_ns = self._now_ns()
        if self._version != view.version and not self._spent_ns and began_ns >= self._rest_until_ns:
            has_openings = self._openings != view.openings.position
            affected = self._groups.values() if has_openings else self._excluded_by_rules
            for group in affected:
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
        if any(label in self._cycle.view.topology.anti_affinity_keys for label in group.dropped_label_keys):
            # A new anti-affinity rule tells the pods apart. Their next attempts put them into new groups.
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
        """Removes the group's first pod and returns its key, if the group fits a node now."""
        if not group.pods or not self._cycle.fits(group.shape):
            return None
        while (item := heappop(group.order)) != group.pods.get(item[2]):
            continue
        _, _, key = item
        self._remove_from_group(key)
        self._released[key] = group
        return key

    def _remove_from_group(self, key: str) -> None:
        group = self._group_of.pop(key, None)
        if group is not None:
            del group.pods[key]
            if not group.pods:
                del self._groups[group.shape]
                self._excluded_by_rules.pop(group, None)
