"""The start order controller: removes the gate from pods that may start, and tells the others why they wait.

A key is a namespace, so all decisions about the pods of one namespace are made one after another. The reason
for waiting is the message of the pod's condition PodScheduled, and an Event.

An *exclusive* pod must never run together with the pods that it replaces. Three things ensure that:

- Before a release, the caches catch up with the store, and the plan is made again.
- A release whose write has failed counts as done for the other pods, because it may yet be committed.
- The release also *fences* the pod (see `objects/pods/fencing.py`). If its node becomes unreachable, its
  object then stays in the store, and so blocks its successor, until the pod has certainly stopped.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.failover import ClaimReader
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.plans.failover import ClaimUse, Storage, fence, written_volumes
from orchestra.control.controllers.plans.pods import condition
from orchestra.control.controllers.start_order.dependencies import Workload, WorkloadObserved
from orchestra.control.controllers.start_order.plan import (
    NamespaceObserved,
    StartPlan,
    Wait,
    is_exclusive,
    plan,
)
from orchestra.informers import BY_CONTROLLER, Informer, latest
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.lifecycle import requests
from orchestra.objects.pods.phases import START_QUEUED, STATE_PREFIX
from orchestra.objects.pods.placement import node_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL, START_ORDER_GATE, has_start_order_gate
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.workloads.revisions import current_replica_set
from orchestra.pb import apps, core

# How often waiting pods are checked without a change in their namespace. The plan also depends on the time,
# and on the readiness of nodes.
_RECHECK_NS: Final = 10 * NS_PER_SECOND


class StartOrderReconciler:
    """Releases gated pods. `gated` has their names by namespace, and the caller updates it."""

    def __init__(self, context: ControllerContext, gated: Mapping[str, Collection[str]]) -> None:
        self.queue: WorkQueue[str] = WorkQueue(retry_limit_ms=1000, rng=context.rng)
        self._context = context
        self._gated = gated
        self._recorder = context.recorder("start-order-controller")
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        # By namespace: the uids of the pods that were gated at the last plan, and whose release was
        # attempted.
        self._maybe_released: dict[str, set[str]] = {}
        informer_of = context.informers.of
        self._pods = informer_of(kinds.POD)
        self._replica_sets = informer_of(kinds.REPLICA_SET)
        self._revisions = informer_of(kinds.CONTROLLER_REVISION)
        self._nodes = informer_of(kinds.NODE)
        self._claims = ClaimReader(context)
        self._workloads: dict[str, Informer[Workload]] = {
            "Deployment": informer_of(kinds.DEPLOYMENT),
            "StatefulSet": informer_of(kinds.STATEFUL_SET),
            "DaemonSet": informer_of(kinds.DAEMON_SET),
            "Job": informer_of(kinds.JOB),
        }
        watched: list[Informer] = [self._pods, self._replica_sets, self._revisions, *self._workloads.values()]
        for informer in watched:
            informer.subscribe(self._object_changed, replays=False)
        self.informers: Sequence[Informer] = (
            *watched,
            self._nodes,
            *self._claims.informers,
        )

    def all_keys(self) -> list[str]:
        return list(self._gated)

    def _object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if not self._gated:
            return
        namespace = latest(old, new).metadata.namespace
        if namespace in self._gated:
            self.queue.add(namespace)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Releases the pods of a namespace that may start, and updates the reasons of the others."""
        await self._writes.wait_until_cached(key, self._pods)
        planned = self._plan(key)
        if planned.release:
            # Each cache lags by its own amount. A dependency may have been changed just before the pod was
            # created, or an earlier leader may have released a peer.
            revision = await self._context.objects.newest_revision()
            for informer in self.informers:
                await informer.wait_revision(revision)
            planned = self._plan(key)
        if planned.release:
            self._maybe_released.setdefault(key, set()).update(pod.metadata.uid for pod in planned.release)
        await run_in_batches([partial(self._release, pod) for pod in planned.release])
        await run_in_batches([partial(self._explain, wait) for wait in planned.wait])
        count = len(planned.release) + len(planned.wait)
        # After a release, one more reconcile forgets the entries of `_maybe_released` and `_writes`.
        return ReconcileResult(_RECHECK_NS, cooldown_ns_for(count)) if count else DONE

    def _plan(self, namespace: str) -> StartPlan:
        gated = self._pods_named(namespace, sorted(self._gated.get(namespace, ())))
        maybe_released = self._maybe_released.pop(namespace, set()) & {pod.metadata.uid for pod in gated}
        if maybe_released:
            self._maybe_released[namespace] = maybe_released
        observed = NamespaceObserved(
            gated, partial(self._workload, namespace), partial(self._peers, namespace), maybe_released
        )
        return plan(observed, self._context.clock.wall_ns())

    def _pods_named(self, namespace: str, names: Collection[str]) -> list[core.Pod]:
        return [pod for name in names if (pod := self._pods.get(namespace, name)) is not None]

    def _peers(self, namespace: str, service: str) -> list[core.Pod]:
        selector = selector_from_map({SERVICE_LABEL: service})
        return self._pods_named(namespace, list(self._context.selections.names(namespace, selector)))

    def _workload(self, namespace: str, kind: str, name: str) -> WorkloadObserved | None:
        workload = self._workloads[kind].get(namespace, name)
        if workload is None:
            return None
        uid = workload.metadata.uid
        if isinstance(workload, apps.Deployment):
            current = current_replica_set(workload, self._replica_sets.by_index(BY_CONTROLLER, uid))
            if current is None:
                return WorkloadObserved(workload)
            return WorkloadObserved(workload, self._pods.by_index(BY_CONTROLLER, current.metadata.uid))
        pods = self._pods.by_index(BY_CONTROLLER, uid)
        if isinstance(workload, apps.DaemonSet):
            on_ready_nodes = [pod for pod in pods if self._is_node_ready(node_of(pod))]
            return WorkloadObserved(workload, on_ready_nodes, self._revisions.by_index(BY_CONTROLLER, uid))
        return WorkloadObserved(workload, pods)

    def _is_node_ready(self, name: str) -> bool:
        node = self._nodes.get("", name)
        return node is not None and is_ready(node)

    async def _release(self, pod: core.Pod) -> None:
        released = copy_of(pod)
        del released.spec.schedulingGates[:]
        released.spec.schedulingGates.extend(
            gate for gate in pod.spec.schedulingGates if gate.name != START_ORDER_GATE
        )
        annotations = released.metadata.annotations
        for container in requests.listed_containers(annotations, START_QUEUED):
            annotations.pop(STATE_PREFIX + container, None)
        annotations.pop(START_QUEUED, None)
        if is_exclusive(pod) and has_start_order_gate(pod):
            claims = self._claims.uses(pod)
            if any(each.HasField("hostPath") for each in written_volumes(pod)):
                claims.append(ClaimUse(Storage.LOCAL))
            fence(released, claims, wants_fast_failover=self._context.settings.wants_fast_failover)
        # The write is conditional on the resourceVersion of the pod that the plan has seen.
        await unless_gone(self._writes.update(pod.metadata.namespace, released))

    async def _explain(self, wait: Wait) -> None:
        """Writes the reason for waiting to the pod, unless the pod has it already."""

        def change(live: core.Pod) -> bool:
            scheduled = condition(live, "PodScheduled")
            if scheduled is None or scheduled.message == wait.message or not has_start_order_gate(live):
                return False
            scheduled.message = wait.message
            return True

        pod = wait.pod
        scheduled = condition(pod, "PodScheduled")
        if scheduled is None or scheduled.message == wait.message or not has_start_order_gate(pod):
            return
        write = self._writes.mutate(pod.metadata.namespace, pod, change, subresource="status")
        if await unless_gone(write) is None:
            return
        if wait.is_failure:
            self._recorder.record(pod, "Warning", "DependencyFailed", wait.message)
        else:
            self._recorder.record(pod, "Normal", "StartOrder", wait.message)
