"""Admission of Services and of the ranges that their addresses come from."""

from dataclasses import replace

from orchestra.objects.kinds import SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.ranges import KUBERNETES, conflict, ranges_of, service_networks
from orchestra.store.objects.admission.contract import CREATE, DELETE, UPDATE, Plugin, Request
from orchestra.store.objects.admission.facts import InformedPlugin
from orchestra.store.objects.claims import Claims
from orchestra.store.objects.cluster_ips import ClusterIps
from orchestra.store.objects.node_ports import NodePorts, release


class ServiceRanges(InformedPlugin):
    """Keeps the cluster's address ranges apart, and keeps the ServiceCIDR that holds them."""

    kinds = (SERVICE_CIDR,)
    operations = (CREATE, UPDATE, DELETE)

    async def admit(self, request: Request) -> None:
        if request.operation is DELETE:
            if request.name == KUBERNETES:
                raise request.forbidden("it holds the cluster's ranges: change them with `orchestra edit`")
            return
        others = await self._facts.all(request, SERVICE_CIDR)
        cidrs = {each.metadata.name: each for each in (*others, request.obj)}
        services = tuple(service_networks(cidrs.values()))
        if KUBERNETES in cidrs and (
            why := conflict(replace(ranges_of(cidrs[KUBERNETES]), services=services))
        ):
            raise request.forbidden(why)


class ServiceAddresses(Plugin):
    """Gives a Service its node ports and cluster IPs, and frees them in the write that removes it."""

    kinds = (SERVICE,)
    operations = (CREATE, UPDATE, DELETE)
    subresources = None

    def __init__(self, ports: NodePorts, addresses: ClusterIps) -> None:
        self._ports = ports
        self._addresses = addresses

    async def admit(self, request: Request) -> None:
        new, old = request.obj, request.old
        if request.removes:
            request.claims += Claims(
                released=release(old) + await self._addresses.release(old, addresses_of(old))
            )
        elif request.operation is not DELETE and not request.subresource:
            request.claims += await self._ports.plan(new, old) + await self._addresses.plan(new, old)
