"""Finds the endpoints of the proxy's backends, by the rules of the kernel's maps. Pure."""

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
class Standpoint:
    """What decides which endpoints a node uses, apart from the Services."""

    node: str
    address: str
    layout: NetworkLayout | None = None
    # The nodes that do not answer.
    avoided: frozenset[str] = frozenset()
    # Without a layout, all nodes: their pods are reached through node ports.
    nodes: tuple[wire.NodeNetwork, ...] = ()
    domain: str = "cluster.local"

    @property
    def versions(self) -> list[int]:
        """The IP versions in which the node reaches endpoints, the preferred one first."""
        of_pods = [family.version for family in self.layout.families] if self.layout else []
        return list(dict.fromkeys([*of_pods, ip_address(self.address).version]))

    @cached_property
    def zone(self) -> str:
        """The node's zone, for topology hints."""
        if self.layout is not None:
            return self.layout.zone
        return next((each.zone for each in self.nodes if each.name == self.node), "")

    @cached_property
    def detours(self) -> NodePortDetours:
        """The ways to pods to which the node has no route."""
        return NodePortDetours(self.nodes, self.node)


def meant(catalog: ServiceCatalog, key: ServiceKey, domain: str) -> ServiceKey:
    """Returns the Service of the cluster that an ExternalName stands for, or else `key`."""
    service = catalog.service(key)
    if service is not None and service.spec.type == "ExternalName":
        match service.spec.externalName.removesuffix(".").removesuffix(f".{domain}").split("."):
            case [name, namespace, "svc"]:
                return namespace, name
    return key


def endpoints(catalog: ServiceCatalog, backend: ServicePort, here: Standpoint) -> frozenset[Address]:
    """Returns where the requests for a Service's port go. They go to one IP family, so a pod counts once."""
    key = meant(catalog, backend[:2], here.domain)
    service = catalog.service(key)
    if service is not None and service.spec.type == "ExternalName":
        return _outside(service, backend[2])
    port = _port(catalog, key, backend[2])
    if service is None or port is None:
        return frozenset()
    zone = here.zone
    on_loopback = ip_address(here.address).is_loopback
    for version in here.versions:
        slices = [each for each in catalog.slices(key) if each.addressType == f"IPv{version}"]
        listed = endpoints_of(port, slices, here.node, zone=zone, offline=catalog.offline)
        near = without_endpoints_on(
            routable_endpoints(listed, version, on_loopback=on_loopback), slices, here.avoided
        )
        if found := here.detours.reachable(near, port.nodePort) if here.nodes else near:
            return frozenset((each.host, each.port) for each in found)
    return frozenset()


def waking(
    catalog: ServiceCatalog, backends: Collection[ServicePort], domain: str
) -> dict[ServicePort, ServiceKey]:
    """Returns the backends whose pods may sleep, each with the Service to wake."""
    keys = ((backend, meant(catalog, backend[:2], domain)) for backend in backends)
    return {
        backend: key
        for backend, key in keys
        if catalog.scales_to_zero(key) and _port(catalog, key, backend[2])
    }


def _port(catalog: ServiceCatalog, key: ServiceKey, number: int) -> core.ServicePort | None:
    ports = service.spec.ports if (service := catalog.service(key)) is not None else ()
    return next((each for each in ports if each.port == number and each.protocol in ("", "TCP")), None)


def _outside(service: core.Service, port: int) -> frozenset[Address]:
    """Returns the name that HAProxy resolves. It checks the result, as this does for an address."""
    name = service.spec.externalName.removesuffix(".")
    port = next((each.targetPort.intVal for each in service.spec.ports if each.port == port), 0) or port
    if parse_ip(name) is not None and not routable_endpoints([Endpoint(name, port)], 4, on_loopback=False):
        return frozenset()
    return frozenset([(name, port)])


class Endpoints:
    """The endpoints of all backends. Only those of a changed Service are computed again."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._here: Standpoint | None = None
        self._known: dict[ServiceKey, dict[int, frozenset[Address]]] = {}

    def forget(self, key: ServiceKey) -> bool:
        """Notes that a Service or its slices have changed. Returns whether it is a backend."""
        return self._known.pop(key, None) is not None

    def of(
        self, backends: Collection[ServicePort], here: Standpoint
    ) -> Mapping[ServicePort, frozenset[Address]]:
        """Returns the endpoints of each backend."""
        before = self._known if here == self._here else {}
        self._here = here
        self._known = {}
        found = {}
        for backend in backends:
            key = meant(self._catalog, backend[:2], here.domain)
            port = backend[2]
            self._known.setdefault(backend[:2], {})
            known = before.get(key, {}).get(port)
            found[backend] = endpoints(self._catalog, backend, here) if known is None else known
            self._known.setdefault(key, {})[port] = found[backend]
        return found
