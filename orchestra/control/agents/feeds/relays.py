"""Finds the endpoints by which an EndpointSlice would lead past another namespace's NetworkPolicies.

A node forwards to an endpoint from its own address or its proxy's, which policies usually admit. So a slice
may lead only to pods that a pod of the slice's own namespace could reach. That also holds for an endpoint
that the node translates again: a Service's address, a node port, a published port or a hostPort.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    SERVICE,
    SERVICE_CIDR,
)
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.traffic.peers import Role, TrafficEndpoint, is_selectable, pod_endpoint
from orchestra.objects.traffic.verdicts import INGRESS, PolicyEvaluator
from orchestra.pb import core, discovery, networking
from orchestra.store.informer import BY_NODE, Informers

# The index of Services and of Nodes by their addresses. A Service also has a key for each port on the nodes.
_BY_ADDRESS: Final = "reached at"
# How many Services in a row are followed, and how many pairs of an address and a port are checked for one
# slice. An endpoint that needs more is withheld.
_HOPS_MAX: Final = 4
_STEPS_MAX: Final = 5000
_TOO_COMPLEX: Final = "leads to too many ports or Services to check"


class _Port(NamedTuple):
    protocol: str
    number: int


# Only a policy's rule for all ports admits the number 0.
_EVERY_PORT: Final = frozenset(_Port(protocol, 0) for protocol in ("TCP", "UDP", "SCTP"))


def _parse(address: str) -> Ip | None:
    try:
        ip = ip_address(address)
    except ValueError:
        return None
    return (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip


def _canonical(addresses: Iterable[str]) -> set[str]:
    return {str(ip) for ip in map(_parse, addresses) if ip is not None}


def _node_keys(service: core.Service, port: core.ServicePort) -> list[str]:
    """Returns the index keys of the ports at which every node serves a port of a Service."""
    numbers = (port.nodePort, port.port if publishes_ports(service) else 0)
    return [f"{port.protocol}/{number}" for number in numbers if number]


def _service_keys(service: core.Service) -> list[str]:
    balancers = (each.ip for each in service.status.loadBalancer.ingress)
    addresses = _canonical((*addresses_of(service), *service.spec.externalIPs, *balancers))
    return sorted(addresses.union(*(_node_keys(service, port) for port in service.spec.ports)))


def _node_addresses(node: core.Node) -> list[str]:
    return sorted(_canonical(each.address for each in node.status.addresses))


def _ports_of(
    endpoint_slice: discovery.EndpointSlice, service_ports: Iterable[core.ServicePort]
) -> set[_Port]:
    """Returns the ports to which nodes may connect at a slice's endpoints, for some ports of its Service."""
    listed = {(each.name, each.protocol): each.port for each in endpoint_slice.ports if each.port}
    ports = set[_Port]()
    for port in service_ports:
        if number := listed.get((port.name, port.protocol)):
            ports.add(_Port(port.protocol, number))
        elif port.protocol == "TCP":
            # The proxy tolerates a slice that names the port differently or not at all.
            first = next((number for (_, protocol), number in listed.items() if protocol == "TCP"), 0)
            number = first if first and not port.name else port.targetPort.intVal
            if number:
                ports.add(_Port("TCP", number))
    return ports


