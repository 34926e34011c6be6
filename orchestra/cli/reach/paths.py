"""The connections between a source and its targets, with the addresses that each side's policies see.

Ends that no policy tells apart are judged once, so that two large workloads cost as little as two pods.
"""

from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_address, ip_network
from itertools import product
from typing import Final, TypeVar

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.cli.reach.parties import Target
from orchestra.objects.pods.network import POD_NETWORK, why_no_policies
from orchestra.objects.traffic.peers import DNS_END, End, Role, machine_end, node_ends
from orchestra.objects.traffic.verdicts import Connection, address_of, peers_of
from orchestra.pb import core, meta, networking

T = TypeVar("T")

PAIRS_MAX: Final = 20_000


@dataclass(frozen=True, slots=True)
class Path:
    """One way from some sources that are alike to some targets that are alike."""

    sources: Sequence[End]
    targets: Sequence[Target]
    # The connection as the source's node sees it, and as the destination's node does.
    leaving: Connection
    arriving: Connection


class Paths:
    """Finds the paths in a cluster with these nodes and policies."""

    def __init__(self, nodes: Mapping[str, core.Node], policies: Sequence[networking.NetworkPolicy]) -> None:
        self._nodes = nodes
        self._gateways = {
            end.node: end for node in nodes.values() for end in node_ends(node) if end.role is Role.DNS
        }
        specs = [each.spec for each in policies]
        peers = [peer for spec in specs for rule in (*spec.ingress, *spec.egress) for peer in peers_of(rule)]
        selectors = [each.podSelector for each in specs] + [each.podSelector for each in peers]
        keys = {
            key
            for each in selectors
            for key in (*each.matchLabels, *(one.key for one in each.matchExpressions))
        }
        self._keys = sorted(keys)
        blocks = {
            text for peer in peers for text in (peer.ipBlock.cidr, *getattr(peer.ipBlock, "except")) if text
        }
        self._blocks = [ip_network(text, strict=False) for text in sorted(blocks)]

    def between(self, sources: Sequence[End], targets: Sequence[Target], version: int) -> Iterator[Path]:
        """Yields the paths of one IP version, or of all for 0. Raises: OrchestraError for too many."""
        special = {
            end.node for end in (*sources, *(t.entry[0] for t in targets if t.entry)) if end.role is Role.NODE
        }
        froms = _alike(sources, lambda end: self._likeness(end, special))
        tos = _alike(targets, lambda t: (self._likeness(t.end, special), t.protocol, t.port, t.version))
        if len(froms) * len(tos) > PAIRS_MAX:
            raise OrchestraError(
                f"the policies tell more than {PAIRS_MAX} pairs of pods apart: name single pods"
            )
        for some, others in product(froms, tos):
            # A pod always reaches itself, which says nothing about the others.
            pairs = list(product(some[:2], others[:2]))
            source, target = next((pair for pair in pairs if pair[0] != pair[1].end), pairs[0])
            if target.end == DNS_END:
                target = replace(target, end=self._gateways.get(source.node, DNS_END))
            for each in _versions(source, target, version):
                sent = Connection(source, target.end, target.protocol, target.port, each)
                for leaving, seen in self._ways(sent, target):
                    yield Path(some, others, leaving, replace(sent, source=seen))

    def _likeness(self, end: End, special_nodes: Container[str] = ()) -> Hashable:
        """Returns a value that is equal for ends that get equal verdicts."""
        node = self._nodes.get(end.node) if end.role is Role.POD else None
        addresses = list(map(ip_address, end.addresses))
        return (
            (end.role, end.namespace, tuple(map(end.labels.get, self._keys)), tuple(end.ports.items())),
            tuple((each.version, *(block for block in self._blocks if each in block)) for each in addresses),
            end.node if end.node in special_nodes or (node is not None and why_no_policies(node)) else "",
        )

    def _ways(self, sent: Connection, target: Target) -> Iterator[tuple[Connection, End]]:
        """Yields each connection that may leave the source, with the source that the target then sees."""
        source = sent.source
        pod = target.end
        is_local = target.service is not None and target.service.spec.externalTrafficPolicy == "Local"
        if target.entry is not None and target.entry[0].node != source.node:
            entry, port = target.entry
            if source.role is Role.POD:
                source = machine_end(
                    self._nodes.get(source.node) or core.Node(metadata=meta.ObjectMeta(name=source.node))
                )
            leaving = replace(sent, destination=entry, port=port)
            if entry.node == pod.node:
                yield leaving, source
            elif not is_local:
                yield leaving, self._gateway(entry.node)
        elif pod.role is not Role.POD or source.role in (Role.POD, Role.PROXY):
            yield sent, source
        elif source.role is Role.NODE:
            yield from ((sent, seen) for seen in self._from_node(sent, is_translated=bool(target.service)))
        else:
            yield sent, source
            if target.service is not None and not is_local:
                others = [self._gateway(name) for name in self._gateways if name != pod.node]
                yield from ((sent, alike[0]) for alike in _alike(others, self._likeness))

    def _from_node(self, sent: Connection, *, is_translated: bool) -> Iterator[End]:
        """Yields what a pod may see of a program in a node's network."""
        source = sent.source
        pod = sent.destination
        node = self._nodes.get(source.node)
        address = address_of(source, sent.version)
        if source.node == pod.node or node is None:
            yield source
        elif any(ip_address(each).is_loopback for each in source.addresses):
            # The nodes of `orchestra up` share one machine, which is every pod's own node.
            yield self._gateway(pod.node)
        else:
            way = next((each.reason for each in node.status.conditions if each.type == POD_NETWORK), "")
            is_tunnelled = is_translated or not address or way in ("VXLAN", "UserNamespace")
            if not is_tunnelled:
                yield source
            if is_tunnelled or way == "Mixed":
                yield self._gateway(source.node)

    def _gateway(self, node: str) -> End:
        return End(Role.NODE, node, node, self._gateways.get(node, DNS_END).addresses)


def _alike(items: Iterable[T], likeness: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for item in items:
        groups.setdefault(likeness(item), []).append(item)
    return list(groups.values())


def _versions(source: End, target: Target, wanted: int) -> list[int]:
    """Returns the IP versions that both ends have. A node has both, in its pod ranges."""
    fixed = [
        end for end in (source, target.end) if end.addresses and not (end is source and end.role is Role.NODE)
    ]
    versions = [each for each in (4, 6) if wanted in (0, each) and target.version in (0, each)]
    return [each for each in versions if all(address_of(end, each) for end in fixed)][: 2 if fixed else 1]
