"""Lists the possible connections between a source and a destination, for `orchestra can-reach`.

The destination DNS_ENDPOINT is a placeholder for the DNS server of the source's node.

Nodes translate addresses on the way, so the egress and the ingress policies may see different connections. A
node's "gateway" is its own address in the pod network, which it uses as the source of translated connections.

Ends that no policy can distinguish are evaluated once, so that two large workloads cost as little as two
pods.
"""

from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network
from itertools import product
from typing import Final, TypeVar

from orchestra.base.errors import OrchestraError
from orchestra.features.compose.networks.pods import networks_in
from orchestra.features.diagnosis.commands.reach.parties import ConnectionTarget
from orchestra.objects.network.vpn import source_address
from orchestra.objects.pods.network import POD_NETWORK, why_no_policies
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.traffic.peers import (
    DNS_ENDPOINT,
    Role,
    TrafficEndpoint,
    host_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.objects.traffic.verdicts import PolicyConnection, address_of, peers_of
from orchestra.pb import core, meta, networking

T = TypeVar("T")

PAIRS_MAX: Final = 20_000


@dataclass(frozen=True, slots=True)
class Path:
    """One possible connection from a group of equivalent sources to a group of equivalent targets."""

    sources: Sequence[TrafficEndpoint]
    targets: Sequence[ConnectionTarget]
    # The connection as the egress policies see it, and as the ingress policies see it.
    leaving: PolicyConnection
    arriving: PolicyConnection


class PathFinder:
    """Finds the paths in a cluster with these nodes and policies."""

    def __init__(self, nodes: Mapping[str, core.Node], policies: Sequence[networking.NetworkPolicy]) -> None:
        self._nodes = nodes
        # The end of each node's DNS server, by node name. It listens on the node's gateway addresses.
        self._dns_servers = {
            end.node: end
            for node in nodes.values()
            for end in proxy_and_dns_endpoints(node)
            if end.role is Role.DNS
        }
        specs = [each.spec for each in policies]
        peers: list[networking.NetworkPolicyPeer] = []
        for spec in specs:
            peers += (peer for rule in spec.ingress for peer in peers_of(rule))
            peers += (peer for rule in spec.egress for peer in peers_of(rule))
        selectors = [each.podSelector for each in specs] + [each.podSelector for each in peers]
        keys = {
            key
            for each in selectors
            for key in (*each.matchLabels, *(one.key for one in each.matchExpressions))
        }
        # The label keys and the IP blocks that any policy mentions. Only these can distinguish ends.
        self._label_keys = sorted(keys)
        blocks = {
            text for peer in peers for text in (peer.ipBlock.cidr, *getattr(peer.ipBlock, "except")) if text
        }
        self._blocks = [ip_network(text, strict=False) for text in sorted(blocks)]

    def between(
        self, sources: Sequence[TrafficEndpoint], targets: Sequence[ConnectionTarget], version: int
    ) -> Iterator[Path]:
        """Yields the paths of one IP version, or of all for 0. Raises: OrchestraError for too many."""
        # These are the nodes that are a source, or whose node port or hostPort is used. A node always reaches
        # its own pods, so pods on these nodes are not equivalent to pods elsewhere. Nor are those on the
        # VPN's gateway, which see a client's own address.
        distinct_nodes = {
            end.node
            for end in (*sources, *(t.entry[0] for t in targets if t.entry))
            if end.role in (Role.NODE, Role.VPN)
        }
        source_groups = _group_by(sources, lambda end: self._equivalence_key(end, distinct_nodes))
        target_groups = _group_by(
            targets, lambda t: (self._equivalence_key(t.end, distinct_nodes), t.protocol, t.port, t.version)
        )
        if len(source_groups) * len(target_groups) > PAIRS_MAX:
            raise OrchestraError(
                f"the policies tell more than {PAIRS_MAX} pairs of pods apart: name single pods"
            )
        for source_group, target_group in product(source_groups, target_groups):
            # Prefer two different pods as representatives, because a pod always reaches itself.
            pairs = list(product(source_group[:2], target_group[:2]))
            source, target = next((pair for pair in pairs if pair[0] != pair[1].end), pairs[0])
            if target.end == DNS_ENDPOINT:
                target = replace(target, end=self._dns_servers.get(source.node, DNS_ENDPOINT))
            for each in _versions(source, target, version):
                sent = PolicyConnection(source, target.end, target.protocol, target.port, each)
                for leaving, seen_source in self._translations(sent, target):
                    yield Path(source_group, target_group, leaving, replace(sent, source=seen_source))

    def _equivalence_key(self, end: TrafficEndpoint, distinct_nodes: Container[str] = ()) -> Hashable:
        """Returns a value that is equal for ends that the policies treat alike.

        It has the end's labels and named ports, and the IP blocks that contain it. It has the end's node only
        if that is among `distinct_nodes`, or cannot enforce policies.
        """
        node = self._nodes.get(end.node) if end.role is Role.POD else None
        addresses = list(map(ip_address, end.addresses))
        return (
            (end.role, end.namespace, tuple(map(end.labels.get, self._label_keys)), tuple(end.ports.items())),
            (end.labels.get(PROJECT_LABEL), *networks_in(end.labels)),
            tuple((each.version, *(block for block in self._blocks if each in block)) for each in addresses),
            end.node if end.node in distinct_nodes or (node is not None and why_no_policies(node)) else "",
        )

    def _translations(
        self, sent: PolicyConnection, target: ConnectionTarget
    ) -> Iterator[tuple[PolicyConnection, TrafficEndpoint]]:
        """Yields each connection that may leave the source, with the source that the target then sees."""
        source = sent.source
        pod = target.end
        is_local = target.service is not None and target.service.spec.externalTrafficPolicy == "Local"
        if target.entry is not None and target.entry[0].node != source.node:
            # A node port or hostPort of another node. A client pod's address is masqueraded as its node's.
            entry, port = target.entry
            if source.role is Role.POD:
                node = self._nodes.get(source.node) or core.Node(metadata=meta.ObjectMeta(name=source.node))
                source = host_endpoint(node)
            leaving = replace(sent, destination=entry, port=port)
            if entry.node == pod.node:
                yield leaving, source
            elif not is_local:
                yield leaving, self._gateway(entry.node)
        elif pod.role is not Role.POD or source.role in (Role.POD, Role.PROXY):
            yield sent, source
        elif source.role is Role.VPN:
            yield sent, source if source.node == pod.node else self._translated_vpn_client(source)
        elif source.role is Role.NODE:
            yield from (
                (sent, seen_source)
                for seen_source in self._sources_seen_from_node(sent, via_service=bool(target.service))
            )
        else:
            # An external client. A Service may also receive it at another node, which replaces its address.
            yield sent, source
            if target.service is not None and not is_local:
                others = [self._gateway(name) for name in self._dns_servers if name != pod.node]
                yield from ((sent, group[0]) for group in _group_by(others, self._equivalence_key))

    def _sources_seen_from_node(
        self, sent: PolicyConnection, *, via_service: bool
    ) -> Iterator[TrafficEndpoint]:
        """Yields each source that a pod may see for a client with the role NODE."""
        source = sent.source
        pod = sent.destination
        node = self._nodes.get(source.node)
        address = address_of(source, sent.version)
        if source.node == pod.node or node is None:
            yield source
        elif any(ip_address(each).is_loopback for each in source.addresses):
            # A Node's InternalIP is a loopback address if `orchestra up` runs all nodes on one machine. The
            # client is then on the pod's machine, and the pod sees the gateway of its own node as the source.
            yield self._gateway(pod.node)
        else:
            # The condition's reason says how the node reaches other nodes' pods. With "VXLAN" (a tunnel) and
            # "UserNamespace" (a rootless node), the source is the gateway address. "Mixed" means that some
            # routes use a tunnel and others are direct.
            routing = next((each.reason for each in node.status.conditions if each.type == POD_NETWORK), "")
            uses_gateway = via_service or not address or routing in ("VXLAN", "UserNamespace")
            if not uses_gateway:
                yield source
            if uses_gateway or routing == "Mixed":
                yield self._gateway(source.node)

    def _translated_vpn_client(self, client: TrafficEndpoint) -> TrafficEndpoint:
        """Returns a client of the VPN as the pods on other nodes than the VPN's gateway see it."""
        cidrs = self._nodes.get(client.node, core.Node()).spec.podCIDRs
        addresses = (source_address(ip_network(each, strict=False)) for each in cidrs)
        return replace(client, addresses=tuple(map(str, addresses)))

    def _gateway(self, node: str) -> TrafficEndpoint:
        """Returns an end for the node itself, with its gateway addresses in place of its InternalIPs."""
        addresses = self._dns_servers.get(node, DNS_ENDPOINT).addresses
        return TrafficEndpoint(Role.NODE, name=node, node=node, addresses=addresses)


def _group_by(items: Iterable[T], key_of: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for item in items:
        groups.setdefault(key_of(item), []).append(item)
    return list(groups.values())


def _versions(source: TrafficEndpoint, target: ConnectionTarget, wanted: int) -> list[int]:
    """Returns the IP versions that both ends have, or just one if neither has known addresses.

    `wanted` is one version, or 0 for any. A node as the source counts as having both versions, because it
    also has a gateway address in each of its pod CIDRs.
    """
    addressed_ends = [
        end for end in (source, target.end) if end.addresses and not (end is source and end.role is Role.NODE)
    ]
    versions = [each for each in (4, 6) if wanted in (0, each) and target.version in (0, each)]
    common = [each for each in versions if all(address_of(end, each) for end in addressed_ends)]
    return common if addressed_ends else common[:1]
