"""Generates the nftables table that keeps strangers from private ports, and outside machines from pods.

It has the name of the node's tables for Services, and the family inet, because the agent also listens in an
IP family that pods lack. `Ruleset` changes all these tables in one transaction, so a private port is never
open for a moment.

The table sees packets before DNAT. It checks every packet of a client, so a change also ends open
connections.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.exposure.clients import UNROUTED, Clients, collapsed
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS, family_keyword
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank

_VERSIONS: Final = (4, 6)


class Boundary(NamedTuple):
    """The inputs of the chains that admit clients."""

    clients: Clients = Clients()
    # The machines outside the cluster that may reach pods and cluster IPs. None admits all.
    routed: tuple[IpNetwork, ...] | None = None


class ExposureTable:
    """A model of the table's contents. It passes the command for each change to `emit`."""

    def __init__(self, layout: NetworkLayout, emit: Callable[[str], None]) -> None:
        self._layout = layout
        self._emit = emit
        self._table = f"inet {layout.names.table}"
        # The number of reasons for each element, which is written with the name of its set.
        self._elements = Counter[str]()
        self._sockets: dict[Hashable, list[str]] = {}
        self._nodes: Collection[Ip] = ()
        # The inputs of the chains that were written last.
        self._written: tuple[Boundary, bool] | None = None

    def set_nodes(self, addresses: set[Ip]) -> None:
        """Sets the addresses of the nodes that may send plaintext packets. Call `set_boundary` next."""
        for ip in addresses.symmetric_difference(self._nodes):
            self._count(f"nodes{ip.version} {{ {ip} }}", 1 if ip in addresses else -1)
        self._nodes = addresses

    def set_boundary(self, boundary: Boundary) -> None:
        has_peers = any(ip != self._layout.address for ip in self._nodes)
        if self._written != (boundary, has_peers):
            self._written = boundary, has_peers
            for chain, rules in _boundary_chains(self._layout, boundary, has_peers=has_peers).items():
                self._emit(f"flush chain {self._table} {chain}")
                for rule in rules:
                    self._emit(f"add rule {self._table} {chain} {rule}")

    def set_private_sockets(self, owner: Hashable, frontends: Iterable[NatFrontend]) -> None:
        """Replaces an owner's private listening ports. `retarget` handles its ports with NAT."""
        elements = list(map(_private_element, frontends))
        self._replace(self._sockets.pop(owner, ()), elements)
        if elements:
            self._sockets[owner] = elements

    def retarget(self, frontend: NatFrontend, old: NatTarget | None, new: NatTarget | None) -> None:
        """Follows a change of a frontend's installed target."""
        self._replace(_elements_of(frontend, old), _elements_of(frontend, new))

    def _replace(self, old: Iterable[str], new: Iterable[str]) -> None:
        for element in new:
            self._count(element, 1)
        for element in old:
            self._count(element, -1)

    def _count(self, element: str, change: int) -> None:
        if not self._elements[element]:
            self._emit(f"add element {self._table} {element}")
        self._elements[element] += change
        if not self._elements[element]:
            del self._elements[element]
            self._emit(f"delete element {self._table} {element}")


def exposure_table(layout: NetworkLayout) -> str:
    """Returns the nft text of the table. `_boundary_chains` fills its empty chains."""
    cluster = collapsed(
        cidr for family in layout.families for cidr in (family.cluster_cidr, *family.service_cidrs)
    )
    sets = "".join(
        f"""
        # The addresses of the nodes that send plaintext packets to this one.
        set nodes{version} {{ type ipv{version}_addr; }}
        # The API servers, which no Service or pod can make private.
        set masters{version} {{ type ipv{version}_addr . inet_proto . inet_service; }}
        set private{version} {{ type ipv{version}_addr . inet_proto . inet_service; }}
        # The ports that are private at all addresses of the machine.
        set private_ports{version} {{ type inet_proto . inet_service; }}"""
        for version in _VERSIONS
    )
    checks = "".join(
        f"""
        {WITH_PORTS} {ip} daddr . meta l4proto . th dport @masters{version} return
        {WITH_PORTS} {ip} daddr . meta l4proto . th dport @private{version} goto to_private_port
        meta nfproto ipv{version} {WITH_PORTS} meta l4proto . th dport @private_ports{version} \
            fib daddr type local goto to_private_port"""
        for version, ip in zip(_VERSIONS, map(family_keyword, _VERSIONS), strict=True)
    )
    to_cluster = "\n".join(f"{match} goto to_cluster" for match in _matches("daddr", cluster))
    return f"""table inet {layout.names.table} {{{sets}
    # After connection tracking (-200), and before the chains of Services (-150 and -100).
    chain arriving {{
        type filter hook prerouting priority -155;
        # The devices of pods, the tunnel, the mesh and the VPN, whose senders are known.
        iifname "orch*" return
        ct direction reply return
        ct state related return
        iifname "lo" return
        {to_cluster}
        {checks}
    }}
    chain to_cluster {{
    }}
    chain to_private_port {{
    }}
    }}"""


def _boundary_chains(layout: NetworkLayout, boundary: Boundary, *, has_peers: bool) -> dict[str, list[str]]:
    """Returns the rules of the chains that admit clients. `has_peers` says that `nodes` has another node."""
    from_cluster = [f"{family_keyword(version)} saddr @nodes{version}" for version in _VERSIONS]
    if has_peers:
        # The pods of a node with a direct route.
        from_cluster += _matches("saddr", (family.cluster_cidr for family in layout.families))
    machine = boundary.clients.machine
    # A device's name cannot be escaped. One that needs it is no uplink.
    devices = ", ".join(f'"{name}"' for name in machine.public_devices if not set(name) & set('"*\\'))
    except_public_devices = f"iifname != {{ {devices} }} " if devices else ""
    private = [
        *from_cluster,
        *_matches("saddr", (*machine.local_networks, *boundary.clients.trusted)),
        *(except_public_devices + match for match in _matches("saddr", UNROUTED)),
    ]
    chains = {"to_private_port": _admitting(private), "to_cluster": []}
    if boundary.routed is not None:
        bridges = (f'iifname "{name}"' for name in machine.container_bridges)
        chains["to_cluster"] = _admitting([*from_cluster, *bridges, *_matches("saddr", boundary.routed)])
    return chains


def _admitting(matches: Iterable[str]) -> list[str]:
    return [*(f"{match} accept" for match in matches), "counter drop"]


def _matches(field: str, networks: Iterable[IpNetwork]) -> Iterator[str]:
    """Yields a match for each IP family among the networks."""
    # nft rejects intervals that overlap.
    listed = collapsed(networks)
    for version in _VERSIONS:
        if texts := [str(each) for each in listed if each.version == version]:
            yield f"{family_keyword(version)} {field} {{ {', '.join(texts)} }}"


def _private_element(frontend: NatFrontend) -> str:
    """Returns the set and the element that make a frontend private, as an nft command names them."""
    version = frontend.ip.version
    if frontend.ip.is_unspecified:
        return f"private_ports{version} {{ {frontend.protocol} . {frontend.port} }}"
    return f"private{version} {{ {frontend.ip} . {frontend.protocol} . {frontend.port} }}"


def _elements_of(frontend: NatFrontend, target: NatTarget | None) -> list[str]:
    if target is not None and target.rank is Rank.MASTER:
        return [f"masters{frontend.ip.version} {{ {frontend.ip} . {frontend.protocol} . {frontend.port} }}"]
    return [_private_element(frontend)] if target is not None and target.is_private else []
