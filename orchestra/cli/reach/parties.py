"""Finds what the words for a source and a destination name, and where a port of the destination leads."""

from collections.abc import Iterator
from dataclasses import field, replace
from ipaddress import ip_address

from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.base.records import dataclass
from orchestra.cli.pods.pod_arguments import object_named, selected_pods
from orchestra.cli.reach.reading import Reading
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
from orchestra.objects.network.proxy_targets import SERVICE_NAME
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.strategies.strategy import WorkloadStrategy, strategy_of
from orchestra.objects.traffic.peers import (
    DNS_END,
    PROXY_END,
    PROXY_LABELS,
    End,
    Role,
    machine_end,
    named_ports,
    node_ends,
    pod_end,
    shortest,
)
from orchestra.objects.traffic.verdicts import World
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
    """What one word names."""

    ends: list[End] = field(default_factory=list)
    service: core.Service | None = None
    # The IP version, if the word is an address.
    version: int = 0
    # Whether the word names a node or its address, where ports may lead on to pods.
    is_node: bool = False


@dataclass(frozen=True, slots=True)
class Target:
    """An end at which connections to the destination arrive."""

    end: End
    protocol: str
    port: int
    # The IP version, or 0 for each one that the ends have.
    version: int = 0
    # The Service that leads there.
    service: core.Service | None = field(default=None, compare=False)
    # The node and its port that the client calls, for a node port or a hostPort.
    entry: tuple[End, int] | None = None


def port_of(word: str) -> Port:
    """Parses `80`, `53/udp` or `http`. Raises: UsageError."""
    value, has_protocol, protocol = word.partition("/")
    is_number = value.isascii() and value.isdigit() and len(value) < 6
    if has_protocol and protocol.upper() not in PROTOCOLS:
        raise UsageError(f'invalid port "{word}": the protocol is TCP, UDP or SCTP')
    if not (0 < int(value) <= 65535 if is_number else any(map(str.isalpha, value))):
        raise UsageError(f'invalid port "{word}": write a number from 1 to 65535, or the name of a port')
    return Port(int(value) if is_number else value, protocol.upper())


async def party_of(reading: Reading, word: str, *, is_source: bool) -> Party:
    """Finds what a word names. Raises: UsageError, ApiError, OrchestraError."""
    if word == "proxy":
        if not is_source:
            reading.note("As a destination, the proxy is a port of its nodes, which only an ipBlock matches.")
            return Party([machine_end(each) for each in reading.nodes.values()] or [End(Role.NODE)])
        ends = (end for node in reading.nodes.values() for end in node_ends(node))
        return Party([end for end in ends if end.role is Role.PROXY] or [PROXY_END])
    if word == "dns" and not is_source:
        return Party([DNS_END])
    if not ip_problem(word):
        return await _at_address(reading, shortest(word), is_source=is_source)
    namespace, _, rest = word.partition("/")
    if word.count("/") > 2 or "" in word.split("/") or (rest.isdigit() and not ip_problem(namespace)):
        raise UsageError(f'invalid name "{word}": write [NAMESPACE/][TYPE/]NAME, or a single address')
    if not rest or ("/" not in rest and kind_named(namespace)):
        namespace = ""
        rest = word
    try:
        _, obj = await object_named(reading.session, rest, namespace)
    except NotFound:
        if "." not in word or "/" in word:
            raise
        raise OrchestraError(
            f'there is no pod "{word}", and host names are not looked up: write an IP address, or '
            "[NAMESPACE/]svc/NAME for a service"
        ) from None
    if isinstance(obj, NODE.message):
        return Party([machine_end(obj)], is_node=True)
    if isinstance(obj, SERVICE.message) and not is_source:
        return Party(service=obj)
    if isinstance(obj, core.Pod) and obj.status.phase in FINISHED:
        raise OrchestraError(f"pod {name_of(obj)} has ended, and has no connections")
    pods = [obj] if isinstance(obj, core.Pod) else await _pods_of(reading, obj, word)
    return Party([_end_of(reading, pod, is_source=is_source) for pod in pods])


async def _pods_of(reading: Reading, obj: ApiObject, word: str) -> list[core.Pod]:
    """Returns the live pods of a workload or a Service, or else one that is made of its template."""
    strategy = strategy_of(kind_of(obj))
    if isinstance(obj, CRON_JOB.message):
        template = obj.spec.jobTemplate.spec.template
    elif pods := [
        each for each in await selected_pods(reading.session.client, obj) if each.status.phase not in FINISHED
    ]:
        return pods
    elif isinstance(strategy, WorkloadStrategy):
        template = strategy.pod_template(obj)
    else:
        raise OrchestraError(f"no pods found for {word}")
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    pod.metadata.namespace = obj.metadata.namespace
    pod.metadata.name = f"{obj.metadata.name}-*"
    reading.note(f"The answer is for a pod that is made of the template of {word}.")
    return [pod]


def _end_of(reading: Reading, pod: core.Pod, *, is_source: bool) -> End:
    status = pod.status
    node = reading.nodes.get(pod.spec.nodeName)
    if not pod.spec.hostNetwork and (not status.podIP or status.podIP != status.hostIP):
        return pod_end(pod)
    if is_source and mirrored_hash(pod) and PROXY_LABELS.items() <= dict(pod.metadata.labels).items():
        return next(node_ends(node or core.Node()), PROXY_END)
    reading.note(
        f"Pod {name_of(pod)} is in its node's network, so it counts as the node, and no policy holds for it."
    )
    addresses = tuple(shortest(each.ip) for each in status.hostIPs) or tuple(filter(None, [status.hostIP]))
    return End(Role.NODE, pod.spec.nodeName, pod.spec.nodeName, addresses, ports=named_ports(pod))


