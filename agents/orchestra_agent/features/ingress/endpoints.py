"""Finds the endpoints to which the proxy sends the requests for each Service port.

The proxy connects to pods directly. Like the node's nftables rules for Services, it uses ready endpoints,
honors topology hints, and avoids unreachable nodes.

A backend is a port of a Service that a rule of an Ingress or a Gateway refers to. Its type `ServicePort` is
not the API's `core.ServicePort`, but a tuple (namespace, Service name, port), whose first two items are a
`ServiceKey`.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.objects.exposure.defaults import selects_proxy
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.features.ingress.haproxy.desired import Address, ServicePort
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.fallback.remote_endpoints import NodePortDetours
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import Address as Endpoint
from orchestra_agent.network.services.endpoints import PortIndex, endpoints_of, index_ports
from orchestra_agent.network.services.frontends import parse_ip, routable_endpoints, without_endpoints_on

# How many ExternalName Services in a row are followed.
_ALIAS_HOPS_MAX: Final = 4


@dataclass(frozen=True)
class NodeRoutingFacts:
    """The facts about this node that decide, besides the Services, which endpoints it uses."""

    # The node's name and IP address.
    node: str
    address: str
    # The address ranges of the node's pod network. None if the node has no pod network, so that all its pods
    # use the node's IP address, as with hostNetwork.
    layout: NetworkLayout | None = None
    # The names of the nodes that fail this node's reachability probes.
    unreachable_nodes: frozenset[str] = frozenset()
    # The addresses and pod CIDRs of the cluster's nodes, for `zone` and `detours`. Empty if `layout` is set.
    nodes: tuple[wire.NodeNetwork, ...] = ()
    # The cluster's DNS domain.
    domain: str = "cluster.local"

    @property
    def versions(self) -> list[int]:
        """The IP versions in which the node reaches endpoints, the preferred one first."""
        pod_versions = [family.version for family in self.layout.families] if self.layout else []
        return list(dict.fromkeys([*pod_versions, ip_address(self.address).version]))

    @cached_property
    def cluster_ranges(self) -> tuple[str, ...]:
        """The IPv4 ranges of the cluster's pods and Services, if the node has a pod network."""
        families = [each for each in self.layout.families if each.version == 4] if self.layout else []
        return tuple(str(cidr) for each in families for cidr in (each.cluster_cidr, *each.service_cidrs))

    @cached_property
    def zone(self) -> str:
        """The node's zone, for topology hints."""
        if self.layout is not None:
            return self.layout.zone
        return next((each.zone for each in self.nodes if each.name == self.node), "")

    @cached_property
    def detours(self) -> NodePortDetours:
        """Replaces endpoints that this node cannot reach because it has no pod network.

        In place of a pod on another node, the proxy gets that node's address and the Service's node port.
        """
        return NodePortDetours(self.nodes, self.node)


class AliasTarget(NamedTuple):
    """Where a backend leads after following the ExternalName Services that name a Service of this cluster."""

    service: ServiceKey
    port: int
    # The host name of one pod of a headless Service, or "" for all endpoints.
    hostname: str = ""
    # The other Services on which this result depends, whether they exist or not.
    consulted: tuple[ServiceKey, ...] = ()


def resolve_alias(catalog: ServiceCatalog, backend: ServicePort, domain: str) -> AliasTarget:
    """Follows ExternalName Services as the cluster's DNS would. Other backends stay as they are."""
    target = AliasTarget(backend[:2], backend[2])
    for _ in range(_ALIAS_HOPS_MAX):
        alias = catalog.service(target.service)
        if alias is None or alias.spec.type != "ExternalName":
            break
        consulted = (*target.consulted, target.service)
        name = alias.spec.externalName
        hostname = ""
        match name.removesuffix(".").removesuffix(f".{domain}").split("."):
            case [service_name, namespace, "svc"]:
                key = namespace, service_name
            case [hostname, service_name, namespace, "svc"]:
                key = namespace, service_name
            case [service_name, namespace] if name.count(".") == 1:
                # A name such as example.com stands for a Service only if that exists.
                key = namespace, service_name
                named = catalog.service(key)
                if named is None or named.spec.type == "ExternalName":
                    return target._replace(consulted=(*consulted, key))
            case _:
                break
        target = AliasTarget(
            key, _port_behind_alias(alias, target.port, catalog.service(key)), hostname, consulted
        )
    return target


def _port_behind_alias(alias: core.Service, port: int, service: core.Service | None) -> int:
    """Returns the `port` of a Service to which a port of an ExternalName Service leads."""
    ports = service.spec.ports if service is not None else ()
    dialed = _target_port(alias, port)
    if service is not None and service.spec.clusterIP == "None":
        # The name of a headless Service resolves to its pods, so the alias has their port.
        dialed = next((each.port for each in ports if each.targetPort.intVal == dialed), dialed)
    return dialed if any(each.port == dialed for each in ports) else port


def _target_port(alias: core.Service, port: int) -> int:
    return next((each.targetPort.intVal for each in alias.spec.ports if each.port == port), 0) or port


