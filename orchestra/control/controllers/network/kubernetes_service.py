"""Keeps the Service `kubernetes` in the namespace `default`, which leads to the masters' API."""

from collections.abc import Awaitable, Callable, Sequence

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
from orchestra.objects import intstr
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.cluster_ips import API_SERVICE
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.pb import core, meta
from orchestra.store.informer import latest

# Returns the IP address and the port of each master that answers.
ApiEndpoints = Callable[[], Awaitable[Sequence[tuple[str, int]]]]

_LABELS = {"component": "apiserver", "provider": "kubernetes"}
_PORT_NAME = "https"
_PORT = 443
# The controller polls, because no object changes when a master comes or goes.
_AGAIN = ReconcileResult(NS_PER_SECOND)


def _metadata() -> meta.ObjectMeta:
    return meta.ObjectMeta(namespace=API_SERVICE[0], name=KUBERNETES, labels=_LABELS)


def _subsets(masters: Sequence[tuple[str, int]]) -> list[core.EndpointSubset]:
    return [
        core.EndpointSubset(
            addresses=[core.EndpointAddress(ip=ip) for ip, own in sorted(set(masters)) if own == port],
            ports=[core.EndpointPort(name=_PORT_NAME, port=port, protocol="TCP")],
        )
        for port in sorted({port for _, port in masters})
    ]


class ApiServiceReconciler:
    """Writes the Service and its Endpoints. The Endpoints controller mirrors those into slices."""

    def __init__(self, context: ControllerContext, masters: ApiEndpoints) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._masters = masters
        self.informers = (
            context.informers.of(SERVICE),
            context.informers.of(ENDPOINTS),
            context.informers.of(SERVICE_CIDR),
            context.informers.of(NAMESPACE),
        )
        for informer in self.informers:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[Key]:
        """Returns the key of the Service `kubernetes`, which is this controller's only key."""
        return [API_SERVICE]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if key_of(latest(old, new)) in (API_SERVICE, ("", KUBERNETES), ("", API_SERVICE[0])):
            self.queue.add(API_SERVICE)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates or corrects the Service and its Endpoints, so that they list the running masters."""
        services, endpoints, cidrs, namespaces = self.informers
        masters = await self._masters()
        await self._writes.wait_until_cached(key, services, endpoints)
        default = cidrs.get("", KUBERNETES)
        service = services.get(*key)
        found = endpoints.get(*key)
        if default is None or namespaces.get("", key[0]) is None or not masters:
            return _AGAIN
        address = str(ranges_of(default).api_address)
        if service is None:
            port = core.ServicePort(name=_PORT_NAME, port=_PORT, targetPort=intstr.of(min(masters)[1]))
            spec = core.ServiceSpec(clusterIP=address, ports=[port])
            await self._writes.create(key, core.Service(metadata=_metadata(), spec=spec))
        elif service.spec.selector or not _LABELS.items() <= dict(service.metadata.labels).items():
            # This Service is a user's own and stays as it is: version 0.3.0 did not reserve the name.
            return DONE
        elif service.spec.clusterIP != address:
            await self._writes.delete(key, service)
        wanted = core.Endpoints(
            metadata=_metadata() if found is None else found.metadata, subsets=_subsets(masters)
        )
        if wanted != found:
            await (self._writes.create if found is None else self._writes.update)(key, wanted)
        return _AGAIN
