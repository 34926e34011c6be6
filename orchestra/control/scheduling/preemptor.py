"""The scheduler's preemption step: plans a preemption for a pod that fits nowhere, and evicts the victims.

`algorithm/preemption.py` chooses the victims. This module supplies it with pods and PodDisruptionBudgets from
the informers, caches failed searches, and pauses a long search so that the event loop is not blocked.
"""

import math
from collections import Counter, OrderedDict
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.apiserver.verbs.evicting import EvictionCause
from orchestra.base.errors import NotFound, PreconditionFailed
from orchestra.base.steps import Steps
from orchestra.control.scheduling.algorithm.preemption import (
    Occupant,
    Preemption,
    choose_preemption_in_steps,
    make_occupant,
    preempt_exactly,
    why_preemption_cannot_help,
)
from orchestra.control.scheduling.algorithm.resource_fit import NodeReasons
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import union
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.informers import BY_NODE, Informers
from orchestra.informers.change_detection import NO_PART
from orchestra.objects.kinds import POD, POD_DISRUPTION_BUDGET
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import selected_pods
from orchestra.objects.temporary_replicas import STANDS_IN_FOR
from orchestra.pb import core, meta, policy

# The most entries in the cache `Preemptor._unhelpful`.
_UNHELPFUL_ENTRIES_MAX: Final = 64
# How much is charged to the work budget for examining one node, roughly in microseconds. The precheck is
# `why_preemption_cannot_help`. The dry run tests whether the pod would fit without the node's occupants.
_PRECHECK_UNITS: Final = 40
_DRY_RUN_UNITS: Final = 1000