async def _at_address(reading: Reading, address: str, *, is_source: bool) -> Party:
    version = ip_address(address).version
    end = World((), await reading.everywhere(POD), (), reading.nodes.values()).end_at(address)
    if end.role is Role.OUTSIDE and not is_source:
        for service in await reading.everywhere(SERVICE):
            balanced = (each.ip for each in service.status.loadBalancer.ingress)
            if address in (*service.spec.clusterIPs, *service.spec.externalIPs, *balanced):
                return Party(service=service, version=version)
    if end.role is (Role.DNS if is_source else Role.PROXY):
        end = End(Role.NODE, end.node, end.node, (address,))
    return Party([end], version=version, is_node=end.role is Role.NODE)


async def targets_of(reading: Reading, party: Party, port: Port) -> list[Target]:
    """Finds where connections to a port of the destination arrive. Raises: ApiError, OrchestraError."""
    if party.service is not None:
        return await _endpoints(reading, party.service, _service_port(party.service, port), party.version)
    if party.is_node and (found := await _behind_node(reading, party, port)) is not None:
        return found
    targets = [each for end in party.ends for each in _at_port(end, port, party.version)]
    if not targets:
        names = sorted({f"{name}/{protocol}" for end in party.ends for protocol, name in end.ports})
        known = f"it has {', '.join(names)}" if names else "write a number"
        raise OrchestraError(f'the destination has no port named "{port}": {known}')
    return targets


def _at_port(end: End, port: Port, version: int) -> Iterator[Target]:
    if isinstance(port.value, int):
        yield Target(end, port.protocol or ("UDP" if end.role is Role.DNS else "TCP"), port.value, version)
    for (protocol, name), number in end.ports.items():
        if name == port.value and port.protocol in ("", protocol):
            yield Target(end, protocol, number, version)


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
            f"{each.port}/{each.protocol}" + f" ({each.name})" * bool(each.name) for each in ports
        )
        raise OrchestraError(f"service {name_of(service)} has no port {port}: it has {known or 'none'}")
    usual = "UDP" if port.value == 53 else "TCP"
    return min(found, key=lambda each: each.protocol != usual)


async def _endpoints(
    reading: Reading, service: core.Service, port: core.ServicePort, version: int
) -> list[Target]:
    meta = service.metadata
    client = reading.session.client
    if (meta.namespace, meta.name) == DNS_SERVICE and is_served_by_nodes(service):
        return [Target(DNS_END, port.protocol, port.port, version)]
    slices = (await client.list(ENDPOINT_SLICE, meta.namespace, labels=f"{SERVICE_NAME}={meta.name}")).items
    pods = await selected_pods(client, service) if service.spec.selector else await reading.everywhere(POD)
    world = World((), pods, (), reading.nodes.values())
    by_name = {name_of(pod): pod for pod in pods}
    has_ready = any(is_ready(endpoint) for each in slices for endpoint in each.endpoints)
    falls_back = not has_ready and not are_connections_held(slices) and service.spec.clusterIP != "None"
    is_used = is_last_resort if falls_back else is_ready
    targets = []
    for each in slices:
        family = {"IPv4": 4, "IPv6": 6}.get(each.addressType)
        number = next((one.port for one in each.ports if one.name == port.name), 0)
        for endpoint in each.endpoints if number and family and version in (0, family) else ():
            if is_used(endpoint):
                pod = by_name.get(f"{meta.namespace}/{endpoint.targetRef.name}")
                end = _end_of(reading, pod, is_source=False) if pod else world.end_at(endpoint.addresses[0])
                if service.spec.clusterIP == "None":
                    # Clients of a headless Service call the pods themselves, and nothing translates the port.
                    targets.append(Target(end, port.protocol, port.port, family or 0))
                else:
                    targets.append(Target(end, port.protocol, number, family or 0, service))
    if not targets and are_connections_held(slices):
        raise OrchestraError(
            f"the pods of Service {name_of(service)} sleep or are waking, and it holds connections for them: "
            "ask about its workload instead"
        )
    if not targets:
        reading.note(f"Service {name_of(service)} has no ready endpoint. Ask about its workload instead.")
    return targets


async def _behind_node(reading: Reading, party: Party, port: Port) -> list[Target] | None:
    """Returns the targets of a node port or a hostPort, or None if the port is neither."""
    (node,), wanted = party.ends, (port.value, port.protocol or "TCP")
    for service in await reading.everywhere(SERVICE):
        for each in service.spec.ports:
            if (each.nodePort, each.protocol) == wanted:
                found = await _endpoints(reading, service, each, party.version)
                return [replace(target, entry=(node, each.nodePort)) for target in found]
    for pod in await reading.everywhere(POD):
        if pod.spec.nodeName == node.node and (end := pod_end(pod)).addresses:
            for one in long_running_ports(pod.spec):
                if (one.hostPort, one.protocol) == wanted:
                    return [
                        Target(
                            end, one.protocol, one.containerPort, party.version, entry=(node, one.hostPort)
                        )
                    ]
    return None
