"""The faults that a network path between two nodes can have, and their text in the node condition PodNetwork.

Each agent sends probe packets to other nodes, and writes the faults that it finds into Orchestra's own node
condition PodNetwork. `orchestra doctor` parses that text with `faults_in`, so changing a value of
`PathFaultType` breaks mixed-version clusters.

Packets between pods on different nodes travel either directly, with the pods' IP addresses in their headers,
or inside a VXLAN or WireGuard tunnel.
"""

import re
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple

# A message lists at most this many nodes for each type of fault, followed by _OTHERS if there are more.
_NAMES_SHOWN: Final = 5
_OTHERS: Final = " and others"


class PathFaultType(Enum):
    """The types of fault, most severe first.

    The condition's reason is the name of the most severe type found. Its message has one sentence for each
    type found, with the type's value as the template.
    """

    PacketsDoNotArrive = "this node's packets do not arrive at {nodes}, although packets come from there"
    # "The machine's own address" is the other node's IP address, as opposed to one in its pod CIDR.
    NoAnswer = "this node gets no answer from {nodes}, not even at the machine's own address"
    PodAddressesDropped = (
        "the network to {nodes} drops packets with pods' addresses, and those of the tunnel on UDP port 4789"
    )
    TunnelBlocked = "the network to {nodes} drops the packets of the tunnel on UDP port 4789"
    NoEncryptedPath = "this node has no path to {nodes} through WireGuard, which needs UDP port 7072"
    # Every network has to carry packets of 576 bytes with IPv4, and of 1280 bytes with IPv6.
    LargePacketsLost = "the network to {nodes} drops packets of a size that every network has to carry"
    PacketLoss = "the network to {nodes} loses about {percent} % of the probes"


class PathFault(NamedTuple):
    """A fault that a node has detected on its path to another node."""

    type: PathFaultType
    # The name of the other node.
    peer: str
    # Only for PacketLoss: the percentage of probes that got no answer.
    percent: int = 0


def describe_faults(faults: Iterable[PathFault]) -> tuple[str, str]:
    """Returns the condition's reason and message for one or more faults."""
    by_type: dict[PathFaultType, list[PathFault]] = {}
    for fault in faults:
        by_type.setdefault(fault.type, []).append(fault)
    types = [fault_type for fault_type in PathFaultType if fault_type in by_type]
    return types[0].name, "; ".join(_sentence(fault_type, by_type[fault_type]) for fault_type in types)


def _sentence(fault_type: PathFaultType, faults: list[PathFault]) -> str:
    names = sorted({fault.peer for fault in faults})
    nodes = ", ".join(names[:_NAMES_SHOWN])
    if len(names) > _NAMES_SHOWN:
        nodes += _OTHERS
    return fault_type.value.format(nodes=nodes, percent=max(fault.percent for fault in faults))


def faults_in(message: str) -> Iterator[PathFault]:
    """Parses a condition's message, and yields the faults in it."""
    for fault_type in PathFaultType:
        # The sentences need no escaping, since they have no characters that are special in a regex.
        pattern = fault_type.value.format(nodes="(?P<nodes>.+?)", percent="(?P<percent>[0-9]{1,3})")
        for sentence in message.split("; "):
            match = re.fullmatch(pattern, sentence)
            if match is None:
                continue
            for peer in match["nodes"].removesuffix(_OTHERS).split(", "):
                yield PathFault(fault_type, peer, int(match.groupdict().get("percent", 0)))
