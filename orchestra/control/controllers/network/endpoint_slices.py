"""The EndpointSlice controller: keeps the slices of each Service current with the Service's pods.

A *full* plan reads all pods of a Service, and an *incremental* plan only those that have changed. The
incremental one is used if nothing but pods has changed since the last plan, unless the Service uses topology
aware routing or scale to zero (see below).

Every written slice is sent to every node, so slice writes have a cluster-wide rate limit. While it is
exceeded, the pod changes of each Service are delayed for a few seconds and written as a batch.

Two features that Kubernetes lacks make the endpoints of ready pods count as not ready:

- Scale to zero. Shortly before the pods of an idle workload are stopped, their endpoints are *withdrawn*, so
  that they get no new connections.
- When many nodes become unreachable at once, updating the statuses of all their pods takes long. The node
  lifecycle controller lists such nodes as *cut off*, and their pods count as not ready from then on.

A slice is *managed* if its `managed-by` label names this controller.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.time_slicing import run_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.selector_index import ControllerSelectors
from orchestra.control.controllers.framework.status_throttle import StatusThrottle
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.network.plans import endpoint_slices
from orchestra.control.controllers.network.plans.endpoint_slices import (
    EndpointsObserved,
    has_topology_aware_routing,
    is_managed,
    needs_managed_slices,
    pod_change_affects_slices,
)
from orchestra.control.controllers.network.sleeping_workloads import ScaleToZeroIndex
from orchestra.control.controllers.node.unreachable_nodes import CutOffNodes
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.informers import BY_NODE, Informer, latest
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import NOTHING, selector_from_map
from orchestra.pb import core, discovery

if TYPE_CHECKING:
    from orchestra.control.controllers.network.topology_hints import ZoneCapacities

# The name of the index of slices by `NAMESPACE/NAME` of their Service.
BY_SERVICE = "service"

# The rate limit allows a burst of this many seconds' worth of writes.
_BURST_SECONDS: Final = 5
# The rate limit delays a pod change until at most this long after the last write of the Service's slices.
# There is no delay when a pod stops being ready or is deleted, unless its node is cut off: then the pod
# already counts as not ready.
_DELAY_NS_MAX: Final = 4 * NS_PER_SECOND
# Replaces _DELAY_NS_MAX for the pods of a node that was just cut off, is no longer cut off, or has a new
# zone.
_NODE_CHANGE_DELAY_NS_MAX: Final = NS_PER_SECOND


@dataclass(slots=True)
class _PendingChanges:
    """The changes to a Service's pods since its slices were last up to date. Times are monotonic."""

    # The result of `_resource_versions` when the slices were last up to date. None forces a full plan.
    versions: dict[str, str] | None = None
    # The pods that have changed, by uid. The value is None for a pod that is gone or no longer selected.
    changed: dict[str, core.Pod | None] = field(default_factory=dict)
    # When the Service's slices were last written.
    written_ns: int = 0
    # How long after `written_ns` the rate limit allows the next write.
    rate_limit_delay_ns: int = 0
    # How long after `written_ns` the most urgent of the changes has to be written, regardless of the limit.
    delay_ns_max: int = _DELAY_NS_MAX


def _resource_versions(service: core.Service, slices: Iterable[discovery.EndpointSlice]) -> dict[str, str]:
    """Returns the resourceVersion of each slice by its name, and that of the Service under the key ""."""
    return {"": service.metadata.resourceVersion} | {
        each.metadata.name: each.metadata.resourceVersion for each in slices
    }


def _has_ready_endpoint(slices: Iterable[discovery.EndpointSlice]) -> bool:
    return any(endpoint.conditions.ready for each in slices for endpoint in each.endpoints)


def service_of(endpoint_slice: discovery.EndpointSlice) -> tuple[str, ...]:
    """Returns `NAMESPACE/NAME` of the slice's Service, if any. This is the function of `BY_SERVICE`."""
    name = endpoint_slice.metadata.labels.get(endpoint_slices.SERVICE_NAME_LABEL, "")
    return (f"{endpoint_slice.metadata.namespace}/{name}",) if name else ()


async def write_slices(
    writes: OwnWrites[Key], key: Key, plan: endpoint_slices.SlicesPlan
) -> list[discovery.EndpointSlice]:
    """Makes the writes of a plan, and returns the updated and the created slices."""

    async def delete(endpoint_slice: discovery.EndpointSlice) -> None:
        await unless_gone(writes.delete(key, endpoint_slice))

    # Updates come first, because they remove the endpoints of stopping pods.
    updated = await run_in_batches([partial(writes.update, key, changed) for changed in plan.update])
    await run_in_batches([partial(delete, endpoint_slice) for endpoint_slice in plan.delete])
    return updated + await run_in_batches([partial(writes.create, key, new) for new in plan.create])


