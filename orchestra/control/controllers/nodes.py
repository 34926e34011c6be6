"""The node lifecycle controller: conditions and taints of nodes, and eviction of pods.

It acts as soon as the connection of an agent closes. It writes a Node only when something about it changes.
"""

from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.contract import DONE, ControllerContext, Outcome, until
from orchestra.control.controllers.node_health import NodeHealth
from orchestra.control.controllers.plans import nodes
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.control.controllers.plans.nodes import AgentState, Disruption, Eviction, NodeObserved, NodePlan
from orchestra.control.controllers.plans.pods import condition
from orchestra.control.controllers.webhook_pods import irreplaceable
from orchestra.control.controllers.writes import OwnWrites, all_of, note_disruption, unless_gone
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.readiness import NODE_NOT_READY
from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra.store.informer import BY_NODE

log = get_logger("controllers.node")

# A pod that is kept for the sake of its webhook is looked at again after this time.
_KEPT_SECONDS = 2.0


class NodesReconciler:
    """Keeps the Ready condition and the taints of every node, and evicts the pods of lost nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=1000, rng=context.objects.rng)
        self._objects = context.objects
        self._liveness = context.liveness
        self._recorder = context.recorder("node-controller")
        self._clock = context.clock
        self._settings = context.settings
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._nodes = context.informers.of(NODE)
        self._pods = context.informers.of(POD)
        self.informers = (self._nodes, self._pods)
        self._health = NodeHealth(context, self._nodes, self._recorder)
        # When each NoExecute taint was first seen, by node and by (key, value); monotonic.
        self._taints_seen_ns: dict[str, dict[tuple[str, str], int]] = {}
        self._nodes.subscribe(self._node_changed)
        self._pods.subscribe(self._pod_changed)
        context.liveness.subscribe(self._liveness_changed)

    @property
    def disruption(self) -> Disruption:
        """How much of the cluster is lost."""
        return self._health.disruption

    def all_keys(self) -> list[str]:
        """Every node."""
        return [node.metadata.name for node in self._nodes.list()]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None:
            self.queue.add(new.metadata.name)
            if old is None:
                self._health.added(new.metadata.name)
        elif old is not None:
            name = old.metadata.name
            self._taints_seen_ns.pop(name, None)
            self._liveness.forget(name)
            self._health.removed(name)
            # With one node less the disruption may be another one.
            self.queue.add(name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Queues the node of a pod if it is lost, tainted or shutting down: it may have to evict the pod."""
        if new is None or not new.spec.nodeName:
            return
        node = self._nodes.get("", new.spec.nodeName)
        session = self._liveness.state(new.spec.nodeName)
        tainted = node is not None and any(t.effect == nodes.NO_EXECUTE for t in node.spec.taints)
        if tainted or (session is not None and (not session.connected or session.shutdown is not None)):
            self.queue.add(new.spec.nodeName)

    def _liveness_changed(self, node: str) -> None:
        self.queue.add(node)
        self._health.changed(node)

    async def reconcile(self, key: str) -> Outcome:
        """Updates the node's condition and taints, and evicts the pods whose time has come."""
        await self._writes.seen(key, self._nodes, self._pods)
        now_ns = self._clock.monotonic_ns()
        for name in self._health.update_disruption(now_ns):
            self.queue.add(name)
        node = self._nodes.get("", key)
        if node is None:
            return DONE
        state, at_ns = self._health.agent_state(key, now_ns)
        observed = NodeObserved(
            node=node,
            agent=state,
            pods=self._pods.by_index(BY_NODE, key),
            eviction_grace_ns=self._settings.node_eviction_grace_ms * NS_PER_MS,
            disruption=self._health.disruption,
            lease_ns=self._settings.node_lease_ms * NS_PER_MS,
            lost_at_ns=at_ns or 0,
            awaited_until_ns=at_ns if state not in (AgentState.CONNECTED, AgentState.LOST) else None,
            evict_not_before_ns=self._health.evict_not_before_ns(key),
            taints_seen_ns=self._update_taints_seen(node, now_ns),
            shutdown=self._shutdown(key),
        )
        plan = nodes.plan(observed, now_ns, self._clock.wall_ns())
        await self._mark(key, node, plan)
        kept: set[str] = set()
        if plan.evict and state is AgentState.LOST:
            # Such a pod starts again if its node comes back. Its deletion would lock the cluster for good.
            kept = await irreplaceable(self._objects, [each.pod for each in plan.evict])
        await all_of([partial(self._evict, key, it) for it in plan.evict if it.pod.metadata.uid not in kept])
        if kept:
            self.queue.add_after(key, _KEPT_SECONDS)
        return until(plan.requeue_at_ns, self._clock.monotonic_ns())

    def _shutdown(self, name: str) -> ShutdownDeadlines | None:
        """The deadlines of a node that is shutting down; None if there is no other node for its pods."""
        own = self._liveness.state(name)
        if own is None or own.shutdown is None:
            return None
        others = any(each.connected and each.shutdown is None for each in self._liveness.nodes().values())
        return own.shutdown if others else None

    def _update_taints_seen(self, node: core.Node, now_ns: int) -> dict[tuple[str, str], int]:
        before = self._taints_seen_ns.get(node.metadata.name, {})
        seen = {
            (taint.key, taint.value): before.get((taint.key, taint.value), now_ns)
            for taint in node.spec.taints
            if taint.effect == nodes.NO_EXECUTE
        }
        self._taints_seen_ns[node.metadata.name] = seen
        return seen

    async def _mark(self, key: str, node: core.Node, plan: NodePlan) -> None:
        """Makes pods unready first, so that Services stop using them as soon as possible."""
        await all_of([partial(self._make_unready, key, pod) for pod in plan.unready])
        if plan.condition is not None:
            await self._write_condition(key, node, plan.condition)
        if plan.taints is not None:
            await self._write_taints(key, node, plan.taints)

    async def _write_condition(self, key: str, node: core.Node, written: core.NodeCondition) -> None:
        before = nodes.ready_condition(node)

        def change(live: core.Node) -> bool:
            for found in live.status.conditions:
                if found.type == written.type:
                    found.CopyFrom(written)
                    return True
            live.status.conditions.append(written)
            return True

        if await unless_gone(self._writes.mutate(key, node, change, subresource="status")) is None:
            return
        if before is None or before.status != written.status:
            ready = written.status == "True"
            if not ready:
                log.warning("node is not ready", node=key, reason=written.reason)
            reason = "NodeReady" if ready else "NodeNotReady"
            self._recorder.record(node, "Normal", reason, f"Node {key} status is now: {reason}")

    async def _write_taints(self, key: str, node: core.Node, taints: tuple[core.Taint, ...]) -> None:
        managed = nodes.MANAGED_TAINTS

        def change(live: core.Node) -> bool:
            others = [taint for taint in live.spec.taints if taint.key not in managed]
            del live.spec.taints[:]
            live.spec.taints.extend([*others, *(taint for taint in taints if taint.key in managed)])
            return True

        await unless_gone(self._writes.mutate(key, node, change))

    async def _make_unready(self, key: str, pod: core.Pod) -> None:
        """Sets the Ready condition of a lost node's pod to False, so that it leaves its Services."""

        def change(live: core.Pod) -> bool:
            ready = condition(live, "Ready")
            if ready is None or ready.status != "True":
                return False
            if self._health.agent_state(key, self._clock.monotonic_ns())[0] is not AgentState.LOST:
                # The agent is back, and reports the readiness of its pods.
                return False
            ready.status = "False"
            ready.reason = NODE_NOT_READY
            ready.message = f"node {key} is not ready"
            ready.lastTransitionTime.CopyFrom(time_from_ns(self._clock.wall_ns()))
            return True

        await unless_gone(self._writes.mutate(key, pod, change, subresource="status"))

    async def _evict(self, key: str, eviction: Eviction) -> None:
        pod = eviction.pod
        grace_s = 0 if eviction.force else eviction.grace_s
        await note_disruption(self._objects, pod, "DeletionByTaintManager", f"evicted from node {key}")
        if await unless_gone(self._writes.delete(key, pod, grace_seconds=grace_s)) is None:
            return
        message = f"Marking for deletion Pod {pod.metadata.namespace}/{pod.metadata.name}"
        self._recorder.record(pod, "Normal", "TaintManagerEviction", message)
