"""Pure functions that find the faults which show only between machines, and choose the ports to probe."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Address
from typing import NamedTuple

from orchestra.hosts.doctor.clocks import apart, common_time
from orchestra.hosts.doctor.facts import Facts
from orchestra.hosts.doctor.firewalls import opening
from orchestra.hosts.doctor.purpose import TUNNEL, Port, Purpose
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.findings.cluster import NEW_MACHINE_ID
from orchestra.objects.findings.finding import Finding, some


class Peer(NamedTuple):
    """One of the machines that are examined together."""

    name: str
    address: str
    facts: Facts
    purpose: Purpose


class Path(NamedTuple):
    """A route to probe, from one peer to a port of another. Peers are given by their index in the list."""

    source: int
    target: int
    port: Port


def group_findings(peers: Sequence[Peer]) -> Iterator[tuple[int, Finding]]:
    """Yields duplicate names, addresses and machine ids, wrong clocks and unknown addresses.

    Each finding comes with the index of its peer.
    """
    for at, first in _repeated(peers, (peer.name for peer in peers)):
        problem = f'the name "{first.name}" is also that of the host at {first.address}'
        remedy = "give it a `name` in the inventory, or rename it: `hostnamectl set-hostname NAME`"
        yield at, Finding(problem, remedy, True)
    for at, first in _repeated(peers, (peer.address for peer in peers)):
        problem = f"the address {first.address} is also that of {first.name}"
        yield at, Finding(problem, "list each machine once, or give it an `address` in the inventory", True)
    for at, first in _repeated(peers, (peer.facts.machine_id for peer in peers)):
        problem = f"the machine id is a copy of {first.name}'s, so DHCP may give both one address"
        yield at, Finding(problem, NEW_MACHINE_ID, False)
    common = common_time([peer.facts.clock for peer in peers])
    whose = "those of the other hosts" if len(peers) > 1 else "that of the machine that you type on"
    for at, peer in enumerate(peers):
        for finding in apart(peer.facts, common, whose, MASTER in peer.purpose.roles):
            yield at, finding
        if not peer.address:
            problem = "the address that other hosts reach it at is unknown"
            yield at, Finding(problem, "give it an `address` in the inventory", True)


def _repeated(peers: Sequence[Peer], values: Iterable[str]) -> Iterator[tuple[int, Peer]]:
    """Yields the index of each value that an earlier peer has too, together with that earlier peer."""
    first: dict[str, int] = {}
    for at, value in enumerate(values):
        if value and first.setdefault(value, at) != at:
            yield at, peers[first[value]]


def paths_to_try(peers: Sequence[Peer]) -> list[Path]:
    """Returns the paths to probe: from each host to the masters, and from each node to the next one.

    Masters are few, so the number of paths grows linearly with the number of hosts.
    """
    known = [at for at, peer in enumerate(peers) if peer.address]
    masters = [at for at in known if MASTER in peers[at].purpose.roles]
    nodes = [at for at in known if peers[at].purpose.has_pod_network]
    paths = [
        *(Path(at, to, peers[to].purpose.api) for to in masters for at in known),
        *(Path(at, to, peers[to].purpose.peer) for to in masters for at in masters),
        *(Path(nodes[place - 1], to, TUNNEL) for place, to in enumerate(nodes)),
    ]
    return [path for path in paths if path.source != path.target]


def blocked_findings(peers: Sequence[Peer], blocked: Iterable[Path]) -> Iterator[tuple[int, Finding]]:
    """Yields one finding for each blocked port, with the index of the host that has the port."""
    sources = defaultdict(list)
    for path in blocked:
        sources[path.target, path.port].append(peers[path.source])
    for (at, port), callers in sources.items():
        peer = peers[at]
        names = some([each.name for each in callers])
        problem = f"{names} cannot reach {port} at {peer.address}, which {port.use} needs"
        is_fatal = port != TUNNEL or any(_needs_tunnel(peer, each) for each in callers)
        if not is_fatal:
            problem += " once nodes are on different networks"
        remedy = opening(peer.facts.firewalls, port)
        if peer.facts.lacks(peer.address):
            remedy = f"the machine has {peer.facts.address} instead: correct its `address` in the inventory"
        yield at, Finding(problem, remedy, is_fatal)


def _needs_tunnel(peer: Peer, other: Peer) -> bool:
    """Whether two nodes need the VXLAN tunnel between them. It is False if their addresses do not tell."""
    if any(each.purpose.flag(AGENT, "network") == "vxlan" for each in (peer, other)):
        return True
    try:
        address = IPv4Address(other.address)
    except ValueError:
        return False
    return not any(address in network for network in peer.facts.networks)
