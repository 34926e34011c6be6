"""The eviction controller: deletes the pods of nodes that are lost, tainted or shutting down."""

from collections.abc import Callable
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    earliest_requeue,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import (
    OwnWrites,
    mark_job_pod_disrupted,
    run_in_batches,
    unless_gone,
)
from orchestra.control.controllers.node.health import NodeHealth
from orchestra.control.controllers.node.plans.lifecycle import AgentState, Eviction, NodeObserved, NodePlan
from orchestra.control.controllers.node.unreachable_nodes import CutOffNodes
from orchestra.control.controllers.node.webhook_pods import irreplaceable
from orchestra.control.controllers.plans.pods import condition
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import NODE_NOT_READY
from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra.store.events import Recorder

# A pod that is kept for the sake of its webhook is looked at again after this time.
_KEPT_NS = 2 * NS_PER_SECOND
_EVICTED = "TaintManagerEviction"


class EvictionsReconciler:
    """Evicts the pods whose time has come. The node controller queues its keys, which are names of nodes.

    `plan` plans a node anew, because a disruption may have begun while it was in the queue.
    """

    def __init__(
        self,
        context: ControllerContext,
        recorder: Recorder,
        health: NodeHealth,
        cut_off: CutOffNodes,
        plan: Callable[[str], tuple[NodeObserved, NodePlan] | None],
    ) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=1000, rng=context.objects.rng)
        self.informers = (context.informers.of(NODE), context.informers.of(POD))
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = recorder
        self._health = health
        self._cut_off = cut_off
        self._plan = plan
        self._writes: OwnWrites[str] = OwnWrites(context.objects)

    def all_keys(self) -> list[str]:
        """Returns no key: the node controller looks at every node when it starts."""
        return []

    async def reconcile(self, key: str) -> ReconcileResult:
        """Evicts a node's pods that are due. If it is cut off, those that stay become unready afterwards."""
        await self._writes.wait_until_cached(key, *self.informers)
        if (planned := self._plan(key)) is None:
            return DONE
        observed, plan = planned
        if plan.condition is not None or plan.taints is not None:
            # No replacement may go to this node. The node controller marks it, and then queues it again.
            return DONE
        kept: set[str] = set()
        if plan.evict and observed.agent is AgentState.LOST:
            # Such a pod starts again if its node comes back. Its deletion would lock the cluster for good.
            kept = await irreplaceable(self._objects, [each.pod for each in plan.evict], self._cut_off)
        due = [each for each in plan.evict if each.pod.metadata.uid not in kept]
        count = sum(await run_in_batches([partial(self._evict, observed, each) for each in due]))
        if observed.is_cut_off:
            if count:
                message = f"Marking for deletion {count} Pod{'s' * (count > 1)} of node {key}"
                self._recorder.record(observed.node, "Normal", _EVICTED, message)
            staying = (*plan.unready, *(each.pod for each in plan.evict if each.pod.metadata.uid in kept))
            await run_in_batches([partial(self.make_unready, self._writes, pod) for pod in staying])
        return earliest_requeue(
            ReconcileResult(_KEPT_NS) if kept else DONE,
            requeue_at(plan.requeue_at_ns, self._clock.monotonic_ns()),
        )

    async def make_unready(self, writes: OwnWrites[str], pod: core.Pod) -> None:
        """Sets the Ready condition of a lost node's pod to False, so that it leaves its Services."""
        node = pod.spec.nodeName

        def change(live: core.Pod) -> bool:
            ready = condition(live, "Ready")
            if ready is None or ready.status != "True":
                return False
            if self._health.agent_state(node, self._clock.monotonic_ns())[0] is not AgentState.LOST:
                # The agent is back, and reports the readiness of its pods.
                return False
            ready.status = "False"
            ready.reason = NODE_NOT_READY
            ready.message = f"node {node} is not ready"
            ready.lastTransitionTime.CopyFrom(time_from_ns(self._clock.wall_ns()))
            return True

        await unless_gone(writes.mutate(node, pod, change, subresource="status"))

    async def _evict(self, observed: NodeObserved, eviction: Eviction) -> bool:
        """Deletes a pod, and returns whether it was still there."""
        pod = eviction.pod
        node = observed.node.metadata.name
        grace_s = 0 if eviction.force else eviction.grace_s
        await mark_job_pod_disrupted(
            self._objects, pod, "DeletionByTaintManager", f"evicted from node {node}"
        )
        if await unless_gone(self._writes.delete(node, pod, grace_seconds=grace_s)) is None:
            return False
        if not observed.is_cut_off:
            message = f"Marking for deletion Pod {pod.metadata.namespace}/{pod.metadata.name}"
            self._recorder.record(pod, "Normal", _EVICTED, message)
        return True
