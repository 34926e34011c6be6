"""The DaemonSet controller, which runs one pod of each DaemonSet on every eligible node.

For each DaemonSet it keeps a `DaemonRollout`, which caches a plan (what to create or delete) for each node.
The informer handlers mark the nodes on which something has changed, and a reconcile recomputes only their
plans. So its cost does not grow with the size of the cluster.

The "owner" is the DaemonSet object, and a `revision` is the hash of its pod template. A rollout is replaced
when the owner's spec changes.
"""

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
from orchestra.control.controllers.workloads.controller_revisions import RevisionHistory
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.daemon_set_rollouts import DaemonRollout
from orchestra.control.controllers.workloads.plans.daemon_sets import (
    DaemonSetGeneration,
    is_relevant_node_change,
)
from orchestra.control.controllers.workloads.plans.replica_sets import ReplicaFailure
from orchestra.control.controllers.workloads.pod_control import PodControl
from orchestra.informers.change_detection import METADATA
from orchestra.objects.kinds import DAEMON_SET, NODE, POD
from orchestra.objects.pods.placement import node_of
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.controller_revisions import hash_of
from orchestra.pb import apps, core


def _owner_and_node(pod: core.Pod | None) -> tuple[str, str] | None:
    """Returns the uid of a pod's DaemonSet and the name of its node, or None if it has no DaemonSet."""
    if pod is None:
        return None
    owner = controller_of(pod.metadata)
    if owner is None or owner.kind != DAEMON_SET.kind:
        return None
    return owner.uid, node_of(pod)


