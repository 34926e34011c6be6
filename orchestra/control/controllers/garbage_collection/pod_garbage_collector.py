"""The pod garbage collector, which removes abandoned pods and surplus finished pods.

Deleting a Node does not stop its machine. So a leased pod stays for the duration of its lease, and any other
pinned pod only gets a deletionTimestamp.
"""

import contextlib
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import NotFound
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import (
    delete_options,
    record_disruption,
    run_in_batches,
    unless_gone,
)
from orchestra.control.controllers.garbage_collection.plans.pod_garbage_collector import (
    FINISHED_PODS_MAX,
    UNKNOWN_NODE_SECONDS,
    FinishedPods,
    asks_for_removal,
    garbage_reason,
    needs_clean_up,
    waits_for_node_until_ns,
)
from orchestra.control.controllers.plans.pods import condition, is_deleting, is_finished
from orchestra.informers import BY_NODE
from orchestra.objects.kinds import NODE, POD, SERVICE, ApiObject
from orchestra.objects.pods.fencing import (
    is_fenced,
    is_pinned,
    long_lease_safe_after_ns,
    needs_long_lease,
    safe_after_ns,
)
from orchestra.objects.pods.phases import OWN_SERVICES
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.times import ns_of
from orchestra.pb import core

log = get_logger("controllers.podgc")

# The special queue key for trimming the surplus of finished pods. All other keys name one pod.
FINISHED: Key = ("", "")
# One reconcile removes at most this many surplus pods. If more remain, the removals queue FINISHED again.
_SURPLUS_PER_RECONCILE_MAX = 256
_OWN_SERVICES_MAX = 64


