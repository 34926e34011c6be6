"""The EndpointSlice controller: keeps the slices of Services current with their pods.

It plans a whole Service only when the Service or a slice was changed by another. Otherwise it plans the pods
that have changed. While the whole cluster has more such changes than a pace allows, those of each Service are
gathered for a while, because every slice that is written goes to every node.
"""

from collections.abc import Iterable, Sequence
from dataclasses import field
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.time_slicing import run_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.records import dataclass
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
    balances_zones,
    is_managed,
    keeps_slices,
    pod_matters,
)
from orchestra.control.controllers.network.sleeping_workloads import Sleepers
from orchestra.control.controllers.node.unreachable_nodes import CutOffNodes
from orchestra.control.controllers.plans.pods import is_deleting, is_ready
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.objects.selectors import NOTHING, selector_from_map
from orchestra.pb import core, discovery
from orchestra.store.informer import BY_NODE, Informer, latest

if TYPE_CHECKING:
    from orchestra.control.controllers.network.topology_hints import ZoneBalance

# The index of slices by namespace/name of their Service.
BY_SERVICE = "service"

# So many seconds' worth of writes may come at once before any change is gathered.
_BURST_SECONDS: Final = 5
# A change is gathered for at most this long after the Service's last write. A pod that stops serving is not
# gathered at all, unless its node is one of many that are lost.
_GATHER_NS: Final = 4 * NS_PER_SECOND
_GATHER_LOST_NS: Final = NS_PER_SECOND


@dataclass(slots=True)
class _Progress:
    """What has happened to a Service since its slices were last right. Times are monotonic."""

    # The resource versions of the Service and its slices at that time, or None before it.
    versions: dict[str, str] | None = None
    # The pods that have changed, by uid. None stands for one that is gone or no longer selected.
    changed: dict[str, core.Pod | None] = field(default_factory=dict)
    written_ns: int = 0
    # How long after that write the pace allows the next one, and how long the changes can wait.
    rest_ns: int = 0
    patience_ns: int = _GATHER_NS


def _versions(service: core.Service, slices: Iterable[discovery.EndpointSlice]) -> dict[str, str]:
    return {"": service.metadata.resourceVersion} | {
        each.metadata.name: each.metadata.resourceVersion for each in slices
    }


def _serves(slices: Iterable[discovery.EndpointSlice]) -> bool:
    return any(endpoint.conditions.ready for each in slices for endpoint in each.endpoints)


def service_of(found: discovery.EndpointSlice) -> tuple[str, ...]:
    """The values of a slice in the index BY_SERVICE."""
    name = found.metadata.labels.get(endpoint_slices.SERVICE_NAME_LABEL, "")
    return (f"{found.metadata.namespace}/{name}",) if name else ()


async def write_slices(
    writes: OwnWrites[Key], key: Key, plan: endpoint_slices.SlicesPlan
) -> list[discovery.EndpointSlice]:
    """Carries out a plan, and returns the updated and the created slices."""

    async def delete(found: discovery.EndpointSlice) -> None:
        await unless_gone(writes.delete(key, found))

    # Updates first: they take out stopping pods.
    updated = await run_in_batches([partial(writes.update, key, changed) for changed in plan.update])
    await run_in_batches([partial(delete, found) for found in plan.delete])
    return updated + await run_in_batches([partial(writes.create, key, new) for new in plan.create])