def endpoints(
    catalog: ServiceCatalog, backend: ServicePort, node_facts: NodeRoutingFacts
) -> frozenset[Address]:
    """Returns the endpoints of one backend, all of one IP family, so that a dual-stack pod is listed once."""
    key, number, hostname, _ = resolve_alias(catalog, backend, node_facts.domain)
    service = catalog.service(key)
    if service is not None and service.spec.type == "ExternalName":
        return _external_endpoints(service, number)
    port = _find_tcp_port(catalog, key, number)
    if service is None or port is None:
        return frozenset()
    zone = node_facts.zone
    on_loopback = ip_address(node_facts.address).is_loopback
    for version in node_facts.versions:
        slices = [each for each in catalog.slices(key) if each.addressType == f"IPv{version}"]
        if hostname:
            slices = [_only_pod(each, hostname) for each in slices]
        index = _port_index(service, port, slices)
        # While the catalog is `offline`, readiness may be outdated, so a port without ready endpoints uses
        # the unready ones.
        listed = endpoints_of(
            port,
            slices,
            node_facts.node,
            zone=zone,
            offline=catalog.offline,
            index=index,
            site_nodes=catalog.site_nodes,
            site_only=True,
        )
        routable = without_endpoints_on(
            routable_endpoints(listed, version, on_loopback=on_loopback), slices, node_facts.unreachable_nodes
        )
        reachable = node_facts.detours.reachable(routable, port.nodePort) if node_facts.nodes else routable
        if reachable:
            return frozenset((each.host, each.port) for each in reachable)
    return frozenset()


def scale_to_zero_backends(
    catalog: ServiceCatalog, backends: Collection[ServicePort], domain: str
) -> dict[ServicePort, ServiceKey]:
    """Returns the backends whose workloads can scale to zero, each with the Service to scale up."""
    targets = ((backend, resolve_alias(catalog, backend, domain)) for backend in backends)
    return {
        backend: target.service
        for backend, target in targets
        if catalog.scales_to_zero(target.service) and _find_tcp_port(catalog, target.service, target.port)
    }


def hand_written_backends(
    catalog: ServiceCatalog, backends: Collection[ServicePort], domain: str
) -> frozenset[ServicePort]:
    """Returns the backends whose endpoints need not be the pods of a workload."""
    services = ((each, catalog.service(resolve_alias(catalog, each, domain).service)) for each in backends)
    return frozenset(
        backend
        for backend, service in services
        if service is not None
        and (service.spec.type == "ExternalName" or not service.spec.selector or selects_proxy(service))
    )


def _only_pod(slice_: discovery.EndpointSlice, hostname: str) -> discovery.EndpointSlice:
    """Returns a copy of a slice that has only the endpoints with this host name."""
    narrowed = discovery.EndpointSlice()
    narrowed.CopyFrom(slice_)
    del narrowed.endpoints[:]
    narrowed.endpoints.extend(each for each in slice_.endpoints if each.hostname == hostname)
    return narrowed


def _port_index(
    service: core.Service, port: core.ServicePort, slices: list[discovery.EndpointSlice]
) -> PortIndex:
    """Returns the slices that have a port, with its number in each.

    As ingress-nginx does, this tolerates hand-written slices that name the port differently or not at all.
    """
    index = index_ports(slices)
    key = port.name, "TCP"
    if key in index or service.spec.selector:
        return index
    index[key] = []
    for slice_ in slices:
        numbers = [each.port for each in slice_.ports if each.port and each.protocol in ("", "TCP")]
        number = numbers[0] if numbers and not port.name else port.targetPort.intVal
        if number and (numbers or not slice_.ports):
            index[key].append((slice_, number))
    return index


def _find_tcp_port(catalog: ServiceCatalog, key: ServiceKey, number: int) -> core.ServicePort | None:
    service = catalog.service(key)
    if service is None:
        return None
    return next(
        (each for each in service.spec.ports if each.port == number and each.protocol in ("", "TCP")), None
    )


def _external_endpoints(service: core.Service, port: int) -> frozenset[Address]:
    """Returns the single endpoint of an ExternalName Service, whose host is a DNS name or an IP address.

    The result is empty for an IPv6 address, and for a loopback, link-local, multicast or unspecified address.
    A DNS name is not checked here, because HAProxy resolves it.
    """
    name = service.spec.externalName.removesuffix(".")
    port = _target_port(service, port)
    if parse_ip(name) is not None and not routable_endpoints(
        [Endpoint(name, port)], version=4, on_loopback=False
    ):
        return frozenset()
    return frozenset([(name, port)])


class EndpointCache:
    """Caches the endpoints of all backends, so that only those of a changed Service are computed again."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._node_facts: NodeRoutingFacts | None = None
        # The endpoints by Service, port and `AliasTarget.hostname`. If ExternalName Service A points to
        # Service B, they are cached under B. A still gets an empty dictionary, so that `forget(A)` returns
        # True.
        self._known: dict[ServiceKey, dict[tuple[int, str], frozenset[Address]]] = {}

    def forget(self, key: ServiceKey) -> bool:
        """Drops a changed Service from the cache. Returns whether a backend used it."""
        return self._known.pop(key, None) is not None

    def refresh(
        self, backends: Collection[ServicePort], node_facts: NodeRoutingFacts
    ) -> Mapping[ServicePort, frozenset[Address]]:
        """Returns the endpoints of each backend, and drops all other Services from the cache."""
        before = self._known if node_facts == self._node_facts else {}
        self._node_facts = node_facts
        self._known = {}
        found = {}
        for backend in backends:
            key, number, hostname, consulted = resolve_alias(self._catalog, backend, node_facts.domain)
            port = number, hostname
            for each in consulted:
                self._known.setdefault(each, {})
            known = before.get(key, {}).get(port)
            found[backend] = endpoints(self._catalog, backend, node_facts) if known is None else known
            self._known.setdefault(key, {})[port] = found[backend]
        return found
