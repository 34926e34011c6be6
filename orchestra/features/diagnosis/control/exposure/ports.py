"""The openings of Services and of pods' hostPorts. It is pure.

The agent's counterparts are `network/services/privacy.py` and `network/exposure/state.py`.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import partial
from typing import Final

from orchestra.features.diagnosis.control.exposure.reach import Nodes, Reach
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.entrances import ProxyEntrances
from orchestra.objects.exposure.verdicts import Default, Exposure, ObjectExposure
from orchestra.objects.network.published_ports import host_ip_of, publishes_ports
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core, discovery
from orchestra.pb import insight_v1_pb2 as pb

# The `sign_in` of the proxy's ports.
BY_HOST_NAME: Final = "depends on the host name"


def new_opening(owner: ObjectName, opening: pb.Opening) -> pb.Opening:
    """Sets the fields that name an opening's object, and returns the opening."""
    opening.ref.CopyFrom(owner.ref)
    opening.namespace = owner.namespace
    opening.object = f"{owner.kind.lower()}/{owner.name}"
    return opening


def _by_protocol(ports: Iterable[tuple[str, int]]) -> dict[str, list[int]]:
    numbers: dict[str, list[int]] = {}
    for protocol, port in sorted({(protocol or "TCP", port) for protocol, port in ports if port}):
        numbers.setdefault(protocol, []).append(port)
    return numbers


def service_openings(
    service: core.Service,
    slices: Collection[discovery.EndpointSlice],
    nodes: Nodes,
    entrances: ProxyEntrances,
) -> Iterator[pb.Opening]:
    """Yields a Service's openings outside the range of cluster IPs."""
    spec = service.spec
    exposure = ObjectExposure(service.metadata.annotations).of()
    is_proxy = defaults.leads_to_proxy(service)
    hides_clients = False
    if not is_proxy and entrances.are_behind(service, slices):
        is_proxy = True
        hides_clients = spec.externalTrafficPolicy != "Local"
    pod_nodes = {endpoint.nodeName for each in slices for endpoint in each.endpoints}

    def openings(reach: Reach, address: str, ports: Iterable[tuple[str, int]]) -> Iterator[pb.Opening]:
        if hides_clients:
            reach = Reach(nodes).add(nodes.all, Exposure(scope=exposure.scope), Default.NEVER)
        for protocol, numbers in _by_protocol(ports).items():
            opening = pb.Opening(type=pb.Opening.PORT, address=address, protocol=protocol, ports=numbers)
            opening.sign_in = BY_HOST_NAME if is_proxy and protocol == "TCP" else ""
            yield reach.fill(new_opening(ObjectName.of(service), opening))

    own_ports = [(port.protocol, port.port) for port in spec.ports]
    addresses = list(spec.externalIPs)
    if publishes_ports(service):
        yield from openings(
            _published_reach(service, exposure, pod_nodes, nodes), host_ip_of(service), own_ports
        )
    elif spec.type == "LoadBalancer":
        addresses += (each.ip for each in service.status.loadBalancer.ingress if each.ip)
    for address in dict.fromkeys(addresses):
        reach = Reach(nodes).add(nodes.all, exposure, partial(defaults.of_address, address))
        yield from openings(reach, address, own_ports)
    if spec.type in ("NodePort", "LoadBalancer"):
        is_local = spec.externalTrafficPolicy == "Local"
        default = partial(defaults.of_node_port, service)
        reach = Reach(nodes).add(
            nodes.select(sorted(pod_nodes)) if is_local else nodes.all, exposure, default
        )
        yield from openings(reach, "", ((port.protocol, port.nodePort) for port in spec.ports))
        reach = Reach(nodes).add(nodes.all, exposure, default)
        yield from openings(reach, "", [("TCP", spec.healthCheckNodePort)])


def _published_reach(
    service: core.Service, exposure: Exposure, pod_nodes: Collection[str], nodes: Nodes
) -> Reach:
    # A Node does not list all its addresses, so any node may have one that none lists.
    holder = nodes.names_by_address.get(host_ip_of(service))
    reach = Reach(nodes, is_at_node_address=False)
    for node, names in (nodes.all if holder is None else nodes.select([holder])).items():
        for has_pod in (True, False):
            if group := [name for name in names if has_pod == (node.is_local or name in pod_nodes)]:
                reach.add({node: group}, exposure, defaults.of_published_port(service, has_local_pod=has_pod))
    return reach


def host_port_openings(owner: ObjectName, pods: Iterable[core.Pod], nodes: Nodes) -> Iterator[pb.Opening]:
    """Yields the openings of one application's pods."""
    reaches: dict[tuple[str, str, tuple[int, ...]], Reach] = {}
    for pod in sorted(pods, key=lambda each: each.spec.nodeName):
        exposure = ObjectExposure(pod.metadata.annotations).of()
        default = Default.ALWAYS if mirrored_hash(pod) else Default.IN_SCOPE
        declared = list(defaults.host_ports(pod.spec))
        for address in sorted({port.hostIP for port in declared}):
            ports = (
                (it.protocol, it.hostPort or it.containerPort) for it in declared if it.hostIP == address
            )
            for protocol, numbers in _by_protocol(ports).items():
                reach = reaches.setdefault((address, protocol, tuple(numbers)), Reach(nodes))
                if pod.spec.hostNetwork and not mirrored_hash(pod):
                    # Its program chooses where it listens.
                    reach.is_at_node_address &= pod.spec.nodeName in nodes.isolated
                reach.add(nodes.select([pod.spec.nodeName]), exposure, default)
    for (address, protocol, port_numbers), reach in reaches.items():
        opening = pb.Opening(type=pb.Opening.PORT, address=address, protocol=protocol, ports=port_numbers)
        yield reach.fill(new_opening(owner, opening))