class EndpointsReconciler:
    """Keeps the slices of every Service that selects pods."""

    def __init__(self, context: ControllerContext, sleepers: Sleepers, cut_off: CutOffNodes) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._now_ns = context.clock.monotonic_ns
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._pods = context.informers.of(POD)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._selectors = ControllerSelectors(context.selections, self._pod_changed)
        self._progress: dict[Key, _Progress] = {}
        self._pace = TokenBucketLimiter(context.settings.slice_writes_per_second, _BURST_SECONDS, _GATHER_NS)
        self._lane = StatusThrottle(context.clock, context.bursts.is_active, self.queue.add)
        self._sleepers = sleepers
        sleepers.on_service = self._plan_anew
        self._cut_off = cut_off
        cut_off.on_change = self._pods_changed_on
        self._zones: dict[str, str] = {}
        self._recorder = context.recorder("endpoint-slice-controller")
        # It exists from the first Service on that asks for topology aware routing.
        self._balance: ZoneBalance | None = None
        nodes = self._nodes = context.informers.of(NODE)
        nodes.subscribe(self._node_changed)
        self._services.subscribe(self._service_changed)
        self._slices.subscribe(self._slice_changed)
        self.informers: tuple[Informer, ...] = (
            self._services,
            self._pods,
            self._slices,
            nodes,
            *sleepers.informers,
        )

    def all_keys(self) -> list[Key]:
        """Every Service, and deleted ones whose slices are left."""
        keys = {key_of(service) for service in self._services.list()}
        for found in self._slices.list():
            if is_managed(found) and endpoint_slices.SERVICE_NAME_LABEL in found.metadata.labels:
                keys.add(
                    (found.metadata.namespace, found.metadata.labels[endpoint_slices.SERVICE_NAME_LABEL])
                )
        return list(keys)

    def _plan_anew(self, key: Key) -> None:
        self._progress.pop(key, None)
        self._lane.forget(key)
        self.queue.add(key)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        key = key_of(latest(old, new))
        selecting = new if new is not None and keeps_slices(new) else None
        self._selectors.set(key, NOTHING if selecting is None else selector_from_map(selecting.spec.selector))
        if self._balance is not None and (selecting is None or not balances_zones(selecting)):
            self._balance.forget(key)
        self._plan_anew(key)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for found in (old, new):
            if found is not None and is_managed(found):
                for service in service_of(found):
                    self.queue.add((found.metadata.namespace, service.partition("/")[2]))

    def _pod_changed(self, key: Key, old: core.Pod | None, new: core.Pod | None) -> None:
        if key not in self._progress:
            self.queue.add(key)
        elif pod_matters(old, new) and (pod := old if new is None else new) is not None:
            served = old is not None and is_ready(old) and not is_deleting(old)
            stops = served and (new is None or not is_ready(new) or is_deleting(new))
            is_urgent = stops and pod.spec.nodeName not in self._cut_off
            self._note(key, pod.metadata.uid, new, 0 if is_urgent else _GATHER_NS)

    def _pods_changed_on(self, node: str) -> None:
        for pod in self._pods.by_index(BY_NODE, node):
            for key in self._selectors.keys_of(pod):
                self._note(key, pod.metadata.uid, pod, _GATHER_LOST_NS)

    def _note(self, key: Key, uid: str, pod: core.Pod | None, patience_ns: int) -> None:
        progress = self._progress.get(key)
        if progress is None or not progress.changed or patience_ns < progress.patience_ns:
            self.queue.add(key)
        if progress is not None:
            progress.changed[uid], progress.patience_ns = pod, min(progress.patience_ns, patience_ns)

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
        if service.metadata.HasField("deletionTimestamp") or not keeps_slices(service):
            return DONE
        progress = self._progress.setdefault(key, _Progress())
        wakes = any(self._sleepers.behind(key))
        versions = _versions(service, slices)
        is_patch = progress.versions == versions
        if is_patch and not progress.changed:
            return DONE
        due_ns = progress.written_ns + min(progress.rest_ns, progress.patience_ns)
        if is_patch and not wakes and due_ns > self._now_ns():
            return requeue_at(due_ns, self._now_ns())
        can_wait = is_patch and not wakes and progress.patience_ns == _GATHER_NS and _serves(slices)
        if can_wait and not self._lane.may_write(key):
            return DONE
        self._lane.forget(key)
        changed = progress.changed
        progress.versions = None
        progress.changed = {}
        progress.patience_ns = _GATHER_NS
        is_partial = is_patch and not wakes and not balances_zones(service)
        observed = self._observe(service, slices, changed if is_partial else None, wakes)
        plan = await run_time_sliced(endpoint_slices.planning(observed))
        if count := len(plan.create) + len(plan.update) + len(plan.delete):
            progress.written_ns = self._now_ns()
            progress.rest_ns = self._pace.spend(progress.written_ns, count)
        written = await write_slices(self._writes, key, plan)
        if self._balance is not None:
            self._balance.report(service, plan.hint_problems)
        for found in plan.delete:
            del versions[found.metadata.name]
        progress.versions = versions | _versions(service, written)
        return ReconcileResult(cooldown_ns=cooldown_ns_for(sum(len(each.endpoints) for each in slices)))

    def _observe(
        self,
        service: core.Service,
        slices: Sequence[discovery.EndpointSlice],
        changed: dict[str, core.Pod | None] | None,
        wakes: bool,
    ) -> EndpointsObserved:
        pods: Iterable[core.Pod]
        if changed is None:
            pods = self._selectors.pods(key_of(service))
        else:
            pods = [pod for pod in changed.values() if pod is not None]
        withdrawn: set[str] = set()
        # The names of a headless Service lead to pods for as long as they run.
        if wakes and service.spec.clusterIP != "None":
            pods = list(pods)
            withdrawn = {pod.metadata.uid for pod in pods if self._sleepers.is_withdrawn(pod)}
        zone_cpus = self._zone_cpus(service) if balances_zones(service) else None
        return EndpointsObserved(
            service, pods, slices, self._zones, wakes, withdrawn, self._cut_off, changed, zone_cpus
        )

    def _zone_cpus(self, service: core.Service) -> dict[str, int] | None:
        if self._balance is None:
            from orchestra.control.controllers.network.topology_hints import ZoneBalance

            self._balance = ZoneBalance(self._nodes, self._recorder, self._plan_anew)
        return self._balance.zone_cpus(service)
