"""Puts together what the nodes say about their paths to each other. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.objects.findings.finding import Finding, some
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, faults_in
from orchestra.pb import core

_FINDINGS_MAX: Final = 5
_BETWEEN: Final = "the switches, security groups and firewalls between them"
_OPEN_TUNNEL: Final = "open UDP port 4789 between the nodes, in their firewalls and in any security group"
# The problem and the remedy for a node and the others with which it has the trouble.
_TEXTS: Final = {
    PathFaultType.PacketsDoNotArrive: (
        "packets from node {node} do not arrive at {others}, although those in the other direction do",
        f"check {_BETWEEN}",
    ),
    PathFaultType.NoAnswer: (
        "node {node} and {others} cannot reach each other, although the masters reach them",
        f"check the routes, and {_BETWEEN}: they have to pass pods' addresses or UDP port 4789",
    ),
    PathFaultType.PodAddressesDropped: (
        "the network between node {node} and {others} drops pods' addresses, and the tunnel too",
        _OPEN_TUNNEL,
    ),
    PathFaultType.TunnelBlocked: ("the tunnel between node {node} and {others} is blocked", _OPEN_TUNNEL),
    PathFaultType.LargePacketsLost: (
        "large packets get lost between node {node} and {others}",
        "check the MTU of each device between them: IPv6 needs 1280 bytes, and 70 more for the tunnel",
    ),
    PathFaultType.PacketLoss: (
        "node {node} loses packets on its way to and from {others}: about {percent} % of probes are lost",
        "check that node's cable, switch port or Wi-Fi, and whether its link is overloaded",
    ),
}
_LOSS_OF_A_PAIR: Final = (
    "packets get lost between the nodes {node} and {others}: about {percent} % of probes are lost",
    "check their cables, switch ports or Wi-Fi, and whether a link is overloaded",
)


def deaf_nodes(ready: Sequence[core.Node]) -> list[str]:
    """Returns the names of the nodes that are not ready, although the ready ones have heard them send."""
    heard = {fault.peer for _, fault in _said(ready) if fault.trouble is PathFaultType.PacketsDoNotArrive}
    return sorted(heard - {node.metadata.name for node in ready})


def _said(nodes: Sequence[core.Node]) -> Iterator[tuple[str, PathFault]]:
    for node in nodes:
        for each in node.status.conditions:
            if each.type == POD_NETWORK:
                yield from ((node.metadata.name, fault) for fault in faults_in(each.message))


def path_findings(ready: Sequence[core.Node]) -> Iterator[Finding]:
    """Yields the faults between the ready nodes.

    Both ends of a path report it, so the node that has the most broken paths is named as the common cause.
    """
    names = {node.metadata.name for node in ready}
    said = [(node, fault) for node, fault in _said(ready) if fault.peer in names]
    explained: set[frozenset[str]] = set()
    for trouble in PathFaultType:
        left = [each for each in said if each[1].trouble is trouble and _pair(*each) not in explained]
        explained.update(_pair(*each) for each in left)
        yield from _findings(trouble, left)


def _pair(node: str, fault: PathFault) -> frozenset[str]:
    return frozenset((node, fault.peer))


def _findings(trouble: PathFaultType, said: list[tuple[str, PathFault]]) -> Iterator[Finding]:
    for _ in range(_FINDINGS_MAX):
        peers: defaultdict[str, set[str]] = defaultdict(set)
        for node, fault in said:
            peers[node].add(fault.peer)
            if trouble is not PathFaultType.PacketsDoNotArrive:
                peers[fault.peer].add(node)
        if not peers:
            return
        worst = max(sorted(peers), key=lambda name: len(peers[name]))
        own = {
            (node, fault)
            for node, fault in said
            if worst == node or (worst == fault.peer and node in peers[worst])
        }
        said = [each for each in said if each not in own]
        is_pair = trouble is PathFaultType.PacketLoss and len(peers[worst]) == 1
        problem, remedy = _LOSS_OF_A_PAIR if is_pair else _TEXTS[trouble]
        percent = round(sum(fault.percent for _, fault in own) / len(own))
        yield Finding(
            problem.format(node=worst, others=some(sorted(peers[worst])), percent=percent), remedy, False
        )
