"""Admission plugins for Services and ServiceCIDRs.

Orchestra records the cluster's address ranges in the ServiceCIDR named `kubernetes`: those for Services in
its spec, and those for pods in an annotation.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from orchestra.objects.kinds import SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.ranges import KUBERNETES, range_conflict, ranges_of, service_networks
from orchestra.store.objects.admission.contract import CREATE, DELETE, UPDATE, Plugin, Request
from orchestra.store.objects.admission.lookups import LookupPlugin
from orchestra.store.objects.allocators.cluster_ips import ClusterIpAllocator
from orchestra.store.objects.allocators.node_ports import NodePortAllocator, release_node_ports
from orchestra.store.objects.reservations import ReservationSet

if TYPE_CHECKING:
    from orchestra.pb import core, networking


class ServiceRanges(LookupPlugin["networking.ServiceCIDR"]):
    """Refuses conflicting address ranges, and the deletion of the ServiceCIDR `kubernetes`.

    Ranges conflict if, for example, a Service range overlaps a pod range.
    """

    kinds = (SERVICE_CIDR,)
    operations = (CREATE, UPDATE, DELETE)

    async def admit(self, request: "Request[networking.ServiceCIDR]") -> None:
        if request.operation is DELETE:
            if request.name == KUBERNETES:
                raise request.forbidden("it holds the cluster's ranges: change them with `orchestra edit`")
            return
        others = await self._lookups.get_all(request, SERVICE_CIDR)
        cidrs = {each.metadata.name: each for each in (*others, request.obj)}
        services = tuple(service_networks(cidrs.values()))
        if KUBERNETES in cidrs:
            # The cluster's pod and Service ranges as they would be after this write.
            ranges = replace(ranges_of(cidrs[KUBERNETES]), services=services)
            if conflict_message := range_conflict(ranges):
                raise request.forbidden(conflict_message)


class ServiceAllocation(Plugin["core.Service"]):
    """Allocates a Service's node ports and cluster IPs, and releases them in the write that removes it."""

    kinds = (SERVICE,)
    operations = (CREATE, UPDATE, DELETE)
    subresources = None

    def __init__(self, ports: NodePortAllocator, addresses: ClusterIpAllocator) -> None:
        self._ports = ports
        self._addresses = addresses

    async def admit(self, request: "Request[core.Service]") -> None:
        new = request.obj
        old = request.old
        if request.removes:
            old = request.existing
            request.reservations += ReservationSet(
                unconditional_ops=release_node_ports(old)
                + await self._addresses.release(old, addresses_of(old))
            )
        elif request.operation is not DELETE and not request.subresource:
            # With `strict`, a cluster IP outside the Service ranges is refused, as in Kubernetes.
            ports = await self._ports.plan(new, old)
            addresses = await self._addresses.plan(new, old, strict=request.write_options.strict)
            request.reservations += ports + addresses
