"""The ends of connections as policies see them: pods, the nodes' proxies and DNS servers, and addresses."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace
from enum import StrEnum
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.network.proxy_source import proxy_address
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core

SYSTEM: Final = "kube-system"
PROXY_LABELS: Final = {"app.kubernetes.io/name": "orchestra-proxy"}
DNS_LABELS: Final = {"k8s-app": "kube-dns"}
DNS_PORT: Final = 53
# The names that CoreDNS's pods give their ports.
DNS_NAMES: Final = {"UDP": "dns", "TCP": "dns-tcp"}

# The protocol and the name of a port.
PortName = tuple[str, str]


class Role(StrEnum):
    """What is at an end."""

    POD = "pod"
    # A node's proxy. Selectors match it as a source.
    PROXY = "proxy"
    # Port 53 of a node's gateway address. Selectors match it as a destination.
    DNS = "dns"
    # Anything else in a node's own network, such as a pod with hostNetwork.
    NODE = "node"
    OUTSIDE = "outside"


@dataclass(frozen=True, slots=True)
class End:
    """One end of a connection."""

    role: Role
    name: str = ""
    node: str = ""
    # At most one of each IP family, in its shortest form.
    addresses: tuple[str, ...] = ()
    namespace: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    ports: Mapping[PortName, int] = field(default_factory=dict)
    # Among pods that claim one address, the highest rank has it: see holder().
    rank: tuple[int, bool, int] = (0, False, 0)


# The proxy and the DNS server of no particular node.
PROXY_END: Final = End(Role.PROXY, namespace=SYSTEM, labels=PROXY_LABELS)
DNS_END: Final = End(
    Role.DNS, namespace=SYSTEM, labels=DNS_LABELS, ports=dict.fromkeys(DNS_NAMES.items(), DNS_PORT)
)


def is_selectable(pod: core.Pod) -> bool:
    """Whether policies apply to a pod, which they do not if it has ended or asks for its node's network."""
    return not pod.spec.hostNetwork and pod.status.phase not in FINISHED


def own_addresses(pod: core.Pod) -> tuple[str, ...]:
    """Returns the addresses of a pod that has not ended, unless they are its node's."""
    status = pod.status
    if not is_selectable(pod) or status.podIP in ("", status.hostIP):
        return ()
    return tuple(map(shortest, [each.ip for each in status.podIPs] or [status.podIP]))


def shortest(address: str) -> str:
    """Returns the canonical text of a valid address."""
    return str(ip_address(address)) if ":" in address else address


def named_ports(pod: core.Pod) -> dict[PortName, int]:
    """Returns the named ports of a pod's containers and sidecars. The first one of a name counts."""
    found: dict[PortName, int] = {}
    for port in long_running_ports(pod.spec):
        if port.name:
            found.setdefault((port.protocol or "TCP", port.name), port.containerPort)
    return found


def pod_end(pod: core.Pod) -> End:
    """Returns the end of a pod for which is_selectable() holds."""
    meta = pod.metadata
    return End(
        Role.POD,
        meta.name,
        pod.spec.nodeName,
        own_addresses(pod),
        meta.namespace,
        dict(meta.labels),
        named_ports(pod),
        (
            pod.status.startTime.seconds,
            not meta.HasField("deletionTimestamp"),
            meta.creationTimestamp.seconds,
        ),
    )


def machine_end(node: core.Node) -> End:
    """Returns the end of the programs in a node's own network."""
    own = tuple(shortest(each.address) for each in node.status.addresses if each.type == "InternalIP")
    return End(Role.NODE, node.metadata.name, node.metadata.name, own)


def node_ends(node: core.Node) -> Iterator[End]:
    """Yields the proxy and the DNS server of a node that has a pod range, whether they run or not."""
    name = node.metadata.name
    ranges = [ip_network(each, strict=False) for each in node.spec.podCIDRs]
    if ranges := [each for each in ranges if each.num_addresses > 2]:
        yield replace(
            PROXY_END, name=name, node=name, addresses=tuple(str(proxy_address(own)) for own in ranges)
        )
        yield replace(DNS_END, name=name, node=name, addresses=tuple(str(own[1]) for own in ranges))


def holder(claimants: Iterable[End]) -> End | None:
    """Returns the end that has an address. A pod's status may still name one that a newer pod has got."""
    return max(claimants, key=lambda end: (end.rank, end.namespace, end.name), default=None)
