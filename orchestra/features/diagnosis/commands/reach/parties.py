"""Resolves the SOURCE, DESTINATION and PORT arguments of `orchestra can-reach`.

The terms of this package:

- An "end" (`TrafficEndpoint`) is the source or the destination of a connection.
- A "party" is what one argument names: some ends, such as the pods of a workload, or a Service.
- A "target" is an end and a port at which connections to the destination finally arrive, after a Service, a
  node port or a hostPort has been translated.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from ipaddress import ip_address

from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.cli.pods.pod_arguments import object_named, selected_pods
from orchestra.features.diagnosis.commands.reach.cluster_reader import ReachabilityReader
from orchestra.objects.kinds import (
    CRON_JOB,
    ENDPOINT_SLICE,
    NODE,
    POD,
    SERVICE,
    ApiObject,
    kind_named,
    kind_of,
    name_of,
)
from orchestra.objects.network.dns_service import DNS_SERVICE, is_served_by_nodes
from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.strategies.strategy import WorkloadStrategy, strategy_of
from orchestra.objects.traffic.peers import (
    DNS_ENDPOINT,
    PROXY_ENDPOINT,
    PROXY_LABELS,
    VPN_ENDPOINT,
    Role,
    TrafficEndpoint,
    canonical_address,
    host_endpoint,
    named_ports,
    pod_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.objects.traffic.verdicts import PolicyEvaluator
from orchestra.objects.validation.addresses import ip_problem
from orchestra.objects.validation.ports import PROTOCOLS
from orchestra.objects.workloads.scale_to_zero import are_connections_held
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class Port:
    """The port as the user has written it."""

    # A number or a name.
    value: int | str
    # It is "" if the user has named none.
    protocol: str

    def __str__(self) -> str:
        return f"{self.value}/{self.protocol}" if self.protocol else str(self.value)


@dataclass(slots=True)
class Party:
    """What the SOURCE or the DESTINATION argument names."""

    ends: list[TrafficEndpoint] = field(default_factory=list)
    # Set in place of `ends` if the destination is a Service.
    service: core.Service | None = None
    # The IP version if the argument is an address, and otherwise 0.
    version: int = 0
    # Whether the argument names a node or its address, where a node port or a hostPort may lead to pods.
    is_node: bool = False


@dataclass(frozen=True, slots=True)
class ConnectionTarget:
    """An end at which connections to the destination arrive."""

    end: TrafficEndpoint
    protocol: str
    port: int
    # The IP version, or 0 for every version of which both this end and the source have an address.
    version: int = 0
    # The Service through which the connection arrives, if any.
    service: core.Service | None = field(default=None, compare=False)
    # For a node port or a hostPort: the node and the port that the client connects to, before translation.
    entry: tuple[TrafficEndpoint, int] | None = None


def parse_port(argument: str) -> Port:
    """Parses `80`, `53/udp` or `http`. Raises: UsageError."""
    value, has_protocol, protocol = argument.partition("/")
    is_number = value.isascii() and value.isdigit() and len(value) < 6
    if has_protocol and protocol.upper() not in PROTOCOLS:
        raise UsageError(f'invalid port "{argument}": the protocol is TCP, UDP or SCTP')
    if not (0 < int(value) <= 65535 if is_number else any(map(str.isalpha, value))):
        raise UsageError(f'invalid port "{argument}": write a number from 1 to 65535, or the name of a port')
    return Port(int(value) if is_number else value, protocol.upper())


async def resolve_party(cluster: ReachabilityReader, argument: str, *, is_source: bool) -> Party:
    """Resolves a SOURCE or DESTINATION argument. Raises: UsageError, ApiError, OrchestraError."""
    if argument == "proxy":
        if not is_source:
            # Clients reach the proxy at the nodes' own addresses, which no pod selector matches.
            cluster.note("As a destination, the proxy is a port of its nodes, which only an ipBlock matches.")
            return Party(
                [host_endpoint(each) for each in cluster.nodes.values()] or [TrafficEndpoint(Role.NODE)]
            )
        ends = (end for node in cluster.nodes.values() for end in proxy_and_dns_endpoints(node))
        return Party([end for end in ends if end.role is Role.PROXY] or [PROXY_ENDPOINT])
    if argument == "dns" and not is_source:
        return Party([DNS_ENDPOINT])
    if not ip_problem(argument):
        return await _party_at_address(cluster, canonical_address(argument), is_source=is_source)
    namespace, _, rest = argument.partition("/")
    if argument.count("/") > 2 or "" in argument.split("/") or (rest.isdigit() and not ip_problem(namespace)):
        raise UsageError(f'invalid name "{argument}": write [NAMESPACE/][TYPE/]NAME, or a single address')
    # In `A/B`, A is a namespace unless it is the name of a built-in kind, such as `svc` or `deployments`.
    if not rest or ("/" not in rest and kind_named(namespace)):
        namespace = ""
        rest = argument
    try:
        # The namespace "" means the user's current one.
        _, obj = await object_named(cluster.session, rest, namespace)
    except NotFound:
        # A pod with this name takes precedence.
        if argument == "vpn" and is_source:
            return Party([await cluster.vpn_client() or VPN_ENDPOINT])
        if "." not in argument or "/" in argument:
            raise
        raise OrchestraError(
            f'there is no pod "{argument}", and host names are not looked up: write an IP address, or '
            "[NAMESPACE/]svc/NAME for a service"
        ) from None
    if isinstance(obj, NODE.message):
        return Party([host_endpoint(obj)], is_node=True)
    if isinstance(obj, SERVICE.message) and not is_source:
        return Party(service=obj)
    if isinstance(obj, core.Pod) and obj.status.phase in FINISHED:
        raise OrchestraError(f"pod {name_of(obj)} has ended, and has no connections")
    pods = [obj] if isinstance(obj, core.Pod) else await _pods_of(cluster, obj, argument)
    return Party([_end_of(cluster, pod, is_source=is_source) for pod in pods])


async def _pods_of(cluster: ReachabilityReader, obj: ApiObject, argument: str) -> list[core.Pod]:
    """Returns the live pods of a workload or a Service, or else a stand-in built from the pod template."""
    strategy = strategy_of(kind_of(obj))
    if isinstance(obj, CRON_JOB.message):
        template = obj.spec.jobTemplate.spec.template
    elif pods := [
        each for each in await selected_pods(cluster.session.client, obj) if each.status.phase not in FINISHED
    ]:
        return pods
    elif isinstance(strategy, WorkloadStrategy):
        template = strategy.pod_template(obj)
    else:
        raise OrchestraError(f"no pods found for {argument}")
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.namespace = obj.metadata.namespace
    pod.metadata.name = f"{obj.metadata.name}-*"
    cluster.note(f"The answer is for a pod that is made of the template of {argument}.")
    return [pod]


def _end_of(cluster: ReachabilityReader, pod: core.Pod, *, is_source: bool) -> TrafficEndpoint:
    """Returns the end for a pod. A pod in its node's network namespace counts as that node.

    That is a hostNetwork pod, or a pod that has its node's IP because the node cannot give pods their own.
    """
    status = pod.status
    node = cluster.nodes.get(pod.spec.nodeName)
    if not pod.spec.hostNetwork and (not status.podIP or status.podIP != status.hostIP):
        return pod_endpoint(pod)
    # The ingress proxy appears in the API as a mirror pod with PROXY_LABELS. It runs in the node's network,
    # but connects from the last address of the node's pod CIDR, so policies can select it as a source.
    is_mirror_pod = bool(mirrored_hash(pod))
    if is_source and is_mirror_pod and PROXY_LABELS.items() <= dict(pod.metadata.labels).items():
        # `proxy_and_dns_endpoints` yields the proxy's end first.
        return next(proxy_and_dns_endpoints(node or core.Node()), PROXY_ENDPOINT)
    cluster.note(
        f"Pod {name_of(pod)} is in its node's network, so it counts as the node, and no policy holds for it."
    )
    addresses = tuple(canonical_address(each.ip) for each in status.hostIPs) or tuple(
        filter(None, [status.hostIP])
    )
    return TrafficEndpoint(
        Role.NODE, name=pod.spec.nodeName, node=pod.spec.nodeName, addresses=addresses, ports=named_ports(pod)
    )


async def _party_at_address(cluster: ReachabilityReader, address: str, *, is_source: bool) -> Party:
    version = ip_address(address).version
    pods = await cluster.list_all_namespaces(POD)
    evaluator = PolicyEvaluator(policies=(), pods=pods, namespaces=(), nodes=cluster.nodes.values())
    end = evaluator.endpoint_at(address)
    if end.role is Role.OUTSIDE and not is_source:
        for service in await cluster.list_all_namespaces(SERVICE):
            load_balancer_ips = (each.ip for each in service.status.loadBalancer.ingress)
            if address in (*service.spec.clusterIPs, *service.spec.externalIPs, *load_balancer_ips):
                return Party(service=service, version=version)
    if end.role is Role.OUTSIDE and is_source and ip_address(address).is_private:
        end = await cluster.vpn_client(address) or end
    # Policies treat the built-in DNS server like a pod only when it receives a connection, and the proxy only
    # when it opens one. In the opposite direction, each of them counts as its node.
    if end.role is (Role.DNS if is_source else Role.PROXY):
        end = TrafficEndpoint(Role.NODE, name=end.node, node=end.node, addresses=(address,))
    return Party([end], version=version, is_node=end.role is Role.NODE)


async def targets_of(cluster: ReachabilityReader, party: Party, port: Port) -> list[ConnectionTarget]:
    """Finds where connections to a port of the destination arrive. Raises: ApiError, OrchestraError."""
    service = party.service
    if (
        service is not None
        and service.spec.clusterIP == "None"
        and service.spec.selector
        and not service.spec.ports
    ):
        # Such a Service, as for each Compose service, is only a name for its pods.
        pods = await _pods_of(cluster, service, f"service {name_of(service)}")
        party = Party([_end_of(cluster, pod, is_source=False) for pod in pods])
    if party.service is not None:
        return await _service_targets(
            cluster, party.service, _service_port(party.service, port), party.version
        )
    if party.is_node:
        found = await _targets_behind_node(cluster, party, port)
        if found is not None:
            return found
    targets = [each for end in party.ends for each in _targets_at_port(end, port, party.version)]
    if not targets:
        names = sorted({f"{name}/{protocol}" for end in party.ends for protocol, name in end.ports})
        known = f"it has {', '.join(names)}" if names else "write a number"
        raise OrchestraError(f'the destination has no port named "{port}": {known}')
    return targets


def _targets_at_port(end: TrafficEndpoint, port: Port, version: int) -> Iterator[ConnectionTarget]:
    if isinstance(port.value, int):
        yield ConnectionTarget(
            end, port.protocol or ("UDP" if end.role is Role.DNS else "TCP"), port.value, version
        )
    for (protocol, name), number in end.ports.items():
        if name == port.value and port.protocol in ("", protocol):
            yield ConnectionTarget(end, protocol, number, version)


def _service_port(service: core.Service, port: Port) -> core.ServicePort:
    if service.spec.type == "ExternalName":
        raise OrchestraError(
            f"service {name_of(service)} is a name for {service.spec.externalName}: name its address"
        )
    ports = service.spec.ports
    found = [
        each
        for each in ports
        if port.value in (each.port, each.name) and port.protocol in ("", each.protocol)
    ]
    if not found:
        known = ", ".join(
            f"{each.port}/{each.protocol}" + (f" ({each.name})" if each.name else "") for each in ports
        )
        raise OrchestraError(f"service {name_of(service)} has no port {port}: it has {known or 'none'}")
    default_protocol = "UDP" if port.value == 53 else "TCP"
    return min(found, key=lambda each: each.protocol != default_protocol)


async def _service_targets(
    cluster: ReachabilityReader, service: core.Service, port: core.ServicePort, version: int
) -> list[ConnectionTarget]:
    """Returns a target for each endpoint that gets the connections to a Service's port."""
    meta = service.metadata
    client = cluster.session.client
    # The nodes' built-in DNS servers answer for the Service kube-dns, unless a user has taken it over by
    # adding a selector or by changing the labels that Orchestra created it with.
    if (meta.namespace, meta.name) == DNS_SERVICE and is_served_by_nodes(service):
        return [ConnectionTarget(DNS_ENDPOINT, port.protocol, port.port, version)]
    slices = (
        await client.list(ENDPOINT_SLICE, meta.namespace, labels=f"{SERVICE_NAME_LABEL}={meta.name}")
    ).items
    pods = (
        await selected_pods(client, service)
        if service.spec.selector
        else await cluster.list_all_namespaces(POD)
    )
    evaluator = PolicyEvaluator(policies=(), pods=pods, namespaces=(), nodes=cluster.nodes.values())
    by_name = {name_of(pod): pod for pod in pods}
    has_ready = any(is_ready(endpoint) for each in slices for endpoint in each.endpoints)
    # Without a ready endpoint, terminating ones that still serve are used as a last resort. That is not so
    # for a headless Service, nor while new connections are held for a workload that was scaled to zero.
    falls_back = not has_ready and not are_connections_held(slices) and service.spec.clusterIP != "None"
    is_used = is_last_resort if falls_back else is_ready
    targets = []
    for each in slices:
        family = {"IPv4": 4, "IPv6": 6}.get(each.addressType)
        number = next((one.port for one in each.ports if one.name == port.name), 0)
        if not number or not family or version not in (0, family):
            continue
        for endpoint in each.endpoints:
            if is_used(endpoint):
                pod = by_name.get(f"{meta.namespace}/{endpoint.targetRef.name}")
                end = (
                    _end_of(cluster, pod, is_source=False)
                    if pod
                    else evaluator.endpoint_at(endpoint.addresses[0])
                )
                if service.spec.clusterIP == "None":
                    # Clients of a headless Service call the pods themselves, and nothing translates the port.
                    targets.append(ConnectionTarget(end, port.protocol, port.port, family))
                else:
                    targets.append(ConnectionTarget(end, port.protocol, number, family, service))
    if not targets and are_connections_held(slices):
        raise OrchestraError(
            f"the pods of Service {name_of(service)} sleep or are waking, and it holds connections for them: "
            "ask about its workload instead"
        )
    if not targets:
        cluster.note(f"Service {name_of(service)} has no ready endpoint. Ask about its workload instead.")
    return targets


async def _targets_behind_node(
    cluster: ReachabilityReader, party: Party, port: Port
) -> list[ConnectionTarget] | None:
    """Returns the targets of a node port or a hostPort, or None if the port is neither."""
    (node_end,) = party.ends
    wanted = port.value, port.protocol or "TCP"
    for service in await cluster.list_all_namespaces(SERVICE):
        for each in service.spec.ports:
            if (each.nodePort, each.protocol) == wanted:
                found = await _service_targets(cluster, service, each, party.version)
                return [replace(target, entry=(node_end, each.nodePort)) for target in found]
    for pod in await cluster.list_all_namespaces(POD):
        if pod.spec.nodeName != node_end.node:
            continue
        end = pod_endpoint(pod)
        if not end.addresses:
            continue
        for declared in long_running_ports(pod.spec):
            if (declared.hostPort, declared.protocol) == wanted:
                entry = node_end, declared.hostPort
                return [
                    ConnectionTarget(
                        end, declared.protocol, declared.containerPort, party.version, entry=entry
                    )
                ]
    return None
