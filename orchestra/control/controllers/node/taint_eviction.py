"""The taint eviction controller: deletes the pods that a node's plan lists, or marks them as replaceable.

For a node in `CutOffNodes`, it also marks the remaining pods as unready, and records one Event instead of one
for each evicted pod.
"""

from collections.abc import Callable
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.recorder import Recorder
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    earliest_requeue,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.node.health import NodeHealth
from orchestra.control.controllers.node.plans.lifecycle import (
    AgentState,
    Eviction,
    NodeObserved,
    NodePlan,
    needs_lost_mark,
)
from orchestra.control.controllers.node.unreachable_nodes import CutOffNodes
from orchestra.control.controllers.node.webhook_pods import irreplaceable_pod_uids
from orchestra.control.controllers.plans.pods import condition
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import NODE_CUT_OFF, NODE_NOT_READY
from orchestra.objects.temporary_replicas import mark_replaceable
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

# How often to reconsider the eviction of an admission webhook's pod, after `reconcile` has postponed it.
_WEBHOOK_POD_RECHECK_NS = 2 * NS_PER_SECOND
_EVICTION_REASON = "TaintManagerEviction"


class EvictionsReconciler:
    """Evicts the pods that a node's plan lists. The keys are node names.

    `plan` returns a node's observed state and its plan, given its name. It is called just before evicting,
    because a plan from the time of queueing may be stale: evictions are slowed down if many nodes are lost.
    """

    def __init__(
        self,
        context: ControllerContext,
        recorder: Recorder,
        health: NodeHealth,
        cut_off: CutOffNodes,
        plan: Callable[[str], tuple[NodeObserved, NodePlan] | None],
    ) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=1000, rng=context.rng)
        self.informers = (context.informers.of(NODE), context.informers.of(POD))
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = recorder
        self._health = health
        self._cut_off = cut_off
        self._plan = plan
        self._writes: OwnWrites[str] = OwnWrites(context.objects)

    def all_keys(self) -> list[str]:
        """Returns no keys, because the node lifecycle controller checks every node when it starts."""
        return []

    async def reconcile(self, key: str) -> ReconcileResult:
        """Evicts a node's pods that are due. On a cut off node, it also marks the other pods as not ready."""
        await self._writes.wait_until_cached(key, *self.informers)
        if (planned := self._plan(key)) is None:
            return DONE
        observed, plan = planned
        if plan.condition is not None or plan.taints is not None:
            # The node must be tainted first, or a replacement pod could be scheduled to it. The node
            # lifecycle controller does that, and then queues the node again.
            return DONE
        await run_in_batches(
            [
                partial(self.make_unready, self._writes, observed, pod, is_replaceable=True)
                for pod in plan.replaceable
            ]
        )
        kept_uids: set[str] = set()
        if plan.evict and observed.agent is AgentState.LOST:
            # An admission webhook that intercepts the creation of its own pods rejects them while it is down.
            # So if none of its pods is ready, keep them: they could never be replaced, but they run again if
            # their node returns. Pods on cut off nodes count as not ready.
            kept_uids = await irreplaceable_pod_uids(
                self._objects, [each.pod for each in plan.evict], self._cut_off
            )
        due = [each for each in plan.evict if each.pod.metadata.uid not in kept_uids]
        count = sum(await run_in_batches([partial(self._evict, observed, each) for each in due]))
        if observed.is_cut_off:
            if count:
                noun = "Pods" if count > 1 else "Pod"
                message = f"Marking for deletion {count} {noun} of node {key}"
                self._recorder.record(observed.node, "Normal", _EVICTION_REASON, message)
            staying = (
                *plan.unready,
                *(each.pod for each in plan.evict if each.pod.metadata.uid in kept_uids),
            )
            await run_in_batches([partial(self.make_unready, self._writes, observed, pod) for pod in staying])
        return earliest_requeue(
            ReconcileResult(_WEBHOOK_POD_RECHECK_NS) if kept_uids else DONE,
            requeue_at(plan.requeue_at_ns, self._clock.monotonic_ns()),
        )

    async def make_unready(
        self, writes: OwnWrites[str], observed: NodeObserved, pod: core.Pod, *, is_replaceable: bool = False
    ) -> None:
        """Sets the Ready condition of a lost node's pod to False, so that it leaves its Services."""
        if observed.agent is not AgentState.LOST:
            return
        node = pod.spec.nodeName
        is_held = observed.held_until_ns is not None

        def change(live: core.Pod) -> bool:
            ready = condition(live, "Ready")
            if not (is_held or is_replaceable or needs_lost_mark(live, observed.policies[pod.metadata.uid])):
                return False
            agent_state, _ = self._health.agent_state(node, self._clock.monotonic_ns())
            if agent_state is not AgentState.LOST:
                # The agent is back, and reports the readiness of its pods.
                return False
            if ready is None:
                ready = live.status.conditions.add(type="Ready")
            if ready.status != "False":
                ready.status = "False"
                ready.lastTransitionTime.CopyFrom(time_from_ns(self._clock.wall_ns()))
            if is_held:
                ready.reason = NODE_CUT_OFF
                ready.message = f"node {node} is cut off from the masters, and may still be running the pod"
            else:
                ready.reason = NODE_NOT_READY
                ready.message = f"node {node} is not ready"
            if is_replaceable:
                reason = observed.policies[pod.metadata.uid].replaceable
                mark_replaceable(live.status, reason, self._clock.wall_ns())
            return True

        await unless_gone(writes.mutate(node, pod, change, subresource="status"))

    async def _evict(self, observed: NodeObserved, eviction: Eviction) -> bool:
        """Deletes a pod. Returns False if it was already gone."""
        pod = eviction.pod
        node = observed.node.metadata.name
        grace_s = 0 if eviction.force else eviction.grace_s
        if observed.agent is AgentState.SHUTTING_DOWN:
            cause = "TerminationByKubelet", "Pod was terminated in response to imminent node shutdown."
        else:
            cause = "DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint"
        if await unless_gone(self._writes.disrupt(node, pod, *cause, grace_seconds=grace_s)) is None:
            return False
        if not observed.is_cut_off:
            message = f"Marking for deletion Pod {pod.metadata.namespace}/{pod.metadata.name}"
            self._recorder.record(pod, "Normal", _EVICTION_REASON, message)
        return True
