"""Creates the Service kube-dns whenever it is missing. One that a user has made stays as it is."""

from ipaddress import ip_address

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.objects.kinds import IP_ADDRESS, NAMESPACE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.cluster_ips import addresses_of, holder_of
from orchestra.objects.network.dns_service import DNS_SERVICE, dns_service, is_served_by_nodes
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.store.informer import latest

# kubeadm and k3s take the tenth address of the range, and some manifests have it written out.
_USUAL_OFFSET = 10


class DnsServiceReconciler:
    """Keeps the Service kube-dns in the namespace kube-system."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self.informers = (
            context.informers.of(SERVICE),
            context.informers.of(SERVICE_CIDR),
            context.informers.of(NAMESPACE),
            context.informers.of(IP_ADDRESS),
        )
        for informer in self.informers[:3]:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[Key]:
        """Returns the key of the Service, which is this controller's only key."""
        return [DNS_SERVICE]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if key_of(latest(old, new)) in (DNS_SERVICE, ("", KUBERNETES), ("", DNS_SERVICE[0])):
            self.queue.add(DNS_SERVICE)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates the Service, at the usual address if that is free."""
        services, cidrs, namespaces, addresses = self.informers
        await self._writes.wait_until_cached(key, services)
        default = cidrs.get("", KUBERNETES)
        if default is None or namespaces.get("", key[0]) is None:
            return DONE
        if (service := services.get(*key)) is not None:
            networks = service_networks(cidrs.list())
            held = map(ip_address, addresses_of(service))
            if is_served_by_nodes(service) and not all(any(ip in each for each in networks) for ip in held):
                # The range has changed, and no route leads to the old address any more.
                await self._writes.delete(key, service)
            return DONE
        ranges = ranges_of(default)
        # The nodes serve DNS in the pods' primary family.
        primary = [
            each for each in ranges.services for pods in ranges.pods[:1] if each.version == pods.version
        ]
        network = (*primary, *ranges.services)[0]
        usual = str(network[_USUAL_OFFSET]) if network.num_addresses > _USUAL_OFFSET + 1 else ""
        record = addresses.get("", usual)
        is_free = record is None or holder_of(record) == key
        await self._writes.create(key, dns_service(network.version, usual if is_free else ""))
        return DONE
