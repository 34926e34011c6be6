"""Plans preemptions on the scheduler's view and caches, and evicts their victims."""

import math
from collections import Counter, OrderedDict
from collections.abc import Hashable
from functools import partial
from typing import Final

from orchestra.base.errors import NotFound, PreconditionFailed
from orchestra.base.steps import Steps
from orchestra.control.scheduling.algorithm.preemption import (
    Occupant,
    Preemption,
    choosing,
    occupant,
    why_hopeless,
)
from orchestra.control.scheduling.algorithm.resource_fit import NodeReasons
from orchestra.control.scheduling.cache import Ledger
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import union
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects.kinds import POD, POD_DISRUPTION_BUDGET
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import selected
from orchestra.pb import core, meta, policy
from orchestra.store.change_detection import NO_PART
from orchestra.store.events import Recorder
from orchestra.store.informer import BY_NODE, Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.verbs.evicting import EvictionCause

# The nodes where no preemption can help are remembered for this many priorities and sizes of pods.
_SIZES_KEPT: Final = 64
# The effort of judging a node by the shapes of its pods, and that of trying its pods.
_JUDGING_UNITS: Final = 40
_TRIAL_UNITS: Final = 1000


class Preemptor:
    """The part of the Scheduler that preempts pods. It does nothing while all pods have the same priority."""

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder) -> None:
        self.budgets = informers.of(POD_DISRUPTION_BUDGET)
        self._objects = objects
        self._recorder = recorder
        self._pods = informers.of(POD)
        self._priorities: Counter[int] = Counter()
        # The searches that found nothing in one version of a view. Pods of the same template skip them.
        self._in_vain: set[tuple[int, PodShape]] = set()
        self._searched: tuple[ClusterView, int] | None = None
        # The search that was paused in that version, with the uid and the resource version of its pod.
        self._paused: tuple[tuple[str, str], Steps[Preemption | None]] | None = None
        self._hopeless: OrderedDict[Hashable, NodeReasons] = OrderedDict()
        self._pods.subscribe(self._pod_changed, parts=NO_PART)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Counts pods by priority. Updates are ignored, because a pod's priority never changes."""
        if old is None and new is not None:
            self._priorities[new.spec.priority] += 1
        elif new is None and old is not None:
            self._priorities -= Counter([old.spec.priority])

    def may_preempt(self, pod: core.Pod) -> bool:
        """Whether the pod is allowed to preempt, and there is any pod of a lower priority."""
        return pod.spec.preemptionPolicy != "Never" and pod.spec.priority > min(self._priorities)

    def plan(self, ledger: Ledger, pod: core.Pod, shape: PodShape) -> Preemption | None:
        """Returns a preemption that makes room for a pod that fits nowhere, or None. Raises: Paused."""
        view = ledger.view
        priority = pod.spec.priority
        if not self.may_preempt(pod):
            return None
        if self._searched != (view, view.version):
            if self._searched is not None and self._searched[0] is not view:
                self._hopeless.clear()
            self._searched = (view, view.version)
            self._in_vain = set()
            self._paused = None
        if (search := (priority, view.census.as_filtered(shape))) in self._in_vain:
            return None
        asking = pod.metadata.uid, pod.metadata.resourceVersion
        if self._paused is None or self._paused[0] != asking:
            nodes = ledger.cycle.suited(shape) & ~union(self._hopeless_nodes(view, shape).current().values())
            occupants = partial(self._occupants, ledger, priority, {})
            # The nominated node comes first, so that the search cannot end before the node whose victims are
            # leaving already.
            self._paused = (
                asking,
                choosing(ledger.cycle, shape, occupants, pod.status.nominatedNodeName, nodes),
            )
        while True:
            try:
                # A pause within a step would end the search, and leave its trial in the view.
                with view.numbered.effort.limited(math.inf):
                    next(self._paused[1])
            except StopIteration as end:
                self._paused = None
                found: Preemption | None = end.value
                if found is None:
                    self._in_vain.add(search)
                return found
            view.numbered.effort.spend(_TRIAL_UNITS)

    def _hopeless_nodes(self, view: ClusterView, shape: PodShape) -> NodeReasons:
        size = shape.priority, shape.requests, shape.host_ports
        if size not in self._hopeless:
            self._hopeless[size] = NodeReasons(view, partial(why_hopeless, view, shape), _JUDGING_UNITS)
            if len(self._hopeless) > _SIZES_KEPT:
                self._hopeless.popitem(last=False)
        self._hopeless.move_to_end(size)
        return self._hopeless[size]

    def _occupants(
        self,
        ledger: Ledger,
        priority: int,
        known: dict[Hashable, list[policy.PodDisruptionBudget]],
        node: str,
    ) -> list[Occupant]:
        """Returns a node's pods of a lower priority. `known` gathers the budgets of pods by their labels."""
        placed = ledger.view.pods_on(node)
        found = []
        keys = [ledger.reserved[uid].split("/", 1) for uid in placed if uid in ledger.reserved]
        unbound = [pod for key in keys if (pod := self._pods.get(*key)) is not None and not pod.spec.nodeName]
        for pod in (*self._pods.by_index(BY_NODE, node), *unbound):
            uid = pod.metadata.uid
            if pod.spec.priority < priority and not mirrored_hash(pod) and (shape := placed.get(uid)):
                if (labels := (shape.namespace, shape.labels)) not in known:
                    known[labels] = [
                        each for each in self.budgets.list(shape.namespace) if selected(each, [pod])
                    ]
                is_bound = bool(pod.spec.nodeName) or uid in ledger.assumed
                found.append(occupant(pod, shape, known[labels], is_bound=is_bound))
        return found

    async def evict(self, preemption: Preemption, for_pod: core.Pod) -> None:
        """Evicts the victims, and returns once the caches show that.

        Raises: TooManyRequests if a budget has less room than the plan assumed; ApiError.
        """
        # The message names the pod by uid, because those who may read the victim may have no right to see the
        # other namespace.
        message = f"Preempted by pod {for_pod.metadata.uid} on node {preemption.node}"
        victims = [each.pod for each in preemption.victims if not each.is_harmless]
        for pod in sorted(victims, key=lambda pod: pod.metadata.uid in preemption.beyond_budget):
            metadata = pod.metadata
            cause = EvictionCause(
                "PreemptionByScheduler", message, metadata.uid in preemption.beyond_budget, is_delete=True
            )
            options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=metadata.uid))
            try:
                last, _ = await self._objects.evict(metadata.namespace, metadata.name, options, cause)
            except (NotFound, PreconditionFailed):
                continue
            self._recorder.record(pod, "Normal", "Preempted", message)
            for cache in (self._pods, self.budgets):
                await cache.wait_revision(int(last.metadata.resourceVersion))