class RelayCheck:
    """Checks one slice for `namespace`. `owner_of` returns the pod, proxy or DNS server with an address."""

    def __init__(
        self, informers: Informers, owner_of: Callable[[str], TrafficEndpoint | None], namespace: str
    ) -> None:
        self._informers = informers
        self._services = informers.of(SERVICE)
        self._services.add_index(_BY_ADDRESS, _service_keys)
        self._nodes = informers.of(NODE)
        self._nodes.add_index(_BY_ADDRESS, _node_addresses)
        self._pods = informers.of(POD)
        self._owner_of = owner_of
        self._namespace = namespace
        self._evaluators: dict[str, PolicyEvaluator] = {}
        self._host_ports_by_node: dict[str, dict[_Port, list[tuple[TrafficEndpoint, _Port]]]] = {}
        self._steps = 0

    def refusals(
        self, endpoint_slice: discovery.EndpointSlice, service: core.Service | None
    ) -> dict[int, str]:
        """Returns why each endpoint has to be withheld, by its index."""
        ports = {_Port(each.protocol, each.port) for each in endpoint_slice.ports if each.port}
        if service is not None and not service.spec.selector:
            ports |= _ports_of(endpoint_slice, service.spec.ports)
        if service is not None and service.spec.clusterIP == "None" and not service.spec.ports:
            # The VPN's clients reach every port of such a Service's pods.
            ports |= _EVERY_PORT
        refusals = {}
        for index, endpoint in enumerate(endpoint_slice.endpoints):
            for address in endpoint.addresses:
                if self._is_own_pod(address, endpoint):
                    continue
                if why := self._why_not(address, ports, hops=0):
                    refusals[index] = f"{address} {why}"
                    break
        return refusals

    def _is_own_pod(self, address: str, endpoint: discovery.Endpoint) -> bool:
        owner = self._owner_of(address)
        if owner is not None and owner.namespace == self._namespace:
            return True
        # `owner_of` lags behind the informer, and does not know pods that have their node's address.
        pod = self._pods.get(self._namespace, endpoint.targetRef.name)
        if pod is None or pod.status.phase in FINISHED:
            return False
        return address in (pod.status.podIP, *(each.ip for each in pod.status.podIPs))

    def _why_not(self, address: str, ports: set[_Port], hops: int) -> str:
        """Returns why the namespace may not relay to these ports of an address, or ""."""
        ip = _parse(address)
        if ip is None:
            return "is a name, which could resolve to any pod"
        address = str(ip)
        owner = self._owner_of(address)
        pod = owner if owner is not None and owner.role is Role.POD else None
        nodes = [each.metadata.name for each in self._nodes.by_index(_BY_ADDRESS, address)]
        if owner is not None and pod is None:
            nodes.append(owner.node)
        services = self._services.by_index(_BY_ADDRESS, address)
        if pod is None and not nodes and not services:
            # The next pod or Service may get the address before this master hears of it.
            is_vacant = not hops and any(ip in each for each in self._cluster_ranges)
            return "is in the cluster's ranges, but belongs to no pod or Service" if is_vacant else ""
        for port in sorted(ports):
            self._steps += 1
            if self._steps > _STEPS_MAX:
                return _TOO_COMPLEX
            pods = [each for node in nodes for each in self._host_ports(node).get(port, ())]
            if pod is not None:
                pods.append((pod, port))
            for why in (
                *(self._why_not_pod(*each, ip.version) for each in pods),
                *(self._why_not_service(*each, hops) for each in self._fronted(services, bool(nodes), port)),
            ):
                if why:
                    return why
        return ""

    def _host_ports(self, node: str) -> dict[_Port, list[tuple[TrafficEndpoint, _Port]]]:
        """Returns the pods behind each hostPort of a node, each with the port in the pod."""
        if node not in self._host_ports_by_node:
            found = self._host_ports_by_node[node] = {}
            for pod in self._pods.by_index(BY_NODE, node):
                for port in long_running_ports(pod.spec):
                    if port.hostPort and is_selectable(pod):
                        target = pod_endpoint(pod), _Port(port.protocol, port.containerPort)
                        found.setdefault(_Port(port.protocol, port.hostPort), []).append(target)
        return self._host_ports_by_node[node]

    def _fronted(
        self, services: Iterable[core.Service], is_node: bool, port: _Port
    ) -> Iterator[tuple[core.Service, core.ServicePort]]:
        """Yields the Service ports behind a port of an address that belongs to `services`, or to a node."""
        for service in services:
            yield from ((service, each) for each in service.spec.ports if (each.protocol, each.port) == port)
        if is_node:
            key = f"{port.protocol}/{port.number}"
            for service in self._services.by_index(_BY_ADDRESS, key):
                yield from (
                    (service, each) for each in service.spec.ports if key in _node_keys(service, each)
                )

    def _why_not_service(self, service: core.Service, port: core.ServicePort, hops: int) -> str:
        namespace = service.metadata.namespace
        slices = self._informers.of(ENDPOINT_SLICE).by_index(
            BY_SERVICE, f"{namespace}/{service.metadata.name}"
        )
        if namespace != self._namespace and not any(each.endpoints for each in slices):
            # Its first pod, as after scaling to zero, would get connections before the next check.
            has_policies = any(INGRESS in each.spec.policyTypes for each in self._policies(namespace))
            return (
                f'leads to a Service without endpoints in the namespace "{namespace}"' if has_policies else ""
            )
        for endpoint_slice in slices:
            ports = _ports_of(endpoint_slice, [port])
            for endpoint in endpoint_slice.endpoints:
                self._steps += 1
                if hops >= _HOPS_MAX or self._steps > _STEPS_MAX:
                    return _TOO_COMPLEX
                if why := self._why_not(endpoint.addresses[0], ports, hops + 1):
                    return why
        return ""

    def _why_not_pod(self, pod: TrafficEndpoint, port: _Port, version: int) -> str:
        if pod.namespace == self._namespace:
            return ""
        if pod.namespace not in self._evaluators:
            own = self._informers.of(NAMESPACE).get("", self._namespace)
            namespaces = [] if own is None else [own]
            self._evaluators[pod.namespace] = PolicyEvaluator(self._policies(pod.namespace), (), namespaces)
        if self._evaluators[pod.namespace].admits_namespace(self._namespace, pod, *port, version):
            return ""
        ports = f"port {port.number}" if port.number else "every port"
        return (
            f'leads to {ports} of a pod in the namespace "{pod.namespace}", whose NetworkPolicies '
            f'do not admit the namespace "{self._namespace}"'
        )

    def _policies(self, namespace: str) -> list[networking.NetworkPolicy]:
        return list(self._informers.of(NETWORK_POLICY).list(namespace))

    @cached_property
    def _cluster_ranges(self) -> list[IpNetwork]:
        cidrs = self._informers.of(SERVICE_CIDR)
        default = cidrs.get("", KUBERNETES)
        return [*(() if default is None else ranges_of(default).pods), *service_networks(cidrs.list())]
