"""The endpoints of connections as NetworkPolicies see them: pods, nodes, and addresses outside the cluster.

The proxy and the cluster's DNS server run on every node. Each uses a reserved address of the node's pod CIDR,
and not the IP of a Pod object. So that policies can select them anyway, they count as pods in kube-system
with the labels PROXY_LABELS and DNS_LABELS. `Role` says for which connections they do. The VPN's clients
likewise have VPN_LABELS.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.objects.network.proxy_source import proxy_address
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core, networking

SYSTEM: Final = "kube-system"
PROXY_LABELS: Final = {"app.kubernetes.io/name": "orchestra-proxy"}
VPN_LABELS: Final = {"app.kubernetes.io/name": "orchestra-vpn"}
DNS_LABELS: Final = {"k8s-app": "kube-dns"}
DNS_PORT: Final = 53
# The names that CoreDNS's pods give their ports.
DNS_PORT_NAMES: Final = {"UDP": "dns", "TCP": "dns-tcp"}

# The protocol and the name of a port.
PortName = tuple[str, str]


class Role(StrEnum):
    """The type of a connection's endpoint."""

    POD = "pod"
    # A node's ingress proxy. It counts as a pod only for connections that it opens. Connections to it count
    # as connections to its node.
    PROXY = "proxy"
    # A node's DNS server, at the first host address of the node's pod CIDR, such as 10.244.1.1. It counts as
    # a pod only for connections to its port 53. Its other traffic counts as the node's.
    DNS = "dns"
    # A client of the VPN. It counts as a pod only for a peer for which `names_vpn` holds.
    VPN = "vpn"
    # Anything else in a node's own network namespace, such as a pod with hostNetwork.
    NODE = "node"
    OUTSIDE = "outside"


@dataclass(frozen=True, slots=True)
class TrafficEndpoint:
    """The source or the destination of a connection."""

    role: Role
    # The pod's name for Role.POD. The node's name for Role.PROXY, Role.DNS and Role.NODE.
    name: str = ""
    node: str = ""
    # At most one address of each IP family, in canonical form.
    addresses: tuple[str, ...] = ()
    namespace: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    # The number of each named port.
    ports: Mapping[PortName, int] = field(default_factory=dict)
    # If several pods claim one address, the one with the highest rank owns it. The elements are the pod's
    # start time, whether it is not being deleted, and its creation time.
    rank: tuple[int, bool, int] = (0, False, 0)


# Templates for a proxy and a DNS server, without a node's name and addresses.
PROXY_ENDPOINT: Final = TrafficEndpoint(Role.PROXY, namespace=SYSTEM, labels=PROXY_LABELS)
DNS_ENDPOINT: Final = TrafficEndpoint(
    Role.DNS, namespace=SYSTEM, labels=DNS_LABELS, ports=dict.fromkeys(DNS_PORT_NAMES.items(), DNS_PORT)
)
VPN_ENDPOINT: Final = TrafficEndpoint(Role.VPN, namespace=SYSTEM, labels=VPN_LABELS)


def names_vpn(peer: networking.NetworkPolicyPeer) -> bool:
    """Whether a peer has VPN_LABELS in the matchLabels of its podSelector."""
    return all(peer.podSelector.matchLabels.get(key) == value for key, value in VPN_LABELS.items())


def is_selectable(pod: core.Pod) -> bool:
    """Whether policies apply to a pod. They do not if it has finished, or uses hostNetwork."""
    return not pod.spec.hostNetwork and pod.status.phase not in FINISHED


def own_addresses(pod: core.Pod) -> tuple[str, ...]:
    """Returns a pod's IP addresses, or () if it has finished or shares the address of its node."""
    status = pod.status
    if not is_selectable(pod) or status.podIP in ("", status.hostIP):
        return ()
    return tuple(map(canonical_address, [each.ip for each in status.podIPs] or [status.podIP]))


def canonical_address(address: str) -> str:
    """Returns the canonical text of a valid address."""
    return str(ip_address(address)) if ":" in address else address


def named_ports(pod: core.Pod) -> dict[PortName, int]:
    """Returns the named ports of a pod's containers and sidecars. The first one of a name counts."""
    found: dict[PortName, int] = {}
    for port in long_running_ports(pod.spec):
        if port.name:
            found.setdefault((port.protocol or "TCP", port.name), port.containerPort)
    return found


def pod_endpoint(pod: core.Pod) -> TrafficEndpoint:
    """Returns the endpoint for a pod. `is_selectable(pod)` must hold."""
    meta = pod.metadata
    return TrafficEndpoint(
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


def host_endpoint(node: core.Node) -> TrafficEndpoint:
    """Returns the endpoint for the processes in a node's own network namespace."""
    own = tuple(
        canonical_address(each.address) for each in node.status.addresses if each.type == "InternalIP"
    )
    return TrafficEndpoint(Role.NODE, node.metadata.name, node.metadata.name, own)


def proxy_and_dns_endpoints(node: core.Node) -> Iterator[TrafficEndpoint]:
    """Yields the endpoints of a node's proxy and DNS server, or nothing if the node has no pod CIDR.

    It does not check whether the two are running.
    """
    name = node.metadata.name
    ranges = [ip_network(each, strict=False) for each in node.spec.podCIDRs]
    # In each pod range, the DNS server has the first host address and the proxy has the last address. A range
    # of one or two addresses is too small for that.
    if ranges := [each for each in ranges if each.num_addresses > 2]:
        yield replace(
            PROXY_ENDPOINT, name=name, node=name, addresses=tuple(str(proxy_address(cidr)) for cidr in ranges)
        )
        yield replace(DNS_ENDPOINT, name=name, node=name, addresses=tuple(str(cidr[1]) for cidr in ranges))


def address_owner(claimants: Iterable[TrafficEndpoint]) -> TrafficEndpoint | None:
    """Returns the endpoint that owns an address, out of all that claim it.

    There can be several, because an old pod's status may still list an address that a newer pod has got.
    """
    return max(
        claimants, key=lambda endpoint: (endpoint.rank, endpoint.namespace, endpoint.name), default=None
    )
