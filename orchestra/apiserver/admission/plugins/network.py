"""Admission plugins for Services, ServiceCIDRs and the settings of cluster DNS.

Orchestra records the cluster's address ranges in the ServiceCIDR named `kubernetes`: those for Services in
its spec, and those for pods in an annotation.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.contract import (
    CREATE,
    DELETE,
    UPDATE,
    Plugin,
    Request,
    run_in_thread_if_long,
)
from orchestra.apiserver.admission.lookups import LookupPlugin
from orchestra.apiserver.allocators.cluster_ips import ClusterIpAllocator
from orchestra.apiserver.allocators.node_ports import NodePortAllocator, release_node_ports
from orchestra.apiserver.reservations import ReservationSet
from orchestra.objects.kinds import CONFIG_MAP, NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.dns_service import DNS_CONFIG_MAPS
from orchestra.objects.network.ranges import KUBERNETES, range_conflict, ranges_of, service_networks

if TYPE_CHECKING:
    from orchestra.pb import core, networking

_DNS_WARNINGS_MAX: Final = 20
_NODES_SHOWN: Final = 5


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
            ports = await self._ports.plan(new, old)
            addresses = await self._addresses.plan(new, old)
            request.reservations += ports + addresses


class DnsSettingsWarnings(LookupPlugin["core.ConfigMap"]):
    """Warns of the settings of cluster DNS that nodes ignore, and of the nodes that ignore them all."""

    kinds = (CONFIG_MAP,)
    operations = (CREATE, UPDATE)

    async def admit(self, request: "Request[core.ConfigMap]") -> None:
        if (request.namespace, request.name) not in DNS_CONFIG_MAPS:
            return
        from orchestra.objects.network import custom_dns
        from orchestra.objects.network.custom_dns.reading import DnsSettings
        from orchestra.objects.pods.network import gives_pods_addresses

        warn = request.warn_if_stored
        if custom_dns.is_too_large(request.obj):
            warn(f"cluster DNS ignores this ConfigMap: it has more than {custom_dns.BYTES_MAX >> 10} KiB")
            return
        files = custom_dns.files_of([request.obj])
        settings = await run_in_thread_if_long(is_long=True, step=lambda: DnsSettings(files))
        for warning in list(dict.fromkeys(settings.warnings))[:_DNS_WARNINGS_MAX]:
            warn(warning)
        nodes = await self._lookups.list_uncached(NODE) if settings.zones else []
        if ignoring := [each for each in nodes if not gives_pods_addresses(each)]:
            names = ", ".join(each.metadata.name for each in ignoring[:_NODES_SHOWN])
            more = ", ..." if len(ignoring) > _NODES_SHOWN else ""
            warn(f"these DNS settings do not apply on the nodes that have no pod network: {names}{more}")
