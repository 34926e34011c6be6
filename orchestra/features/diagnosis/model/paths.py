"""The health check of the network paths between nodes.

Each agent sends probe packets to other nodes, and lists the faults in the message of PodNetwork, a Node
condition that Orchestra adds. This module combines those reports into a few problems. In the messages, "the
tunnel" is the VXLAN tunnel that carries pod traffic where the network cannot route it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Final, assert_never

from orchestra.objects.network.sites import MESH_PORT
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, faults_in
from orchestra.objects.problems.problem import Problem, Severity, abbreviate_names
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core

# The maximum number of problems for each type of fault.
_PROBLEMS_MAX: Final = 5
_BETWEEN: Final = "the switches, security groups and firewalls between them"
_OPEN_TUNNEL: Final = "open UDP port 4789 between the nodes, in their firewalls and in any security group"
# For packet loss between just two nodes, where either may be the cause.
_LOSS_OF_A_PAIR: Final = (
    "packets get lost between the nodes {node} and {others}: about {percent} % of probes are lost",
    "check their cables, switch ports or Wi-Fi, and whether a link is overloaded",
)


def node_name(name: str) -> ObjectName:
    return ObjectName("", name, "Node")


def _templates(fault_type: PathFaultType) -> tuple[str, str]:
    """Returns the cause and the remedy. {node} is the likely cause, and {others} are the affected peers."""
    match fault_type:
        case PathFaultType.PacketsDoNotArrive:
            cause = (
                "packets from node {node} do not arrive at {others}, although those in the other direction do"
            )
            remedy = f"check {_BETWEEN}"
        case PathFaultType.NoAnswer:
            cause = "node {node} and {others} cannot reach each other, although the masters reach them"
            remedy = f"check the routes, and {_BETWEEN}: they have to pass pods' addresses or UDP port 4789"
        case PathFaultType.PodAddressesDropped:
            cause = "the network between node {node} and {others} drops pods' addresses, and the tunnel too"
            remedy = _OPEN_TUNNEL
        case PathFaultType.TunnelBlocked:
            cause = "the tunnel between node {node} and {others} is blocked"
            remedy = _OPEN_TUNNEL
        case PathFaultType.NoEncryptedPath:
            cause = "pods on node {node} cannot reach those on {others} through WireGuard"
            remedy = f"see `orchestra mesh status`, and allow UDP port {MESH_PORT} between the nodes"
        case PathFaultType.LargePacketsLost:
            cause = "large packets get lost between node {node} and {others}"
            remedy = (
                "check the MTU of each device between them: IPv6 needs 1280 bytes, and 70 more for the tunnel"
            )
        case PathFaultType.PacketLoss:
            cause = (
                "node {node} loses packets on its way to and from {others}: about {percent} % of probes are "
                "lost"
            )
            remedy = "check that node's cable, switch port or Wi-Fi, and whether its link is overloaded"
        case _:
            assert_never(fault_type)
    return cause, remedy


def send_only_nodes(ready: Sequence[core.Node]) -> list[str]:
    """Returns the names of the unready nodes that can send packets to a ready node, but not receive from it.

    They are the peers that the `ready` nodes report with PacketsDoNotArrive. That fault means that the
    reporting node gets packets from the node `fault.peer`, but that its own packets do not arrive there.
    """
    senders = {
        fault.peer for _, fault in _reported_faults(ready) if fault.type is PathFaultType.PacketsDoNotArrive
    }
    return sorted(senders - {node.metadata.name for node in ready})


def _reported_faults(nodes: Sequence[core.Node]) -> Iterator[tuple[str, PathFault]]:
    """Yields each fault that the nodes report, with the name of the reporting node."""
    for node in nodes:
        for each in node.status.conditions:
            if each.type == POD_NETWORK:
                yield from ((node.metadata.name, fault) for fault in faults_in(each.message))


def path_problems(ready: Sequence[core.Node], absent: Collection[str]) -> Iterator[Problem]:
    """Yields the faults between the ready nodes.

    Both nodes of a broken path may report it. The node with the most broken paths is named as their common
    cause.

    absent: the nodes that are not connected to the leader. They stay ready for a while, even if they are off.
    """
    names = {node.metadata.name for node in ready}
    reports = [
        (node, fault) for node, fault in _reported_faults(ready) if node not in absent and fault.peer in names
    ]
    if silent := sorted({fault.peer for _, fault in reports if fault.peer in absent}):
        cause = f"neither the masters nor other nodes are in touch with {abbreviate_names(silent)}"
        remedy = "check that the machine is on, and that its agent runs"
        yield Problem(
            "network/absent",
            Severity.PROBLEM,
            cause,
            remedy,
            subject=node_name(silent[0]),
            affects=frozenset(map(node_name, silent)),
        )
    reports = [(node, fault) for node, fault in reports if fault.peer not in absent]
    # The pairs of nodes that already have a problem. The enum PathFaultType lists the most severe type first,
    # so each pair is reported only with its most severe fault.
    explained: set[frozenset[str]] = set()
    for fault_type in PathFaultType:
        unexplained = [
            (node, fault)
            for node, fault in reports
            if fault.type is fault_type and _pair(node, fault) not in explained
        ]
        explained.update(_pair(*each) for each in unexplained)
        yield from _problems(fault_type, unexplained)


def _pair(node: str, fault: PathFault) -> frozenset[str]:
    return frozenset((node, fault.peer))


def _problems(fault_type: PathFaultType, reports: list[tuple[str, PathFault]]) -> Iterator[Problem]:
    """Yields problems for one type of fault. Each covers the node with the most remaining broken paths."""
    for number in range(_PROBLEMS_MAX):
        peers: defaultdict[str, set[str]] = defaultdict(set)
        for node, fault in reports:
            peers[node].add(fault.peer)
            # All other types of fault affect both directions.
            if fault_type is not PathFaultType.PacketsDoNotArrive:
                peers[fault.peer].add(node)
        if not peers:
            return
        worst = max(sorted(peers), key=lambda name: len(peers[name]))
        covered = {
            (node, fault)
            for node, fault in reports
            if worst == node or (worst == fault.peer and node in peers[worst])
        }
        reports = [each for each in reports if each not in covered]
        is_pair = fault_type is PathFaultType.PacketLoss and len(peers[worst]) == 1
        cause, remedy = _LOSS_OF_A_PAIR if is_pair else _templates(fault_type)
        # `fault.percent` is the share of probes that got no answer. Only PacketLoss sets and prints it.
        loss_percent = round(sum(fault.percent for _, fault in covered) / len(covered))
        yield Problem(
            # The first keeps its id while the blame moves between nodes.
            f"network/{fault_type.name.lower()}" + (f"/{worst}" if number else ""),
            Severity.WARNING if fault_type is PathFaultType.PacketLoss else Severity.PROBLEM,
            cause.format(node=worst, others=abbreviate_names(sorted(peers[worst])), percent=loss_percent),
            remedy,
            subject=node_name(worst),
            affects=frozenset(map(node_name, peers[worst])),
        )