class Preemptor:
    """The part of the Scheduler that preempts pods. It does nothing while all pods have the same priority."""

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder) -> None:
        self.budgets = informers.of(POD_DISRUPTION_BUDGET)
        self._objects = objects
        self._recorder = recorder
        self._pods = informers.of(POD)
        # The number of pods with each priority.
        self._priorities: Counter[int] = Counter()
        # The (view, version) for which `_failed_searches` and `_paused` are valid.
        self._searched_view: tuple[ClusterView, int] | None = None
        # The (priority, shape) of each search that found nothing. Pods of the same template skip the search.
        self._failed_searches: set[tuple[int, PodShape]] = set()
        # The unfinished search, as ((pod's uid, pod's resourceVersion), generator).
        self._paused: tuple[tuple[str, str], Steps[Preemption | None]] | None = None
        # An LRU cache, by a pod's (priority, requests, host ports), of the nodes that fail the precheck.
        self._unhelpful: OrderedDict[Hashable, NodeReasons] = OrderedDict()
        self._pods.subscribe(self._pod_changed, parts=NO_PART)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Counts pods by priority. Updates are ignored, because a pod's priority never changes."""
        if old is None and new is not None:
            self._priorities[new.spec.priority] += 1
        elif new is None and old is not None:
            self._priorities -= Counter([old.spec.priority])

    def may_preempt(self, pod: core.Pod) -> bool:
        """Whether the pod is allowed to preempt, and there is any pod of a lower priority."""
        if pod.spec.preemptionPolicy == "Never" or pod.spec.priority <= min(self._priorities):
            return False
        # A preemption cannot be taken back, so a temporary replica waits until its original is evicted.
        original = pod.metadata.annotations.get(STANDS_IN_FOR)
        return original is None or self._pods.get(pod.metadata.namespace, original) is None

    def plan(self, cache: SchedulerCache, pod: core.Pod, shape: PodShape) -> Preemption | None:
        """Returns a preemption that makes room for a pod that fits nowhere, or None.

        Raises: DecisionPaused if the work budget runs out. The scheduler then puts the pod back in its queue.
        The next call for the same pod resumes the search, unless the pod or the view has changed.
        """
        view = cache.view
        priority = pod.spec.priority
        if not self.may_preempt(pod):
            return None
        if self._searched_view != (view, view.version):
            if self._searched_view is not None and self._searched_view[0] is not view:
                self._unhelpful.clear()
            self._searched_view = (view, view.version)
            self._failed_searches = set()
            self._paused = None
        # Labels that no affinity or spread rule uses are dropped, so that a StatefulSet's pods, whose labels
        # differ, share one search.
        search = priority, view.topology.without_unread_labels(shape)
        if search in self._failed_searches:
            return None
        pod_version = pod.metadata.uid, pod.metadata.resourceVersion
        if self._paused is None or self._paused[0] != pod_version:
            potential_nodes = cache.cycle.potential_nodes(shape)
            unhelpful_nodes = union(self._unhelpful_nodes(view, shape).current().values())
            nodes = potential_nodes & ~unhelpful_nodes
            budgets_by_labels: dict[Hashable, list[policy.PodDisruptionBudget]] = {}
            occupants = partial(self._occupants, cache, priority, budgets_by_labels)
            # The search stops once it has found enough nodes on which preemption works. The nominated node is
            # tried first, so that it is not missed: this pod's earlier victims are already leaving it.
            self._paused = (
                pod_version,
                choose_preemption_in_steps(
                    cache.cycle, shape, occupants, pod.status.nominatedNodeName, nodes
                ),
            )
        while True:
            try:
                # Each step is the dry run of one node. If the work budget ran out within a step,
                # DecisionPaused would end the generator and leave the view modified. So the limit is infinite
                # during the step, and `spend` charges for the step afterwards, where it is safe to raise.
                with view.node_index.work_budget.limited(math.inf):
                    next(self._paused[1])
            except StopIteration as end:
                self._paused = None
                found: Preemption | None = end.value
                if found is None:
                    self._failed_searches.add(search)
                return found
            view.node_index.work_budget.spend(_DRY_RUN_UNITS)

    def plan_for_claim(
        self, cache: SchedulerCache, pod: core.Pod, shape: PodShape, users: Sequence[core.Pod]
    ) -> Preemption | None:
        """Returns a preemption that takes a pod's ReadWriteOncePod claims from their `users`, or None."""
        uids = {each.metadata.uid for each in users}
        node = cache.view.node_of(users[0].metadata.uid)
        if node is None or not self.may_preempt(pod):
            return None
        occupants = self._occupants(cache, pod.spec.priority, {}, node)
        victims = [each for each in occupants if each.pod.metadata.uid in uids]
        # Each user must have a lower priority, and as in Kubernetes, all victims must be on one node.
        return preempt_exactly(cache.cycle, shape, node, victims) if len(victims) == len(uids) else None

    def _unhelpful_nodes(self, view: ClusterView, shape: PodShape) -> NodeReasons:
        cache_key = shape.priority, shape.requests, shape.class_resources, shape.host_ports
        if cache_key not in self._unhelpful:
            self._unhelpful[cache_key] = NodeReasons(
                view, partial(why_preemption_cannot_help, view, shape), _PRECHECK_UNITS
            )
            if len(self._unhelpful) > _UNHELPFUL_ENTRIES_MAX:
                self._unhelpful.popitem(last=False)
        self._unhelpful.move_to_end(cache_key)
        return self._unhelpful[cache_key]

    def _occupants(
        self,
        cache: SchedulerCache,
        priority: int,
        budgets_by_labels: dict[Hashable, list[policy.PodDisruptionBudget]],
        node: str,
    ) -> list[Occupant]:
        """Returns a node's lower-priority pods, including those that are reserved there but not yet bound.

        `budgets_by_labels` caches the budgets that select a (namespace, labels), for one search.
        """
        shapes_by_uid = cache.view.pods_on(node)
        found = []
        keys = [cache.reserved[uid].split("/", 1) for uid in shapes_by_uid if uid in cache.reserved]
        reserved = [self._pods.get(*key) for key in keys]
        unbound = [pod for pod in reserved if pod is not None and not pod.spec.nodeName]
        for pod in (*self._pods.by_index(BY_NODE, node), *unbound):
            uid = pod.metadata.uid
            shape = shapes_by_uid.get(uid)
            # A mirror pod is skipped, because evicting it does not stop its static pod.
            if shape is None or pod.spec.priority >= priority or mirrored_hash(pod):
                continue
            labels = shape.namespace, shape.labels
            if labels not in budgets_by_labels:
                budgets_by_labels[labels] = [
                    each for each in self.budgets.list(shape.namespace) if selected_pods(each, [pod])
                ]
            # Assumed pods count as bound.
            is_bound = bool(pod.spec.nodeName) or uid in cache.assumed
            found.append(make_occupant(pod, shape, budgets_by_labels[labels], is_bound=is_bound))
        return found

    async def evict(self, preemption: Preemption, for_pod: core.Pod) -> None:
        """Evicts the victims, and returns once the informers show the evictions.

        Raises: TooManyRequests if a budget allows fewer disruptions than the plan assumed; ApiError.
        """
        # The message names the preempting pod by uid, because users who may read the victim may not be
        # allowed to see the other pod's namespace.
        message = f"Preempted by pod {for_pod.metadata.uid} on node {preemption.node}"
        victims = [each.pod for each in preemption.victims if not each.is_harmless]
        # The victims that are evicted although a budget forbids it come last, because they would otherwise
        # use up the disruptions that budgets allow for the others.
        for pod in sorted(victims, key=lambda pod: pod.metadata.uid in preemption.budget_violations):
            metadata = pod.metadata
            cause = EvictionCause(
                "PreemptionByScheduler",
                message,
                overrides_budgets=metadata.uid in preemption.budget_violations,
                # Admission webhooks see a DELETE of the pod, and not the creation of an Eviction.
                is_delete=True,
            )
            options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=metadata.uid))
            try:
                evicted_pod, _ = await self._objects.evict(metadata.namespace, metadata.name, options, cause)
            except (NotFound, PreconditionFailed):
                continue
            self._recorder.record(pod, "Normal", "Preempted", message)
            for informer in (self._pods, self.budgets):
                await informer.wait_revision(int(evicted_pod.metadata.resourceVersion))