class DaemonSetReconciler:
    """Keeps one pod of every DaemonSet on each of its nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._recorder = context.recorder("daemonset-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, DAEMON_SET, POD, self.queue, self._writes, is_relevant_pod_change
        )
        self._history = RevisionHistory(context, DAEMON_SET, self.queue, self._writes)
        # It gets no `backoff`, because each rollout keeps a back-off per node.
        self._control = PodControl(
            context, self._dependents, self._writes, backoff=None, recorder=self._recorder
        )
        self._owners = self._dependents.owners
        self._pods = self._dependents.cache
        self._nodes = context.informers.of(NODE)
        # By the key of the DaemonSet.
        self._rollouts: dict[Key, DaemonRollout] = {}
        # The keys of DaemonSets' pods, by the uid of the DaemonSet and then by the name of the node.
        self._pod_keys_by_node: dict[str, dict[str, list[Key]]] = {}
        self._pods.subscribe(self._pod_changed)
        self._nodes.subscribe(self._node_changed)
        self.informers = (self._owners, self._pods, self._nodes, self._history.cache)

    def all_keys(self) -> list[Key]:
        return [key_of(owner) for owner in self._owners.list()]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = new if new is not None else old
        if node is not None and self._rollouts and is_relevant_node_change(old, new):
            for key, rollout in self._rollouts.items():
                rollout.mark_stale(node.metadata.name)
                self.queue.add(key)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        """Updates the index of pods by node, and marks the plan of the pod's node as stale."""
        # Fast path: while no DaemonSet has pods, an update matters only if it may have given the pod an owner
        # reference.
        if old is not None and not self._pod_keys_by_node and not self._pods.changed_parts & METADATA:
            return
        after = _owner_and_node(new)
        before = _owner_and_node(old) if self._pod_keys_by_node else None
        if before is None and after is None:
            return
        if old is not None and before is not None:
            owner_uid, node_name = before
            by_node = self._pod_keys_by_node[owner_uid]
            by_node[node_name].remove(key_of(old))
            if not by_node[node_name]:
                del by_node[node_name]
            if not by_node:
                del self._pod_keys_by_node[owner_uid]
        if new is not None and after is not None:
            owner_uid, node_name = after
            self._pod_keys_by_node.setdefault(owner_uid, {}).setdefault(node_name, []).append(key_of(new))
        if not self._rollouts:
            return
        for pod in (old, new):
            if pod is None:
                continue
            owner = self._dependents.owner_of(pod)
            rollout = None if owner is None else self._rollouts.get(key_of(owner))
            if rollout is not None:
                rollout.mark_stale(node_of(pod))
                if is_active(pod) and (new is None or not is_active(new)):
                    self._count_ended_pod(rollout, new if new is not None else pod)

    def _count_ended_pod(self, rollout: DaemonRollout, pod: core.Pod) -> None:
        """Counts a pod that failed or ended early towards its node's back-off, which delays the replacement.

        A pod ends early if it finishes or is deleted within 10 seconds of its creation. The exception is a
        pod whose node stopped being Ready after the pod was created, since the node is then the likely cause.
        A pod also does not count if it was due for deletion: its template is old, or its node is ineligible.
        """
        daemon = rollout.daemon
        node = self._nodes.get(namespace="", name=node_of(pod))
        if node is None or not daemon.is_current(pod) or not daemon.may_start_on(node):
            return
        name = node.metadata.name
        cause = backoff.cause_of(pod, node)
        wall_ns = self._clock.wall_ns()
        now_ns = self._clock.monotonic_ns()
        is_early = backoff.has_ended_early(pod, node, wall_ns)
        if pod.status.phase == "Failed":
            # The time that the pod has run counts towards the delay: after 20 s of a 32 s delay, 12 s remain.
            # For a pod that ended early, nothing is subtracted: creationTimestamp has only whole seconds,
            # which is too coarse for such a short life.
            age_ns = 0 if is_early else wall_ns - ns_of(pod.metadata.creationTimestamp)
            is_replacement_delayed = rollout.count_failure(name, age_ns, cause, now_ns)
        else:
            # The pod has succeeded or was deleted.
            is_replacement_delayed = is_early and rollout.count_early_end(name, cause, now_ns)
        if is_replacement_delayed:
            self._recorder.record(daemon.owner, "Warning", backoff.REASON, backoff.message_of(cause))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates, replaces and deletes pods, and updates the DaemonSet's status."""
        await self._writes.wait_until_cached(key, *self.informers)
        owner = self._owners.get(*key)
        if owner is None or owner.metadata.HasField("deletionTimestamp"):
            self._rollouts.pop(key, None)
            return DONE
        orphans = plan_ownership(owner, self._dependents.orphans_for(owner), is_active)
        if orphans.adopt:
            await self._dependents.adopt_and_release(owner, orphans)
            return ReconcileResult(requeue_after_ns=0)
        history = await self._history.ensure(owner)
        rollout = self._rollout_for(owner, hash_of(history[-1]))
        async for name in iterate_time_sliced(rollout.stale_nodes(self._clock.monotonic_ns())):
            keys = self._pod_keys_by_node.get(owner.metadata.uid, {}).get(name, ())
            pods = [pod for each in keys if (pod := self._pods.get(*each)) is not None]
            node = self._nodes.get(namespace="", name=name)
            rollout.plan(name, node, pods, self._clock.monotonic_ns(), self._clock.wall_ns())
        await self._apply_and_report(owner, rollout)
        await self._history.truncate(owner, history, rollout.revisions)
        due_ns = rollout.next_change_ns()
        return requeue_at(due_ns, self._clock.monotonic_ns(), cooldown_ns=cooldown_ns_for(len(rollout)))

    def _rollout_for(self, owner: apps.DaemonSet, revision: str) -> DaemonRollout:
        """Returns the rollout for the DaemonSet's current spec. In a new rollout, all nodes are stale."""
        key = key_of(owner)
        metadata = owner.metadata
        existing = self._rollouts.get(key)
        if existing is not None and existing.daemon.revision == revision:
            before = existing.daemon.owner.metadata
            if (before.uid, before.generation) == (metadata.uid, metadata.generation):
                return existing
        names = [*self._nodes.names(), *self._pod_keys_by_node.get(metadata.uid, ())]
        self._rollouts[key] = DaemonRollout(DaemonSetGeneration(owner, revision), names)
        return self._rollouts[key]

    async def _apply_and_report(self, owner: apps.DaemonSet, rollout: DaemonRollout) -> None:
        """Performs the rollout's next actions and writes the status. Raises the first error after that."""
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
            # Unlike Kubernetes, Orchestra reports the error in the DaemonSet's status, as for a ReplicaSet.
            failure = ReplicaFailure("FailedCreate" if actions.create else "FailedDelete", str(error))
        status = rollout.status(owner.status, failure, self._clock.wall_ns())
        if status != owner.status:
            await self._writes.write_status(key_of(owner), owner, status)
        if error is not None:
            raise error
