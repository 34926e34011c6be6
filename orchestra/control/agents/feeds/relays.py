"""Finds the endpoints by which an EndpointSlice would lead past another namespace's NetworkPolicies.

A node forwards to an endpoint from its own address or its proxy's, which policies usually admit. So a slice
may lead only to pods that a pod of the slice's own namespace could reach. That also holds for an endpoint
that the node translates again: a Service's address, a node port, a published port or a hostPort.

A *topic* is a text for something that a check has read: an address, a port on the nodes, a Service, or a
namespace. The verdict can change only with an object that has one of these topics.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.informers import BY_NODE, Informers
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    SERVICE,
    SERVICE_CIDR,
    ApiObject,
)
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.traffic.peers import (
    Role,
    TrafficEndpoint,
    canonical_address,
    is_selectable,
    pod_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.objects.traffic.verdicts import INGRESS, PolicyEvaluator
from orchestra.pb import core, discovery, networking

# The index of Services and of Nodes by their addresses. A Service also has a key for each port on the nodes.
_BY_ADDRESS: Final = "reached at"
# How many Services in a row are followed, and how many steps a check may take. An endpoint that needs more is
# withheld. A step is an address, a port, a Service, or one of the following amounts.
_HOPS_MAX: Final = 4
_STEPS_MAX: Final = 5000
_PODS_PER_STEP: Final = 50
_POLICY_BYTES_PER_STEP: Final = 512


class _TooComplex(Exception):
    """A check has reached one of its limits."""


class _Port(NamedTuple):
    protocol: str
    number: int

    @property
    def key(self) -> str:
        return f"{self.protocol}/{self.number}"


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
    return [_Port(port.protocol, number).key for number in numbers if number]


def _service_keys(service: core.Service) -> list[str]:
    balancers = (each.ip for each in service.status.loadBalancer.ingress)
    addresses = _canonical((*addresses_of(service), *service.spec.externalIPs, *balancers))
    return sorted(addresses.union(*(_node_keys(service, port) for port in service.spec.ports)))


def _node_addresses(node: core.Node) -> list[str]:
    return sorted(_canonical(each.address for each in node.status.addresses))


def topics_of(obj: ApiObject) -> Iterable[str]:
    """Returns the topics of the checks whose verdict may depend on an object."""
    metadata = obj.metadata
    if isinstance(obj, core.Pod):
        host_ports = (
            _Port(each.protocol, each.hostPort).key for each in long_running_ports(obj.spec) if each.hostPort
        )
        return (*map(canonical_address, _pod_addresses(obj)), *host_ports)
    if isinstance(obj, core.Service):
        return (*_service_keys(obj), f"{metadata.namespace}/{metadata.name}")
    if isinstance(obj, discovery.EndpointSlice):
        return service_of(obj)
    if isinstance(obj, core.Node):
        return (
            *_node_addresses(obj),
            *(ip for each in proxy_and_dns_endpoints(obj) for ip in each.addresses),
        )
    # It is a Namespace or a NetworkPolicy.
    return (metadata.namespace or metadata.name,)


def _pod_addresses(pod: core.Pod) -> set[str]:
    return {pod.status.podIP, *(each.ip for each in pod.status.podIPs)}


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
        self,
        informers: Informers,
        owner_of: Callable[[str], TrafficEndpoint | None],
        namespace: str,
        steps: int = 0,
    ) -> None:
        """`steps` have been taken by earlier checks, which share their limit with this one."""
        self.steps = steps
        self.topics: set[str] = set()
        self._informers = informers
        self._services = informers.of(SERVICE)
        self._services.add_index(_BY_ADDRESS, _service_keys)
        self._nodes = informers.of(NODE)
        self._nodes.add_index(_BY_ADDRESS, _node_addresses)
        self._pods = informers.of(POD)
        self._owner_of = owner_of
        self._namespace = namespace
        # For each namespace, the evaluator of its policies, and the steps that one use takes.
        self._evaluators: dict[str, tuple[PolicyEvaluator, int]] = {}
        self._host_ports_by_node: dict[str, dict[_Port, list[tuple[TrafficEndpoint, _Port]]]] = {}
        # The ports of the Services through which the current address has been reached.
        self._path: list[tuple[str, str]] = []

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
            # Like kube-proxy, the nodes use only the first address.
            address = endpoint.addresses[0]
            try:
                why = "" if self._is_own_pod(address, endpoint) else self._why_not(address, ports)
            except _TooComplex:
                why = "leads to too many ports, Services or policies to check"
            if why:
                refusals[index] = f"{address} {why}"
        return refusals

    def _spend(self, steps: int) -> None:
        self.steps += steps
        if self.steps > _STEPS_MAX:
            raise _TooComplex

    def _is_own_pod(self, address: str, endpoint: discovery.Endpoint) -> bool:
        self.topics.add(address)
        owner = self._owner_of(address)
        if owner is not None and owner.namespace == self._namespace:
            return True
        # `owner_of` lags behind the informer, and does not know pods that have their node's address.
        pod = self._pods.get(self._namespace, endpoint.targetRef.name)
        return pod is not None and pod.status.phase not in FINISHED and address in _pod_addresses(pod)

    def _why_not(self, address: str, ports: set[_Port]) -> str:
        """Returns why the namespace may not relay to these ports of an address, or ""."""
        self._spend(1)
        ip = _parse(address)
        if ip is None:
            # The userspace proxy, which serves the node ports of such a slice, resolves it.
            return "is a name, which could resolve to any pod"
        address = str(ip)
        self.topics.add(address)
        owner = self._owner_of(address)
        pod = owner if owner is not None and owner.role is Role.POD else None
        nodes = [each.metadata.name for each in self._nodes.by_index(_BY_ADDRESS, address)]
        if owner is not None and pod is None:
            nodes.append(owner.node)
        services = self._services.by_index(_BY_ADDRESS, address)
        if pod is None and not nodes and not services:
            # The next pod or Service may get the address before this master hears of it.
            is_vacant = not self._path and any(ip in each for each in self._cluster_ranges)
            return "is in the cluster's ranges, but belongs to no pod or Service" if is_vacant else ""
        for port in sorted(ports):
            self._spend(1)
            pods = [each for node in nodes for each in self._host_ports(node).get(port, ())]
            if pod is not None:
                pods.append((pod, port))
            for why in (
                *(self._why_not_pod(*each, ip.version) for each in pods),
                *(self._why_not_service(*each) for each in self._fronted(services, bool(nodes), port)),
            ):
                if why:
                    return why
        return ""

    def _host_ports(self, node: str) -> dict[_Port, list[tuple[TrafficEndpoint, _Port]]]:
        """Returns the pods behind each hostPort of a node, each with the port in the pod."""
        if node not in self._host_ports_by_node:
            found = self._host_ports_by_node[node] = {}
            pods = self._pods.by_index(BY_NODE, node)
            self._spend(len(pods) // _PODS_PER_STEP)
            for pod in pods:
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
            self._spend(1)
            yield from ((service, each) for each in service.spec.ports if (each.protocol, each.port) == port)
        if is_node:
            key = port.key
            self.topics.add(key)
            for service in self._services.by_index(_BY_ADDRESS, key):
                yield from (
                    (service, each) for each in service.spec.ports if key in _node_keys(service, each)
                )

    def _why_not_service(self, service: core.Service, port: core.ServicePort) -> str:
        namespace = service.metadata.namespace
        name = f"{namespace}/{service.metadata.name}"
        if (name, port.name) in self._path:
            # A loop leads to no further pods.
            return ""
        if len(self._path) == _HOPS_MAX:
            raise _TooComplex
        self.topics.add(name)
        slices = self._informers.of(ENDPOINT_SLICE).by_index(BY_SERVICE, name)
        self._spend(1 + len(slices))
        if namespace != self._namespace and not any(each.endpoints for each in slices):
            # Its first pod, as after scaling to zero, would get connections before the next check.
            has_policies = any(INGRESS in each.spec.policyTypes for each in self._policies(namespace))
            return (
                f'leads to a Service without endpoints in the namespace "{namespace}"' if has_policies else ""
            )
        self._path.append((name, port.name))
        try:
            for endpoint_slice in slices:
                self._spend(len(endpoint_slice.ports))
                ports = _ports_of(endpoint_slice, [port])
                for endpoint in endpoint_slice.endpoints:
                    if why := self._why_not(endpoint.addresses[0], ports):
                        return why
        finally:
            self._path.pop()
        return ""

    def _why_not_pod(self, pod: TrafficEndpoint, port: _Port, version: int) -> str:
        if pod.namespace == self._namespace:
            return ""
        if pod.namespace not in self._evaluators:
            self.topics.add(self._namespace)
            own = self._informers.of(NAMESPACE).get("", self._namespace)
            policies = self._policies(pod.namespace)
            self._evaluators[pod.namespace] = (
                PolicyEvaluator(policies, (), [] if own is None else [own]),
                sum(each.spec.ByteSize() for each in policies) // _POLICY_BYTES_PER_STEP,
            )
        evaluator, steps = self._evaluators[pod.namespace]
        self._spend(steps)
        if evaluator.admits_namespace(self._namespace, pod, *port, version):
            return ""
        ports = f"port {port.number}" if port.number else "every port"
        return (
            f'leads to {ports} of a pod in the namespace "{pod.namespace}", whose NetworkPolicies '
            f'do not admit the namespace "{self._namespace}"'
        )

    def _policies(self, namespace: str) -> list[networking.NetworkPolicy]:
        self.topics.add(namespace)
        return list(self._informers.of(NETWORK_POLICY).list(namespace))

    @cached_property
    def _cluster_ranges(self) -> list[IpNetwork]:
        cidrs = self._informers.of(SERVICE_CIDR)
        default = cidrs.get("", KUBERNETES)
        return [*(() if default is None else ranges_of(default).pods), *service_networks(cidrs.list())]