class EndpointSlicesReconciler:
    """Maintains the EndpointSlices of every Service that has a selector. The keys identify Services."""

    def __init__(
        self, context: ControllerContext, scale_to_zero_index: ScaleToZeroIndex, cut_off_nodes: CutOffNodes
    ) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._now_ns = context.clock.monotonic_ns
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._pods = context.informers.of(POD)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._selectors = ControllerSelectors(context.selections, self._pod_changed)
        self._pending: dict[Key, _PendingChanges] = {}
        self._rate_limiter = TokenBucketLimiter(
            context.settings.slice_writes_per_second, _BURST_SECONDS, _DELAY_NS_MAX
        )
        # A second rate limit, which applies only during a burst of pod changes. It adds up to 30 seconds to a
        # write that is not urgent (see `can_wait`).
        self._burst_throttle = StatusThrottle(context.clock, context.bursts.is_active, self.queue.add)
        self._scale_to_zero_index = scale_to_zero_index
        scale_to_zero_index.on_slices_outdated = self._queue_full_plan
        self._cut_off_nodes = cut_off_nodes
        cut_off_nodes.on_change = self._pods_changed_on
        # The zone of each node that has one, by node name.
        self._zones: dict[str, str] = {}
        self._recorder = context.recorder("endpoint-slice-controller")
        # Created when the first Service asks for topology aware routing.
        self._zone_capacities: ZoneCapacities | None = None
        nodes = self._nodes = context.informers.of(NODE)
        nodes.subscribe(self._node_changed)
        self._services.subscribe(self._service_changed)
        self._slices.subscribe(self._slice_changed)
        self.informers: tuple[Informer, ...] = (
            self._services,
            self._pods,
            self._slices,
            nodes,
            *scale_to_zero_index.informers,
        )

    def all_keys(self) -> list[Key]:
        """Returns the keys of all Services, including deleted ones whose slices still exist."""
        keys = {key_of(service) for service in self._services.list()}
        for endpoint_slice in self._slices.list():
            if (
                is_managed(endpoint_slice)
                and endpoint_slices.SERVICE_NAME_LABEL in endpoint_slice.metadata.labels
            ):
                keys.add(
                    (
                        endpoint_slice.metadata.namespace,
                        endpoint_slice.metadata.labels[endpoint_slices.SERVICE_NAME_LABEL],
                    )
                )
        return list(keys)

    def _queue_full_plan(self, key: Key) -> None:
        self._pending.pop(key, None)
        self._burst_throttle.forget(key)
        self.queue.add(key)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        key = key_of(latest(old, new))
        selecting = new if new is not None and needs_managed_slices(new) else None
        self._selectors.set(key, NOTHING if selecting is None else selector_from_map(selecting.spec.selector))
        if self._zone_capacities is not None and (
            selecting is None or not has_topology_aware_routing(selecting)
        ):
            self._zone_capacities.forget(key)
        self._queue_full_plan(key)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for endpoint_slice in (old, new):
            if endpoint_slice is not None and is_managed(endpoint_slice):
                for service in service_of(endpoint_slice):
                    self.queue.add((endpoint_slice.metadata.namespace, service.partition("/")[2]))

    def _pod_changed(self, key: Key, old: core.Pod | None, new: core.Pod | None) -> None:
        """Handles a change of a pod that the Service with this key selects, or has selected until now."""
        if key not in self._pending:
            self.queue.add(key)
        elif pod_change_affects_slices(old, new):
            pod = latest(old, new)
            was_serving = old is not None and is_ready(old) and not is_deleting(old)
            stops_serving = was_serving and (new is None or not is_ready(new) or is_deleting(new))
            is_urgent = stops_serving and pod.spec.nodeName not in self._cut_off_nodes
            self._record_pod_change(key, pod.metadata.uid, new, 0 if is_urgent else _DELAY_NS_MAX)

    def _pods_changed_on(self, node: str) -> None:
        """Treats all pods of a node as changed, after its zone or its being cut off has changed."""
        for pod in self._pods.by_index(BY_NODE, node):
            for key in self._selectors.keys_of(pod):
                self._record_pod_change(key, pod.metadata.uid, pod, _NODE_CHANGE_DELAY_NS_MAX)

    def _record_pod_change(self, key: Key, uid: str, pod: core.Pod | None, delay_ns_max: int) -> None:
        """Records a pod change, and queues the Service unless it is already due early enough."""
        pending = self._pending.get(key)
        if pending is None or not pending.changed or delay_ns_max < pending.delay_ns_max:
            self.queue.add(key)
        if pending is not None:
            pending.changed[uid] = pod
            pending.delay_ns_max = min(pending.delay_ns_max, delay_ns_max)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        before = self._zones.pop(name, "")
        zone = "" if new is None else new.metadata.labels.get(ZONE_LABEL, "")
        if zone:
            self._zones[name] = zone
        if zone != before:
            self._pods_changed_on(name)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Updates, deletes and creates slices until they show the Service's pods."""
        await self._writes.wait_until_cached(key, self._slices)
        service = self._services.get(*key)
        slices = [s for s in self._slices.by_index(BY_SERVICE, f"{key[0]}/{key[1]}") if is_managed(s)]
        if service is None:
            await write_slices(self._writes, key, endpoint_slices.SlicesPlan(delete=tuple(slices)))
            return DONE
        if service.metadata.HasField("deletionTimestamp") or not needs_managed_slices(service):
            return DONE
        pending = self._pending.setdefault(key, _PendingChanges())
        # Whether the Service selects the pods of a workload that may scale to zero. If so, its slices always
        # get a full plan, and are never delayed.
        may_scale_to_zero = any(self._scale_to_zero_index.selected_by(key))
        versions = _resource_versions(service, slices)
        # Whether only pods have changed since the slices were last up to date.
        has_only_pod_changes = pending.versions == versions
        if has_only_pod_changes and not pending.changed:
            return DONE
        due_ns = pending.written_ns + min(pending.rate_limit_delay_ns, pending.delay_ns_max)
        if has_only_pod_changes and not may_scale_to_zero and due_ns > self._now_ns():
            return requeue_at(due_ns, self._now_ns())
        # A write is urgent if a change has lowered `delay_ns_max`, or if the Service has no ready endpoint.
        can_wait = (
            has_only_pod_changes
            and not may_scale_to_zero
            and pending.delay_ns_max == _DELAY_NS_MAX
            and _has_ready_endpoint(slices)
        )
        if can_wait and not self._burst_throttle.may_write(key):
            # The throttle queues the key again.
            return DONE
        self._burst_throttle.forget(key)
        changed = pending.changed
        # If a write below fails, `pending.versions` stays None, and the retry makes a full plan.
        pending.versions = None
        pending.changed = {}
        pending.delay_ns_max = _DELAY_NS_MAX
        is_incremental = (
            has_only_pod_changes and not may_scale_to_zero and not has_topology_aware_routing(service)
        )
        observed = self._observe(service, slices, changed if is_incremental else None, may_scale_to_zero)
        plan = await run_time_sliced(endpoint_slices.plan_in_steps(observed))
        if count := len(plan.create) + len(plan.update) + len(plan.delete):
            pending.written_ns = self._now_ns()
            pending.rate_limit_delay_ns = self._rate_limiter.spend(pending.written_ns, count)
        written = await write_slices(self._writes, key, plan)
        if self._zone_capacities is not None:
            self._zone_capacities.report(service, plan.hint_problems)
        for endpoint_slice in plan.delete:
            del versions[endpoint_slice.metadata.name]
        pending.versions = versions | _resource_versions(service, written)
        return ReconcileResult(cooldown_ns=cooldown_ns_for(sum(len(each.endpoints) for each in slices)))

    def _observe(
        self,
        service: core.Service,
        slices: Sequence[discovery.EndpointSlice],
        changed: dict[str, core.Pod | None] | None,
        may_scale_to_zero: bool,
    ) -> EndpointsObserved:
        """Collects the inputs of the plan. `changed` is None for a full plan."""
        pods: Iterable[core.Pod]
        if changed is None:
            pods = self._selectors.pods(key_of(service))
        else:
            pods = [pod for pod in changed.values() if pod is not None]
        withdrawn: set[str] = set()
        # Endpoints of a headless Service are never withdrawn: its DNS names resolve as long as the pods run.
        if may_scale_to_zero and service.spec.clusterIP != "None":
            pods = list(pods)
            withdrawn = {pod.metadata.uid for pod in pods if self._scale_to_zero_index.is_withdrawn(pod)}
        zone_cpus = self._zone_cpus(service) if has_topology_aware_routing(service) else None
        return EndpointsObserved(
            service,
            pods,
            slices,
            zones=self._zones,
            may_scale_to_zero=may_scale_to_zero,
            withdrawn=withdrawn,
            cut_off_nodes=self._cut_off_nodes,
            changed=changed,
            zone_cpus=zone_cpus,
        )

    def _zone_cpus(self, service: core.Service) -> dict[str, int] | None:
        """Returns the allocatable millicores by zone, or None if a node has no zone or no allocatable CPU."""
        if self._zone_capacities is None:
            from orchestra.control.controllers.network.topology_hints import ZoneCapacities

            self._zone_capacities = ZoneCapacities(self._nodes, self._recorder, self._queue_full_plan)
        return self._zone_capacities.zone_cpus(service)
