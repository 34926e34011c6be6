"""The scheduler's mutable state: its view of nodes and pods, and its queue, kept current from informers.

Informer handlers only mark objects as dirty, and the scheduler applies the changes before each batch of pods.
As in kube-scheduler, a pod is "assumed" to be on its node while its binding is being written.
"""

import sys
from collections import OrderedDict
from collections.abc import Callable

from orchestra.base.clock import Clock
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.algorithm.queue import SchedulingQueue
from orchestra.control.scheduling.algorithm.unschedulable import UnschedulablePods
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import (
    as_placed,
    is_for_this_scheduler,
    shape_of,
    trim_shape_caches,
)
from orchestra.control.scheduling.model.pod_states import failure_penalty_ns
from orchestra.informers import Informers
from orchestra.objects.kinds import NAMESPACE, NODE, POD, ApiObject, Kind
from orchestra.objects.pods.labels import labels_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core


class SchedulerCache:
    """Tracks which node each pod is on or is about to be on, and which pods are pending.

    `wake` is called whenever an object is marked as dirty.
    """

    def __init__(self, informers: Informers, clock: Clock, wake: Callable[[], None]) -> None:
        self._pods = informers.of(POD)
        self._nodes = informers.of(NODE)
        self._namespaces = informers.of(NAMESPACE)
        self._clock = clock
        self._wake = wake
        # The objects with changes to apply, oldest first, as (numeric id of the kind, namespace, name).
        self.dirty: OrderedDict[tuple[int, str, str], None] = OrderedDict()
        # All nodes, and the pods that are "placed" on each: bound to it, or in `reserved` for it.
        self.view = ClusterView()
        self.cycle = SchedulingCycle(self.view, seed=clock.monotonic_ns() & 0xFFFFFFFF)
        # The pending pods, including the unschedulable ones.
        self.queue = SchedulingQueue()
        # Its checks ignore volumes, NetworkPolicies and preemption. If those matter to a pod,
        # `queue.retry_unschedulable` also retries it after every change that might help.
        self.unschedulable = UnschedulablePods(self.cycle, clock.monotonic_ns)
        # The uid of each pod, by its key.
        self.uids: dict[str, str] = {}
        # By uid, the keys of the pods that the view has on a node but that the informer shows as unbound.
        # Such a pod is assumed, waits for its volumes, or waits for the victims of its preemption to leave.
        self.reserved: dict[str, str] = {}
        # The uids of the pods whose binding is being written, or has not reached the informer yet.
        self.assumed: set[str] = set()
        # The uids of the pods that cannot be bound yet, and for which the Binder is making other writes: it
        # evicts their victims, selects the node for their claims, or reports them as unschedulable.
        self.preparing: set[str] = set()
        # By uid, the node that a pod had reserved before the scheduler began to choose its node again. That
        # attempt releases the reservation, and may be aborted if it takes too long. The next attempt then
        # finds the old node here, and chooses it again if the pod still fits.
        self.previous_nodes: dict[str, str] = {}
        self._has_node_changed = False

    def mark_dirty(self, kind: Kind, obj: ApiObject) -> None:
        """Records that a pod, a node or a namespace has changed."""
        metadata = obj.metadata
        self.dirty[kind.number, metadata.namespace, metadata.name] = None
        self._wake()

    def apply_next_change(self) -> None:
        """Updates the view and the queue from the current state of the oldest dirty object."""
        number, namespace, name = self.dirty.popitem(last=False)[0]
        if number == NODE.number:
            self._update_node(name)
        elif number == NAMESPACE.number:
            found = self._namespaces.get("", name)
            self.view.set_namespace(name, {} if found is None else dict(found.metadata.labels))
        else:
            self._update_pod(namespace, name)

    def retry_after_changes(self) -> None:
        """Retries the unschedulable pods that the changes since the last call may have helped."""
        now_ns = self._clock.monotonic_ns()
        if self._has_node_changed:
            self._has_node_changed = False
            self.unschedulable.nodes_changed()
        for key, fits in self.unschedulable.pods_to_retry():
            if fits:
                self.queue.retry(key)
            else:
                # The pod still fits no node, but the message in its PodScheduled condition may be outdated.
                # `retry_soon` waits for the pod's back-off, whereas `retry` does not.
                self.queue.retry_soon(key, now_ns)

    def dequeue(self, key: str) -> None:
        """Removes a pod that no longer needs a node from the queue."""
        self.queue.remove(key)
        self.unschedulable.remove(key)

    def release(self, uid: str) -> None:
        """Frees the resources of a pod, and retries the unschedulable pods that may need them."""
        self.reserved.pop(uid, None)
        has_freed_resources = self.view.release(uid)
        if has_freed_resources:
            self.queue.retry_unschedulable(self._clock.monotonic_ns())

    def _update_node(self, name: str) -> None:
        node = self._nodes.get("", name)
        has_changed = self.view.remove_node(name) if node is None else self.view.set_node(node)
        if has_changed:
            self._has_node_changed = True
            self.queue.retry_unschedulable(self._clock.monotonic_ns())

    def _update_pod(self, namespace: str, name: str) -> None:
        key = f"{namespace}/{name}"
        pod: core.Pod | None = self._pods.get(namespace, name)
        known_uid = self.uids.get(key)
        if known_uid is not None and (pod is None or pod.metadata.uid != known_uid):
            self._forget(key, known_uid)
        if pod is None:
            if trim_shape_caches(len(self.uids)):
                self.view.topology.drop_empty_counters()
            return
        # `setdefault` reuses the stored string, so that memory holds each uid only once.
        uid = self.uids.setdefault(key, pod.metadata.uid)
        if pod.status.phase in FINISHED:
            self.dequeue(key)
            self.release(uid)
            self._record_failure(pod)
        elif node := pod.spec.nodeName:
            self.dequeue(key)
            if not self._is_as_assumed(pod):
                had_other_node_or_shape = self.view.place(uid, sys.intern(node), as_placed(shape_of(pod)))
                if had_other_node_or_shape:
                    self.queue.retry_unschedulable(self._clock.monotonic_ns())
            self.assumed.discard(uid)
            self.reserved.pop(uid, None)
        elif pod.metadata.HasField("deletionTimestamp") or not is_for_this_scheduler(pod.spec):
            self.dequeue(key)
            self.release(uid)
        elif uid not in self.assumed:
            self.queue.add(key, pod.spec.priority, self._clock.monotonic_ns())

    def _is_as_assumed(self, pod: core.Pod) -> bool:
        """Whether a newly bound pod is unchanged since it was assumed, so that its shape can be kept."""
        uid = pod.metadata.uid
        if uid not in self.assumed or self.view.node_of(uid) != pod.spec.nodeName:
            return False
        if pod.metadata.generation > 1:
            # The spec has changed at some time, perhaps by a resize while the binding was being written.
            return False
        placed = self.view.placed_shape(uid)
        is_terminating = pod.metadata.HasField("deletionTimestamp")
        return placed is not None and placed.labels == labels_of(pod) and not is_terminating

    def _record_failure(self, pod: core.Pod) -> None:
        """Makes the pods of a failed pod's workload avoid its node for a while, unlike kube-scheduler."""
        controller = next((o.uid for o in pod.metadata.ownerReferences if o.controller), None)
        # For how much longer the node's score is lowered. It is 0 for a pod that has succeeded.
        penalty_ns = failure_penalty_ns(pod, self._clock.wall_ns()) if controller else 0
        if controller and penalty_ns:
            self.view.record_failure(pod.spec.nodeName, controller, self._clock.monotonic_ns() + penalty_ns)

    def _forget(self, key: str, uid: str) -> None:
        del self.uids[key]
        self.assumed.discard(uid)
        self.previous_nodes.pop(uid, None)
        self.dequeue(key)
        self.release(uid)
