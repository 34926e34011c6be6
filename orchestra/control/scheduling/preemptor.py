"""Plans preemptions on the scheduler's view and caches, and evicts their victims."""

from collections import Counter, defaultdict
from collections.abc import Container

from orchestra.base.errors import NotFound, PreconditionFailed
from orchestra.control.scheduling.cycle import Cycle
from orchestra.control.scheduling.preemption import Occupant, Preemption, choose, occupant
from orchestra.control.scheduling.shape import PodShape
from orchestra.objects.kinds import POD, POD_DISRUPTION_BUDGET
from orchestra.objects.pods.static_pods import mirrored
from orchestra.pb import core, meta
from orchestra.store.events import Recorder
from orchestra.store.informer import BY_NODE, Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.evicting import Cause
from orchestra.store.parts import NO_PART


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
        self._searched: tuple[Cycle, int] | None = None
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

    def plan(
        self, cycle: Cycle, assumed: Container[str], pod: core.Pod, shape: PodShape
    ) -> Preemption | None:
        """Returns a preemption that makes room for a pod that fits nowhere, or None.

        `assumed` has the uids of pods that are bound although the cache does not show it yet.
        """
        view, priority = cycle.view, pod.spec.priority
        if not self.may_preempt(pod):
            return None
        if self._searched != (cycle, view.version):
            self._searched, self._in_vain = (cycle, view.version), set()
        if (search := (priority, view.census.as_filtered(shape))) in self._in_vain:
            return None
        unbound = defaultdict(list)
        for each in self._pods.by_index(BY_NODE, ""):
            unbound[view.node_of(each.metadata.uid)].append(each)

        def occupants(node: str) -> list[Occupant]:
            return [
                occupant(
                    each,
                    placed,
                    self.budgets.list(each.metadata.namespace),
                    is_bound=bool(each.spec.nodeName) or each.metadata.uid in assumed,
                )
                for each in (*self._pods.by_index(BY_NODE, node), *unbound[node])
                if each.spec.priority < priority
                and not mirrored(each)
                and (placed := view.placed_shape(each.metadata.uid))
            ]

        # The nominated node comes first, so that the search cannot end before the node whose victims are
        # leaving already.
        found = choose(cycle, shape, occupants, pod.status.nominatedNodeName)
        if found is None:
            self._in_vain.add(search)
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
            cause = Cause(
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
