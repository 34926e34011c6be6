"""Creates the Service kube-dns in kube-system whenever it is missing.

Orchestra runs no DNS pods: each node's agent answers the queries to this Service's cluster IP. A user who
runs other DNS servers can give the Service a selector or change its labels, and this controller does not undo
that.
"""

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
from orchestra.informers import latest
from orchestra.objects.kinds import IP_ADDRESS, NAMESPACE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.cluster_ips import addresses_of, owning_service
from orchestra.objects.network.dns_service import DNS_SERVICE, dns_service, is_served_by_nodes
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks

# kubeadm and k3s give kube-dns the tenth address of the Service range, and some manifests hard-code it.
_CONVENTIONAL_OFFSET = 10


class DnsServiceReconciler:
    """Ensures that the Service kube-dns exists, with a cluster IP in the current Service range."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self.informers = (
            context.informers.of(SERVICE),
            context.informers.of(SERVICE_CIDR),
            context.informers.of(NAMESPACE),
            context.informers.of(IP_ADDRESS),
        )
        # IPAddresses are only read, so their changes need no handler.
        for informer in self.informers[:3]:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[Key]:
        return [DNS_SERVICE]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        # The keys of the Service, the default ServiceCIDR and the namespace kube-system.
        if key_of(latest(old, new)) in (DNS_SERVICE, ("", KUBERNETES), ("", DNS_SERVICE[0])):
            self.queue.add(DNS_SERVICE)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates the Service, preferably at the tenth address. Deletes it if its address is out of range."""
        services, cidrs, namespaces, addresses = self.informers
        await self._writes.wait_until_cached(key, services)
        default_cidr = cidrs.get("", KUBERNETES)
        if default_cidr is None or namespaces.get("", key[0]) is None:
            return DONE
        if (service := services.get(*key)) is not None:
            networks = service_networks(cidrs.list())
            cluster_ips = map(ip_address, addresses_of(service))
            if is_served_by_nodes(service) and not all(
                any(ip in each for each in networks) for ip in cluster_ips
            ):
                # The Service range has changed, and no route leads to the old address any more. The next
                # reconcile creates the Service again.
                await self._writes.delete(key, service)
            return DONE
        ranges = ranges_of(default_cidr)
        # On a dual-stack cluster, the agents answer DNS queries only in the IP family of the first pod range.
        # So prefer a Service range of that family.
        preferred_networks = [
            each for each in ranges.services for pods in ranges.pods[:1] if each.version == pods.version
        ]
        network = (*preferred_networks, *ranges.services)[0]
        conventional_ip = (
            str(network[_CONVENTIONAL_OFFSET]) if network.num_addresses > _CONVENTIONAL_OFFSET + 1 else ""
        )
        ip_address_object = addresses.get("", conventional_ip)
        is_free = ip_address_object is None or owning_service(ip_address_object) == key
        # With the address "", any free cluster IP is allocated.
        service = dns_service(network.version, address=conventional_ip if is_free else "")
        await self._writes.create(key, service)
        return DONE
