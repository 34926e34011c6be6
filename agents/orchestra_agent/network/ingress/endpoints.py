"""Finds the endpoints to which the ingress proxy (HAProxy) sends the requests for each Service port.

The proxy connects to pods directly. Like the node's nftables rules for Services, it uses ready endpoints,
honors topology hints, and avoids unreachable nodes. `manager.py` calls this module, which does no I/O.

A backend is a port of a Service that a rule of an Ingress or a Gateway refers to. Its type `ServicePort` is
not the API's `core.ServicePort`, but a tuple (namespace, Service name, port), whose first two items are a
`ServiceKey`. An `Address` is a plain tuple (host, port), and an `Endpoint` has the same two as attributes.
The `catalog` has the node's copy of all Services and EndpointSlices.
"""

from collections.abc import Collection, Mapping
from functools import cached_property
from ipaddress import ip_address

from orchestra.base.records import dataclass
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.fallback.remote_endpoints import NodePortDetours
from orchestra_agent.network.ingress.haproxy.desired import Address, ServicePort
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import Address as Endpoint
from orchestra_agent.network.services.endpoints import endpoints_of
from orchestra_agent.network.services.frontends import parse_ip, routable_endpoints, without_endpoints_on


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


def resolve_alias(catalog: ServiceCatalog, key: ServiceKey, domain: str) -> ServiceKey:
    """Returns the Service that `key` points to if it is an ExternalName within the cluster, else `key`."""
    service = catalog.service(key)
    if service is not None and service.spec.type == "ExternalName":
        match service.spec.externalName.removesuffix(".").removesuffix(f".{domain}").split("."):
            case [name, namespace, "svc"]:
                return namespace, name
    return key


def endpoints(
    catalog: ServiceCatalog, backend: ServicePort, node_facts: NodeRoutingFacts
) -> frozenset[Address]:
    """Returns the endpoints of one backend, all of one IP family, so that a dual-stack pod is listed once."""
    key = resolve_alias(catalog, backend[:2], node_facts.domain)
    service = catalog.service(key)
    if service is not None and service.spec.type == "ExternalName":
        return _external_endpoints(service, backend[2])
    port = _find_tcp_port(catalog, key, backend[2])
    if service is None or port is None:
        return frozenset()
    zone = node_facts.zone
    on_loopback = ip_address(node_facts.address).is_loopback
    for version in node_facts.versions:
        slices = [each for each in catalog.slices(key) if each.addressType == f"IPv{version}"]
        # `offline` means that the catalog was loaded from this node's disk, and not from the control plane.
        # Readiness may then be outdated, so a port without ready endpoints uses the unready ones.
        listed = endpoints_of(port, slices, node_facts.node, zone=zone, offline=catalog.offline)
        # `routable_endpoints` drops other IP versions, and link-local, multicast and unspecified addresses.
        # It keeps loopback addresses only if the node's own address is one.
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
    keys = ((backend, resolve_alias(catalog, backend[:2], domain)) for backend in backends)
    return {
        backend: key
        for backend, key in keys
        if catalog.scales_to_zero(key) and _find_tcp_port(catalog, key, backend[2])
    }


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
    port = next((each.targetPort.intVal for each in service.spec.ports if each.port == port), 0) or port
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
        # The endpoints by Service and port. If ExternalName Service A points to Service B, the endpoints are
        # cached under B. A still gets an empty dictionary, so that `forget(A)` returns True.
        self._known: dict[ServiceKey, dict[int, frozenset[Address]]] = {}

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
            key = resolve_alias(self._catalog, backend[:2], node_facts.domain)
            port = backend[2]
            self._known.setdefault(backend[:2], {})
            known = before.get(key, {}).get(port)
            found[backend] = endpoints(self._catalog, backend, node_facts) if known is None else known
            self._known.setdefault(key, {})[port] = found[backend]
        return found
