"""Maintains the Service `kubernetes` in the namespace `default`, through which pods reach the API.

Its Endpoints list the running masters, as with kube-apiserver's endpoint reconciler.
"""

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
from orchestra.informers import latest
from orchestra.objects import intstr
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.pb import core, meta

# A function that returns the IP address and the API port of each reachable master.
ApiEndpoints = Callable[[], Awaitable[Sequence[tuple[str, int]]]]

_NAMESPACE = KUBERNETES_SERVICE_KEY[0]
_LABELS = {"component": "apiserver", "provider": "kubernetes"}
_PORT_NAME = "https"
_PORT = 443
# The controller polls every second, because no object changes when a master starts or stops.
_POLL_AGAIN = ReconcileResult(requeue_after_ns=NS_PER_SECOND)


def _metadata() -> meta.ObjectMeta:
    return meta.ObjectMeta(namespace=_NAMESPACE, name=KUBERNETES, labels=_LABELS)


def _subsets(masters: Sequence[tuple[str, int]]) -> list[core.EndpointSubset]:
    """Groups the masters' addresses by their port."""
    return [
        core.EndpointSubset(
            addresses=[
                core.EndpointAddress(ip=ip) for ip, master_port in sorted(set(masters)) if master_port == port
            ],
            ports=[core.EndpointPort(name=_PORT_NAME, port=port, protocol="TCP")],
        )
        for port in sorted({port for _, port in masters})
    ]


class KubernetesServiceReconciler:
    """Writes the Service and its Endpoints. Another controller mirrors the Endpoints to an EndpointSlice."""

    def __init__(self, context: ControllerContext, masters: ApiEndpoints) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._masters = masters
        # The masters and the objects that were last found to agree. Most polls find the same ones again.
        self._in_sync: tuple[object, ...] = ()
        self.informers = (
            context.informers.of(SERVICE),
            context.informers.of(ENDPOINTS),
            context.informers.of(SERVICE_CIDR),
            context.informers.of(NAMESPACE),
        )
        for informer in self.informers:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[Key]:
        return [KUBERNETES_SERVICE_KEY]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        # The keys below are those of the Service and its Endpoints, of the default ServiceCIDR, and of the
        # namespace `default`.
        if key_of(latest(old, new)) in (KUBERNETES_SERVICE_KEY, ("", KUBERNETES), ("", _NAMESPACE)):
            self.queue.add(KUBERNETES_SERVICE_KEY)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates or corrects the Service and its Endpoints, so that they list the running masters."""
        services, endpoints, cidrs, namespaces = self.informers
        masters = await self._masters()
        await self._writes.wait_until_cached(key, services, endpoints)
        default_cidr = cidrs.get("", KUBERNETES)
        service = services.get(*key)
        existing_endpoints = endpoints.get(*key)
        if default_cidr is None or namespaces.get("", key[0]) is None or not masters:
            return _POLL_AGAIN
        observed = (tuple(masters), default_cidr, service, existing_endpoints)
        if observed == self._in_sync:
            return _POLL_AGAIN
        # The Service's cluster IP is the first usable address of the Service range of the masters' family.
        address = str(ranges_of(default_cidr).api_address)
        if service is None:
            _, target_port = min(masters)
            port = core.ServicePort(name=_PORT_NAME, port=_PORT, targetPort=intstr.of(target_port))
            spec = core.ServiceSpec(clusterIP=address, ports=[port])
            await self._writes.create(key, core.Service(metadata=_metadata(), spec=spec))
        elif service.spec.selector or not _LABELS.items() <= dict(service.metadata.labels).items():
            # A user has created this Service, or given it a selector. Leave it unchanged.
            return DONE
        elif service.spec.clusterIP != address:
            # The Service range has changed, but a cluster IP is immutable. The next reconcile creates the
            # Service again.
            await self._writes.delete(key, service)
        wanted = core.Endpoints(
            metadata=_metadata() if existing_endpoints is None else existing_endpoints.metadata,
            subsets=_subsets(masters),
        )
        if wanted != existing_endpoints:
            write = self._writes.create if existing_endpoints is None else self._writes.update
            await write(key, wanted)
        elif service is not None and service.spec.clusterIP == address:
            self._in_sync = observed
        return _POLL_AGAIN
