"""What can be broken between two nodes, and how the condition PodNetwork says it.

Agents write these sentences, and the doctor reads them back in order to put the nodes' views together.
"""

import re
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple

_NAMES_SHOWN: Final = 5
_OTHERS: Final = " and others"


class Trouble(Enum):
    """A kind of fault, with its sentence. The name is the condition's reason, and the worst kind is first."""

    PacketsDoNotArrive = "this node's packets do not arrive at {nodes}, although packets come from there"
    NoAnswer = "this node gets no answer from {nodes}, not even at the machine's own address"
    PodAddressesDropped = (
        "the network to {nodes} drops packets with pods' addresses, and those of the tunnel on UDP port 4789"
    )
    TunnelBlocked = "the network to {nodes} drops the packets of the tunnel on UDP port 4789"
    LargePacketsLost = "the network to {nodes} drops packets of a size that every network has to carry"
    PacketLoss = "the network to {nodes} loses about {percent} % of the probes"


class Fault(NamedTuple):
    """What one node has found on its path to another one."""

    trouble: Trouble
    peer: str
    # With PacketLoss, the share of probes without an answer.
    percent: int = 0


def describe(faults: Iterable[Fault]) -> tuple[str, str]:
    """Returns the reason and the message for one or more faults."""
    by_trouble: dict[Trouble, list[Fault]] = {}
    for fault in faults:
        by_trouble.setdefault(fault.trouble, []).append(fault)
    found = [trouble for trouble in Trouble if trouble in by_trouble]
    return found[0].name, "; ".join(_sentence(trouble, by_trouble[trouble]) for trouble in found)


def _sentence(trouble: Trouble, faults: list[Fault]) -> str:
    names = sorted({fault.peer for fault in faults})
    nodes = ", ".join(names[:_NAMES_SHOWN]) + _OTHERS * (len(names) > _NAMES_SHOWN)
    return trouble.value.format(nodes=nodes, percent=max(fault.percent for fault in faults))


def faults_in(message: str) -> Iterator[Fault]:
    """Yields the faults that a condition's message names."""
    for trouble in Trouble:
        # The sentences have no character that is special in a pattern.
        pattern = trouble.value.format(nodes="(?P<nodes>.+?)", percent="(?P<percent>[0-9]{1,3})")
        for found in filter(None, (re.fullmatch(pattern, part) for part in message.split("; "))):
            for peer in found["nodes"].removesuffix(_OTHERS).split(", "):
                yield Fault(trouble, peer, int(found.groupdict().get("percent", 0)))
