"""The DaemonSet controller. It plans again only for the nodes on which something has changed."""

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating
from orchestra.control.controllers.plans.ownership import controller_of, plan_ownership
from orchestra.control.controllers.plans.pods import is_active, is_relevant_pod_change
from orchestra.control.controllers.workloads.controller_revisions import History
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.daemon_set_rollouts import DaemonRollout
from orchestra.control.controllers.workloads.plans.daemon_sets import Daemon, node_matters, node_of
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicaFailure
from orchestra.control.controllers.workloads.pod_control import PodControl
from orchestra.objects.kinds import DAEMON_SET, NODE, POD
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.controller_revisions import hash_of
from orchestra.pb import apps, core
from orchestra.store.change_detection import METADATA


def _place(pod: core.Pod | None) -> tuple[str, str] | None:
    """Returns the uid of a pod's DaemonSet and its node, or None if it belongs to no DaemonSet."""
    if pod is None or (owner := controller_of(pod.metadata)) is None or owner.kind != DAEMON_SET.kind:
        return None
    return owner.uid, node_of(pod)


class DaemonSetReconciler:
    """Keeps one pod of every DaemonSet on each of its nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._clock = context.clock
        self._recorder = context.recorder("daemonset-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, DAEMON_SET, POD, self.queue, self._writes, is_relevant_pod_change
        )
        self._history = History(context, DAEMON_SET, self.queue, self._writes)
        self._control = PodControl(context, self._dependents, self._writes, None, self._recorder)
        self._owners = self._dependents.owners
        self._pods = self._dependents.cache
        self._nodes = context.informers.of(NODE)
        self._rollouts: dict[Key, DaemonRollout] = {}
        # The keys of DaemonSets' pods, by the uid of the DaemonSet and by node.
        self._placed: dict[str, dict[str, list[Key]]] = {}
        self._pods.subscribe(self._pod_changed)
        self._nodes.subscribe(self._node_changed)
        self.informers = (self._owners, self._pods, self._nodes, self._history.cache)

    def all_keys(self) -> list[Key]:
        """Every DaemonSet."""
        return [key_of(owner) for owner in self._owners.list()]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = new if new is not None else old
        if node is not None and self._rollouts and node_matters(old, new):
            for key, rollout in self._rollouts.items():
                rollout.changed(node.metadata.name)
                self.queue.add(key)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if old is not None and not self._placed and not self._pods.changed_parts & METADATA:
            return
        after = _place(new)
        before = _place(old) if self._placed else None
        if before is None and after is None:
            return
        if old is not None and before is not None:
            by_node = self._placed[before[0]]
            by_node[before[1]].remove(key_of(old))
            if not by_node[before[1]]:
                del by_node[before[1]]
            if not by_node:
                del self._placed[before[0]]
        if new is not None and after is not None:
            self._placed.setdefault(after[0], {}).setdefault(after[1], []).append(key_of(new))
        for pod in (old, new) if self._rollouts else ():
            if pod is None or (owner := self._dependents.owner_of(pod)) is None:
                continue
            if (rollout := self._rollouts.get(key_of(owner))) is not None:
                rollout.changed(node_of(pod))
                if is_active(pod) and (new is None or not is_active(new)):
                    self._ended(rollout, new if new is not None else pod)

    def _ended(self, rollout: DaemonRollout, pod: core.Pod) -> None:
        """Counts an early end or a failure for the node's back-off, unless the pod was to leave anyway."""
        daemon = rollout.daemon
        node = self._nodes.get("", node_of(pod))
        if node is None or not daemon.is_current(pod) or not daemon.may_start_on(node):
            return
        name = node.metadata.name
        cause = backoff.cause_of(pod, node)
        wall_ns = self._clock.wall_ns()
        now_ns = self._clock.monotonic_ns()
        is_early = backoff.ended_early(pod, node, wall_ns)
        if pod.status.phase == "Failed":
            # The creation time has only whole seconds, which is too coarse for the first waits.
            age_ns = 0 if is_early else wall_ns - ns_of(pod.metadata.creationTimestamp)
            waits = rollout.failed(name, age_ns, cause, now_ns)
        else:
            waits = is_early and rollout.ended_early(name, cause, now_ns)
        if waits:
            self._recorder.record(daemon.owner, "Warning", backoff.REASON, backoff.message_of(cause))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates, replaces and deletes pods, and counts the nodes in the status."""
        await self._writes.wait_until_cached(key, *self.informers)
        owner = self._owners.get(*key)
        if owner is None or owner.metadata.HasField("deletionTimestamp"):
            self._rollouts.pop(key, None)
            return DONE
        orphans = plan_ownership(owner, self._dependents.orphans_for(owner), is_active)
        if orphans.adopt:
            await self._dependents.claim(owner, orphans)
            return ReconcileResult(0)
        history = await self._history.ensure(owner)
        rollout = self._rollout(owner, hash_of(history[-1]))
        async for name in iterate_time_sliced(rollout.stale(self._clock.monotonic_ns())):
            keys = self._placed.get(owner.metadata.uid, {}).get(name, ())
            pods = [pod for each in keys if (pod := self._pods.get(*each)) is not None]
            rollout.plan(
                name, self._nodes.get("", name), pods, self._clock.monotonic_ns(), self._clock.wall_ns()
            )
        await self._carry_out(owner, rollout)
        await self._history.truncate(owner, history, rollout.revisions)
        return requeue_at(
            rollout.next_ns(), self._clock.monotonic_ns(), cooldown_ns=cooldown_ns_for(len(rollout))
        )

    def _rollout(self, owner: apps.DaemonSet, revision: str) -> DaemonRollout:
        """Returns the rollout of the DaemonSet's present spec. A new rollout plans every node again."""
        key = key_of(owner)
        metadata = owner.metadata
        known = self._rollouts.get(key)
        if known is not None and known.daemon.revision == revision:
            before = known.daemon.owner.metadata
            if (before.uid, before.generation) == (metadata.uid, metadata.generation):
                return known
        names = [*self._nodes.names(), *self._placed.get(metadata.uid, ())]
        self._rollouts[key] = DaemonRollout(Daemon(owner, revision), names)
        return self._rollouts[key]

    async def _carry_out(self, owner: apps.DaemonSet, rollout: DaemonRollout) -> None:
        actions = rollout.actions()
        for pod in actions.remove:
            where = f"{pod.metadata.namespace}/{pod.metadata.name} on node {node_of(pod)}"
            if pod.status.phase == "Failed":
                message = f"Found failed daemon pod {where}, will try to kill it"
                self._recorder.record(owner, "Warning", "FailedDaemonPod", message)
            else:
                message = f"Found succeeded daemon pod {where}, will try to delete it"
                self._recorder.record(owner, "Normal", "SucceededDaemonPod", message)
        error = (await self._control.apply(owner, actions)).error
        failure = None
        if error is not None and not is_namespace_terminating(error):
            failure = ReplicaFailure("FailedCreate" if actions.create else "FailedDelete", str(error))
        status = rollout.status(owner.status, failure, self._clock.wall_ns())
        if status != owner.status:
            await self._writes.write_status(key_of(owner), owner, status)
        if error is not None:
            raise error
