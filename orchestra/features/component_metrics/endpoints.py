"""Lists masters and nodes as the endpoints of the Services with which monitoring stacks find components.

`objects/components.py` explains these *metrics Services*. The controller writes EndpointSlices of its own,
beside the empty one of the EndpointSlice controller. The mirroring controller copies them into the Service's
Endpoints.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of, write_slices
from orchestra.control.controllers.network.kubernetes_service import ApiEndpoints
from orchestra.control.controllers.network.plans import endpoints_mirroring
from orchestra.control.controllers.network.plans.endpoint_slices import SERVICE_NAME_LABEL, lists_components
from orchestra.features.component_metrics.plan import Target, build_slices, node_target
from orchestra.informers import Informer, latest
from orchestra.objects.components import ETCD, NODE_COMPONENTS, Component, component_of
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, SERVICE
from orchestra.pb import core, discovery

# No object changes when a master is added or removed, so the masters are looked up again after this time.
_CHECK_MASTERS_AGAIN: Final = ReconcileResult(requeue_after_ns=10 * NS_PER_SECOND)
# When many nodes change at once, their Services are written at most once in this time.
_NODES_COOLDOWN: Final = ReconcileResult(cooldown_ns=2 * NS_PER_SECOND)


class MasterAddresses(NamedTuple):
    """Functions that return the IP addresses of masters, each with its API port."""

    leader: ApiEndpoints
    running: ApiEndpoints
    # All members of the store, running or not. None with an external etcd, which has its own metrics.
    store_members: ApiEndpoints | None


class ComponentEndpointsReconciler:
    """Maintains the EndpointSlices of each metrics Service. The keys identify Services."""

    def __init__(self, context: ControllerContext, masters: MasterAddresses) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._masters = masters
        self._services = context.informers.of(SERVICE)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._nodes = context.informers.of(NODE)
        self.informers: tuple[Informer, ...] = (self._services, self._slices, self._nodes)
        # The component of each metrics Service.
        self._components: dict[Key, Component] = {}
        self._slices.add_index(BY_SERVICE, service_of)
        self._nodes.subscribe(self._node_changed, replays=False)
        self._services.subscribe(self._service_changed)
        self._slices.subscribe(self._slice_changed)

    def all_keys(self) -> list[Key]:
        return list(self._components)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        key = key_of(latest(old, new))
        if self._components.pop(key, None) is not None:
            self.queue.add(key)
        if (component := component_of(new)) is not None:
            self._components[key] = component
            self.queue.add(key)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for each in (old, new):
            if each is not None and lists_components(each):
                self.queue.add((each.metadata.namespace, each.metadata.labels.get(SERVICE_NAME_LABEL, "")))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        for key, component in self._components.items():
            if component in NODE_COMPONENTS and node_target(old, component) != node_target(new, component):
                self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes one Service's slices, or deletes them if it is not a metrics Service any more."""
        await self._writes.wait_until_cached(key, self._slices)
        service = self._services.get(*key)
        component = component_of(service)
        wanted = []
        if service is not None and component is not None:
            if service.metadata.HasField("deletionTimestamp"):
                return DONE
            wanted = build_slices(service, component, await self._targets(component))
        existing = list(filter(lists_components, self._slices.by_index(BY_SERVICE, "/".join(key))))
        await write_slices(self._writes, key, endpoints_mirroring.plan(wanted, existing))
        if component is None:
            return DONE
        return _NODES_COOLDOWN if component in NODE_COMPONENTS else _CHECK_MASTERS_AGAIN

    async def _targets(self, component: Component) -> Sequence[Target]:
        if component in NODE_COMPONENTS:
            found = [node_target(node, component) async for node in iterate_time_sliced(self._nodes.list())]
            return [each for each in found if each is not None]
        if component is not ETCD:
            return [Target(address, is_ready=True) for address, _ in await self._masters.leader()]
        if self._masters.store_members is None:
            return []
        # A member that is down stays listed, because etcd's alerts count the targets that are down.
        running = await self._masters.running()
        return [Target(each[0], is_ready=each in running) for each in await self._masters.store_members()]