class PodGarbageCollector:
    """Removes abandoned pods, and the oldest finished pods if there are too many."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("pod-garbage-collector")
        self._context = context
        # For fenced pods whose Node is gone, by uid: the monotonic time by which the pod has certainly
        # stopped.
        self._safe_at_ns: dict[str, int] = {}
        self._finished = FinishedPods()
        self._pods = context.informers.of(POD)
        self._nodes = context.informers.of(NODE)
        self._pods.subscribe(self._pod_changed)
        self._nodes.subscribe(self._node_changed)
        self.informers = (self._pods, self._nodes)

    def all_keys(self) -> list[Key]:
        """Returns the key for finished pods, and the keys of all pods that may be garbage."""
        return [FINISHED, *(key_of(pod) for pod in self._pods.list() if self._may_be_garbage(pod))]

    def _may_be_garbage(self, pod: core.Pod) -> bool:
        if needs_clean_up(pod):
            return True
        if node := pod.spec.nodeName:
            return self._nodes.get("", node) is None
        return is_deleting(pod)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if self._finished.changed(old, new):
            self.queue.add(FINISHED)
        if new is None:
            if old is not None:
                self._safe_at_ns.pop(old.metadata.uid, None)
            return
        if self._may_be_garbage(new):
            self.queue.add(key_of(new))

    def _node_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None and old is not None:
            for pod in self._pods.by_index(BY_NODE, old.metadata.name):
                # Restart the wait. Any existing entry dates from an earlier deletion of this Node, and the
                # agent may have renewed its lease since.
                self._safe_at_ns.pop(pod.metadata.uid, None)
                self.queue.add(key_of(pod))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Removes one pod if it is garbage, or the surplus of finished pods."""
        if key == FINISHED:
            pods = [self._pods.get(*each) for each in self._finished.surplus(_SURPLUS_PER_RECONCILE_MAX)]
            why = f"more than {FINISHED_PODS_MAX} finished pods"
            await run_in_batches([partial(self._remove, pod, why) for pod in pods if pod is not None])
            return DONE
        pod = self._pods.get(*key)
        if pod is None:
            return DONE
        reason = garbage_reason(pod, await self._node_exists(pod.spec.nodeName))
        if reason is None:
            return await self._clean_up(pod) if needs_clean_up(pod) else DONE
        kept_until_ns = waits_for_node_until_ns(pod)
        if (left_ns := kept_until_ns - self._clock.wall_ns()) > 0:
            why = f"The pod is deleted after {UNKNOWN_NODE_SECONDS} s unless its node joins: {reason}"
            self._recorder.record(pod, "Warning", "NodeNotFound", why)
            now_ns = self._clock.monotonic_ns()
            return requeue_at(now_ns + min(left_ns, UNKNOWN_NODE_SECONDS * NS_PER_SECOND), now_ns)
        if is_fenced(pod) and not is_finished(pod):
            return await self._remove_fenced(pod, reason)
        await self._remove(pod, reason)
        return DONE

    async def _clean_up(self, pod: core.Pod) -> ReconcileResult:
        """Frees a finished pod's published ports, and removes the pod if it asks for that."""
        namespace = pod.metadata.namespace
        names = pod.metadata.annotations.get(OWN_SERVICES, "").split(",")
        for name in filter(None, names[:_OWN_SERVICES_MAX]):
            with contextlib.suppress(NotFound):
                service = await self._objects.get(SERVICE, namespace, name)
                # Otherwise the right to create pods would include the right to delete any Service.
                if any(owner.uid == pod.metadata.uid for owner in service.metadata.ownerReferences):
                    await unless_gone(self._objects.delete(SERVICE, namespace, name, delete_options(service)))
        if asks_for_removal(pod):
            await unless_gone(self._objects.delete(POD, *key_of(pod), delete_options(pod)))
        return DONE

    async def _remove_fenced(self, pod: core.Pod, reason: str) -> ReconcileResult:
        """Removes a fenced pod once it has certainly stopped. Deleting its Node does not stop the machine."""
        if not is_deleting(pod):
            # This graceful deletion only sets the deletionTimestamp, which queues the pod again.
            await unless_gone(self._objects.delete(POD, *key_of(pod), delete_options(pod)))
        # Check the cache again: if the pod has just vanished, nothing would delete its `_safe_at_ns` entry.
        elif (needs_long_lease(pod) or not is_pinned(pod)) and self._pods.get(*key_of(pod)) is not None:
            now_ns = self._clock.monotonic_ns()
            wait_ns = safe_after_ns(self._context.lease_ns)
            if needs_long_lease(pod):
                # Without the Node, nothing can prove the expiry. Its deletion has declared the machine dead.
                wait_ns = max(wait_ns, long_lease_safe_after_ns() - self._silent_for_ns(pod))
            safe_ns = self._safe_at_ns.setdefault(pod.metadata.uid, now_ns + wait_ns)
            if now_ns < safe_ns:
                return requeue_at(safe_ns, now_ns)
            await self._remove(pod, reason)
        return DONE

    def _silent_for_ns(self, pod: core.Pod) -> int:
        """Returns for how long the pod has been unready only because its node is lost."""
        ready = condition(pod, "Ready")
        containers = condition(pod, "ContainersReady")
        if ready is None or containers is None or containers.status != "True" or not is_marked_node_lost(pod):
            return 0
        return max(0, self._clock.wall_ns() - ns_of(ready.lastTransitionTime))

    async def _node_exists(self, node: str) -> bool:
        """Whether a Node exists. If the cache lacks it, the store is asked, because the cache may lag."""
        if not node or self._nodes.get("", node) is not None:
            return bool(node)
        try:
            await self._objects.get(NODE, "", node)
        except NotFound:
            return False
        return True

    async def _remove(self, pod: core.Pod, reason: str) -> None:
        namespace, name = key_of(pod)
        options = delete_options(pod)
        options.gracePeriodSeconds = 0
        log.info("removing pod", pod=f"{namespace}/{name}", why=reason)
        if pod.spec.nodeName and not is_finished(pod):
            self._recorder.record(pod, "Warning", "DeletionByPodGC", f"The pod is deleted: {reason}")
            # A finalizer keeps the pod, and no agent is left to report its end.
            fails = bool(pod.metadata.finalizers)
            await record_disruption(self._objects, pod, "DeletionByPodGC", f"PodGC: {reason}", fails=fails)
        await unless_gone(self._objects.delete(POD, namespace, name, options))
