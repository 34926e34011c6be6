"""The EndpointSlice controller: keeps the slices of Services current with their pods."""

from collections.abc import Mapping
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.contract import DONE, ControllerContext, Key, Outcome, cooldown_for, key_of
from orchestra.control.controllers.plans import endpoints
from orchestra.control.controllers.plans.endpoints import (
    EndpointsObserved,
    is_managed,
    keeps_slices,
    pod_matters,
)
from orchestra.control.controllers.plans.selections import Selections
from orchestra.control.controllers.sleep.sleepers import Sleepers
from orchestra.control.controllers.writes import OwnWrites, all_of, unless_gone
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE, ApiObject
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.objects.selectors import selector_from_map
from orchestra.pb import core, discovery
from orchestra.store.informer import BY_NODE

# The index of slices by namespace/name of their Service.
BY_SERVICE = "service"
_BY_LABEL = "label"


def service_of(found: discovery.EndpointSlice) -> tuple[str, ...]:
    """The values of a slice in the index BY_SERVICE."""
    name = found.metadata.labels.get(endpoints.SERVICE_NAME_LABEL, "")
    return (f"{found.metadata.namespace}/{name}",) if name else ()


def _label_values(namespace: str, labels: Mapping[str, str]) -> list[str]:
    return [f"{namespace}/{key}={labels[key]}" for key in labels]


def _labels_of(pod: core.Pod) -> list[str]:
    """A pod without an address is in no slice."""
    return _label_values(pod.metadata.namespace, pod.metadata.labels) if pod.status.podIP else []


async def write_slices(writes: OwnWrites[Key], key: Key, plan: endpoints.SlicesPlan) -> None:
    """Carries out a plan."""

    async def delete(found: discovery.EndpointSlice) -> None:
        await unless_gone(writes.delete(key, found))

    # Updates first: they take out stopping pods.
    await all_of([partial(writes.update, key, changed) for changed in plan.update])
    await all_of([partial(delete, found) for found in plan.delete])
    await all_of([partial(writes.create, key, new) for new in plan.create])


class EndpointsReconciler:
    """Keeps the slices of every Service that selects pods."""

    def __init__(self, context: ControllerContext, sleepers: Sleepers) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._pods = context.informers.of(POD)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._pods.add_index(_BY_LABEL, _labels_of)
        self._selections = Selections()
        self._sleepers = sleepers
        sleepers.on_service = self.queue.add
        self._zones: dict[str, str] = {}
        nodes = context.informers.of(NODE)
        nodes.subscribe(self._node_changed)
        self._services.subscribe(self._selections.service_changed)
        self._services.subscribe(self._service_changed)
        self._pods.subscribe(self._pod_changed)
        self._slices.subscribe(self._slice_changed)
        self.informers = (self._services, self._pods, self._slices, nodes, *sleepers.informers)

    def all_keys(self) -> list[Key]:
        """Every Service, and deleted ones whose slices are left."""
        keys = {key_of(service) for service in self._services.list()}
        for found in self._slices.list():
            if is_managed(found) and endpoints.SERVICE_NAME_LABEL in found.metadata.labels:
                keys.add((found.metadata.namespace, found.metadata.labels[endpoints.SERVICE_NAME_LABEL]))
        return list(keys)

    def _service_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        changed = new if new is not None else old
        if changed is not None:
            self.queue.add(key_of(changed))

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for found in (old, new):
            if found is not None and is_managed(found):
                for service in service_of(found):
                    self.queue.add((found.metadata.namespace, service.partition("/")[2]))

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        keys = self._selections.of(new)
        if old is not None and (new is None or old.metadata.labels != new.metadata.labels):
            keys += self._selections.of(old)
        if keys and pod_matters(old, new):
            for key in keys:
                self.queue.add(key)

    def _node_changed(self, old: ApiObject, new: ApiObject) -> None:
        name = (old if new is None else new).metadata.name
        before, zone = (
            self._zones.pop(name, ""),
            "" if new is None else new.metadata.labels.get(ZONE_LABEL, ""),
        )
        if zone:
            self._zones[name] = zone
        if zone != before:
            for pod in self._pods.by_index(BY_NODE, name):
                self._pod_changed(None, pod)

    async def reconcile(self, key: Key) -> Outcome:
        """Updates, deletes and creates slices until they show the Service's pods."""
        await self._writes.seen(key, self._slices)
        service = self._services.get(*key)
        slices = [s for s in self._slices.by_index(BY_SERVICE, f"{key[0]}/{key[1]}") if is_managed(s)]
        if service is None:
            await write_slices(self._writes, key, endpoints.SlicesPlan(delete=tuple(slices)))
            return DONE
        if service.metadata.HasField("deletionTimestamp") or not keeps_slices(service):
            return DONE
        selector = selector_from_map(service.spec.selector)
        labelled = (
            self._pods.by_index(_BY_LABEL, each) for each in _label_values(key[0], service.spec.selector)
        )
        pods = [pod for pod in min(labelled, key=len) if selector.matches(pod.metadata.labels)]
        wakes = any(self._sleepers.behind(key))
        # The names of a headless Service lead to pods for as long as they run.
        may_withdraw = pods if wakes and service.spec.clusterIP != "None" else ()
        withdrawn = {pod.metadata.uid for pod in may_withdraw if self._sleepers.is_withdrawn(pod)}
        observed = EndpointsObserved(service, pods, slices, self._zones, wakes, withdrawn)
        await write_slices(self._writes, key, endpoints.plan(observed))
        return Outcome(cooldown_ns=cooldown_for(len(pods)))
