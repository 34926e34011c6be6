"""The node lifecycle controller: writes the Ready conditions and taints that `plans.lifecycle` decides."""

from functools import partial

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.control.controllers.framework.failover import FailoverPolicies
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.node.health import NodeHealth
from orchestra.control.controllers.node.plans import lifecycle
from orchestra.control.controllers.node.plans.lifecycle import AgentState, Disruption, NodeObserved, NodePlan
from orchestra.control.controllers.node.taint_eviction import EvictionsReconciler
from orchestra.control.controllers.node.unreachable_nodes import CutOffNodes
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.informers import BY_NODE
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD
from orchestra.objects.pods.readiness import SITE_CUT_OFF
from orchestra.objects.volumes import node_of
from orchestra.pb import core, storage

log = get_logger("controllers.node")


class NodeLifecycleReconciler:
    """Updates nodes, and queues a node in `evictions` when its pods must go. Queue keys are node names.

    `evictions` is a second reconciler with its own queue, so that tainting a lost node never waits for the
    evictions from other nodes.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=1000, rng=context.rng)
        self._context = context
        self._objects = context.objects
        self._liveness = context.liveness
        self._recorder = context.recorder("node-controller")
        self._clock = context.clock
        self._settings = context.settings
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._nodes = context.informers.of(NODE)
        self._pods = context.informers.of(POD)
        self._policies = FailoverPolicies(context)
        self.informers = (self._nodes, self._pods, *self._policies.informers)
        self._health = NodeHealth(context, self._nodes, self._recorder)
        # The monotonic time at which each NoExecute taint was first seen, by node name and by (key, value).
        self._taints_seen_ns: dict[str, dict[tuple[str, str], int]] = {}
        # A change of a pod queues its node only if that is in one of these sets: the nodes with a NoExecute
        # taint, and those whose agent is disconnected or whose machine is shutting down.
        self._tainted: set[str] = set()
        self._unavailable: set[str] = set()
        self.cut_off = CutOffNodes()
        self.evictions = EvictionsReconciler(
            context, context.recorder("taint-eviction-controller"), self._health, self.cut_off, self._plan
        )
        self._nodes.subscribe(self._node_changed)
        self._pods.subscribe(self._pod_changed)
        context.informers.of(PERSISTENT_VOLUME).subscribe(self._volume_changed, replays=False)
        context.liveness.subscribe(self._liveness_changed)

    @property
    def disruption(self) -> Disruption:
        """Whether most or all nodes are lost."""
        return self._health.disruption

    def all_keys(self) -> list[str]:
        return list(self._nodes.names())

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None:
            self.queue.add(new.metadata.name)
            if any(taint.effect == lifecycle.NO_EXECUTE for taint in new.spec.taints[:]):
                self._tainted.add(new.metadata.name)
            else:
                self._tainted.discard(new.metadata.name)
            if old is None:
                self._health.node_added(new.metadata.name)
        elif old is not None:
            name = old.metadata.name
            self._taints_seen_ns.pop(name, None)
            self._tainted.discard(name)
            self._unavailable.discard(name)
            self.cut_off.discard(name)
            self._liveness.forget(name)
            self._health.node_removed(name)
            # The share of lost nodes has changed, and a reconcile recomputes the disruption state.
            self.queue.add(name)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Queues a pod's node if the pod may have to be evicted from it."""
        if new is not None and (self._tainted or self._unavailable):
            name = new.spec.nodeName
            if name in self._tainted or name in self._unavailable:
                self.queue.add(name)

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        """Queues a lost node whose volume may have failed over."""
        if old is not None and node_of(old) in self._tainted:
            self.queue.add(node_of(old))

    def _liveness_changed(self, node: str) -> None:
        connection = self._liveness.state(node)
        if connection is not None and (not connection.connected or connection.shutdown is not None):
            self._unavailable.add(node)
        else:
            self._unavailable.discard(node)
        self.queue.add(node)
        self._health.agent_changed(node)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Updates the node's condition and taints, and queues its evictions once their time has come."""
        await self._cut_off_lost_nodes()
        await self._writes.wait_until_cached(key, self._nodes, self._pods)
        if (planned := self._plan(key)) is None:
            return DONE
        observed, plan = planned
        if not observed.is_cut_off:
            # Pods are marked as not ready first, so that Services stop using them as soon as possible.
            await run_in_batches(
                [partial(self.evictions.make_unready, self._writes, observed, pod) for pod in plan.unready]
            )
        if observed.agent is AgentState.RESTARTING:
            await self._restore_readiness(key)
            await run_in_batches([partial(self._mark_lease_lost, key, pod) for pod in plan.lease_lost])
        if plan.condition is not None:
            await self._write_condition(key, observed.node, plan.condition)
        if plan.taints is not None:
            await self._write_taints(key, observed.node, plan.taints)
        # The pods of a node that is cut off were skipped above, so `evictions` marks them as not ready.
        if plan.evict or plan.replaceable or (observed.is_cut_off and plan.unready):
            self.evictions.queue.add(key)
        return requeue_at(plan.requeue_at_ns, self._clock.monotonic_ns())

    async def _cut_off_lost_nodes(self) -> None:
        """If many nodes are lost, cuts all of them off before the condition or taints of any are written.

        Each Service then drops the pods of all these nodes together.
        """
        health = self._health
        is_due = health.lost_count >= self._settings.many_lost_nodes and health.lost_count > len(self.cut_off)
        if is_due and health.disruption is not Disruption.FULL:
            for name in health.lost_names():
                if name not in self.cut_off:
                    # Planning a lost node adds it to `cut_off`.
                    self._plan(name)
                    await yield_if_due()

    def _plan(self, key: str) -> tuple[NodeObserved, NodePlan] | None:
        """Updates the disruption state and `cut_off`, and plans a node. Returns None for a deleted node."""
        now_ns = self._clock.monotonic_ns()
        for name in self._health.update_disruption(now_ns):
            self.queue.add(name)
        node = self._nodes.get(namespace="", name=key)
        if node is None:
            return None
        state, at_ns = self._health.agent_state(key, now_ns)
        lost = self._health.lost_count
        not_before_ns = self._health.evict_not_before_ns(key)
        if state is not AgentState.LOST or self._health.disruption is Disruption.FULL:
            self.cut_off.discard(key)
        elif lost >= self._settings.many_lost_nodes or key in self.cut_off:
            self.cut_off.add(key, at_ns or 0)
            # Losses are noticed one by one, so a disruption may be just beginning.
            until_ns = lifecycle.wave_ends_ns(len(self._nodes), lost, at_ns or 0, self.cut_off.last_loss_ns)
            not_before_ns = max(not_before_ns, until_ns)
        hold = self._context.sites.hold(node, at_ns or 0) if state is AgentState.LOST else None
        pods = self._pods.by_index(BY_NODE, key) if lifecycle.needs_pods(node, state) else []
        connection = self._liveness.state(key)
        observed = NodeObserved(
            node=node,
            agent=state,
            pods=pods,
            policies={pod.metadata.uid: self._policies.of(pod) for pod in pods if state is AgentState.LOST},
            resumed_ns=self._health.resumed_ns,
            is_long_lease_over=self._context.long_leases.is_over(key),
            has_stopped=connection is not None and connection.stops_pods,
            refusal="" if connection is None else connection.refusal,
            disconnected_at_ns=None if connection is None else connection.since_ns,
            eviction_grace_ns=self._settings.grace_ms * NS_PER_MS,
            disruption=self._health.disruption,
            lease_ns=self._context.lease_ns_of(key, at_ns or 0),
            lost_at_ns=at_ns or 0,
            # The node is reconciled again at this deadline.
            awaited_until_ns=at_ns if state not in (AgentState.CONNECTED, AgentState.LOST) else None,
            evict_not_before_ns=not_before_ns,
            taints_seen_ns=self._update_taints_seen(node, now_ns),
            shutdown=self._shutdown_deadlines(key),
            is_cut_off=key in self.cut_off,
            held_until_ns=hold.until_ns if hold else None,
            cut_off_site=hold.cut_off_site if hold else "",
        )
        return observed, lifecycle.plan(observed, now_ns, self._clock.wall_ns())

    def _shutdown_deadlines(self, name: str) -> ShutdownDeadlines | None:
        """Returns the deadlines of a node that is shutting down, if another node can take its pods.

        Ordinary pods are evicted at once. The deadlines say when the pods with a system-critical priority
        are evicted at the latest, and when the machine will be down.
        """
        connection_state = self._liveness.state(name)
        if connection_state is None or connection_state.shutdown is None:
            return None
        return connection_state.shutdown if self._liveness.has_staying_node() else None

    def _update_taints_seen(self, node: core.Node, now_ns: int) -> dict[tuple[str, str], int]:
        before = self._taints_seen_ns.get(node.metadata.name, {})
        seen = {
            (taint.key, taint.value): before.get((taint.key, taint.value), now_ns)
            for taint in node.spec.taints
            if taint.effect == lifecycle.NO_EXECUTE
        }
        self._taints_seen_ns[node.metadata.name] = seen
        return seen

    async def _restore_readiness(self, key: str) -> None:
        """Returns pods to their Services if their node has just counted as lost by mistake."""
        from orchestra.control.controllers.node.plans import false_losses

        wall_ns = self._clock.wall_ns()
        change = partial(false_losses.restore_readiness, wall_ns=wall_ns)

        async def restore(pod: core.Pod) -> None:
            await unless_gone(self._writes.mutate(key, pod, change, subresource="status"))

        pods = self._pods.by_index(BY_NODE, key)
        await run_in_batches(
            [partial(restore, pod) for pod in pods if false_losses.was_just_marked_lost(pod, wall_ns)]
        )

    async def _mark_lease_lost(self, key: str, pod: core.Pod) -> None:
        def change(live: core.Pod) -> bool:
            # An agent that is back reports its pods itself.
            state, _ = self._health.agent_state(key, self._clock.monotonic_ns())
            return state is AgentState.RESTARTING and lifecycle.mark_lease_lost(live, self._clock.wall_ns())

        await unless_gone(self._writes.mutate(key, pod, change, subresource="status"))

    async def _write_condition(self, key: str, node: core.Node, condition: core.NodeCondition) -> None:
        before = lifecycle.ready_condition(node)

        def change(live: core.Node) -> bool:
            for found in live.status.conditions:
                if found.type == condition.type:
                    found.CopyFrom(condition)
                    return True
            live.status.conditions.append(condition)
            return True

        if await unless_gone(self._writes.mutate(key, node, change, subresource="status")) is None:
            return
        if before is None or before.status != condition.status:
            ready = condition.status == "True"
            if not ready:
                log.warning("node is not ready", node=key, reason=condition.reason)
            reason = "NodeReady" if ready else "NodeNotReady"
            self._recorder.record(node, "Normal", reason, f"Node {key} status is now: {reason}")
        if condition.reason == SITE_CUT_OFF:
            self._recorder.record(node, "Warning", SITE_CUT_OFF, f"The site of node {key} is cut off")

    async def _write_taints(self, key: str, node: core.Node, taints: tuple[core.Taint, ...]) -> None:
        managed = lifecycle.MANAGED_TAINTS

        def change(live: core.Node) -> bool:
            others = [taint for taint in live.spec.taints if taint.key not in managed]
            del live.spec.taints[:]
            live.spec.taints.extend([*others, *(taint for taint in taints if taint.key in managed)])
            return True

        await unless_gone(self._writes.mutate(key, node, change))
