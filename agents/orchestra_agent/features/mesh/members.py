"""Derives what this node has to configure from the masters' list of the mesh's members. It does no I/O.

Addresses in the list come from other nodes, so `plan_mesh` ignores each address that would divert this
machine's local traffic or the cluster's own ranges.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, ip_network
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.network.sites import MESH_PORT, is_private
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.wireguard.config import KEY_BYTES, Endpoint
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.services.frontends import parse_ip

Interface = IPv4Interface | IPv6Interface
# DHCP needs this address.
_BROADCAST: Final = IPv4Address("255.255.255.255")

# A member's mesh address, added to this one, is its IPv6 address in the mesh.
_IPV6_BASE: Final = IPv6Address("fd00:10:95::")


class Peer(NamedTuple):
    """Another member of the mesh."""

    name: str
    # Its mesh address.
    address: IPv4Address
    # Its public keys. Both are empty until it has reported them.
    current_key: bytes
    next_key: bytes
    # The addresses behind it: its mesh address, its pod CIDRs and its machine's address. They are sent either
    # to the peer itself or to its relay.
    networks: frozenset[IpNetwork]
    # The endpoints to try for a direct path, the most promising first.
    endpoints: tuple[Endpoint, ...]
    # Its machine's own address, which may be behind NAT.
    local_address: Ip | None
    is_same_site: bool
    # Whether pods use the mesh to reach it.
    carries_pods: bool

    @property
    def probe_address(self) -> IPv4Address:
        """The address that is always sent directly to the peer, so that it tests the direct path."""
        return self.address + 1


class MeshPlan(NamedTuple):
    """The desired state of the mesh on this node."""

    name: str
    cidr: IPv4Network
    # This node's mesh address, and whether that is its InternalIP.
    address: IPv4Address
    uses_mesh_address: bool
    # This machine's own address.
    local_address: Ip
    peers: tuple[Peer, ...]
    # The addresses of other machines to which packets must be encrypted. Only the mesh leads to the first
    # group. The other two are also reachable without it, and TCP to `control_ports` goes there directly.
    private_addresses: frozenset[Ip]
    public_addresses: frozenset[Ip]
    same_site_addresses: frozenset[Ip]
    control_ports: tuple[int, ...]
    # The pod CIDRs of the whole cluster, and those of this node.
    cluster_cidrs: tuple[IpNetwork, ...]
    own_cidrs: tuple[IpNetwork, ...]
    service_cidrs: tuple[IpNetwork, ...]
    # The pod CIDRs whose packets must be encrypted.
    encrypted_cidrs: frozenset[IpNetwork]
    # If all traffic is encrypted: the cluster's pod ranges, which then accept nothing from the LAN.
    closed_cidrs: frozenset[IpNetwork]

    @property
    def probe_address(self) -> IPv4Address:
        """This node's counterpart of `Peer.probe_address`."""
        return self.address + 1

    @property
    def ipv6_address(self) -> IPv6Address | None:
        """The source address towards the members that have IPv6 addresses, if this node has an IPv4 one."""
        has_ipv6_peer = any(ip.version == 6 for ip in self.public_addresses | self.private_addresses)
        return _IPV6_BASE + int(self.address) if has_ipv6_peer and self.local_address.version == 4 else None

    @property
    def peer_networks(self) -> frozenset[IpNetwork]:
        """The destinations for which this node may be a relay."""
        return frozenset(network for peer in self.peers for network in peer.networks)


def control_ports(mesh: pb.Mesh) -> tuple[int, ...]:
    """Returns the masters' TCP ports."""
    return tuple(sorted({port for port in mesh.control_ports if 0 < port < 0xFFFF}))


def nodes_on_mesh_address(mesh: pb.Mesh) -> set[str]:
    """Returns the names of the nodes whose InternalIP is their mesh address."""
    return {member.name for member in mesh.members if member.uses_mesh_address}


def plan_mesh(mesh: pb.Mesh, name: str, topology: Topology, interface: Interface) -> MeshPlan | None:
    """Returns the plan of the node `name`, or None if it is not a member.

    `interface` is the machine's own address with its network. Raises: ValueError if `mesh` is malformed.
    """
    own = next((member for member in mesh.members if member.name == name), None)
    if own is None:
        return None
    cidr = IPv4Network(mesh.cidr)
    cluster_cidrs = [ip_network(text) for text in topology.cluster.pod_cidrs]
    service_cidrs = [ip_network(text, strict=False) for text in topology.cluster.service_cidrs]
    reserved = [cidr, *cluster_cidrs, *service_cidrs]
    on_mesh_address = nodes_on_mesh_address(mesh)
    # An invited node has no topology yet, and so the members' sites decide too.
    encrypted = topology.encrypted_nodes(name, on_mesh_address)
    encrypted |= {member.name for member in mesh.members if member.site != own.site}

    sites = {node.name: node.site for node in topology.nodes.values()}
    sites |= {member.name: member.site for member in mesh.members}
    same_site = {other for other, site in sites.items() if site == own.site}
    routable = {
        other: ip
        for other, ip in _unique_addresses(mesh, topology, on_mesh_address)
        if not (ip.is_loopback or ip.is_link_local or ip.is_multicast or ip.is_unspecified)
        and ip not in (interface.ip, _BROADCAST)
        and not any(ip in each for each in reserved)
        # At another site, an address in this machine's network belongs to a different machine than here.
        and (other in same_site or not is_private(ip) or ip not in interface.network)
    }
    pod_cidrs = {node.name: _pod_cidrs(node, cluster_cidrs) for node in topology.nodes.values()}

    peers = []
    # The IPv6 addresses in the mesh of the members that have none of their own.
    ipv6_sources: set[Ip] = set()
    for member in mesh.members:
        if member.name == name:
            continue
        address = _mesh_address(member, cidr)
        networks: set[IpNetwork] = {IPv4Network(address), *pod_cidrs.get(member.name, ())}
        if member.name in routable:
            networks.add(ip_network(routable[member.name]))
        if interface.version == 6 and ":" not in member.local_address:
            ipv6_sources.add(_IPV6_BASE + int(address))
            networks.add(ip_network(_IPV6_BASE + int(address)))
        peer = Peer(
            member.name,
            address,
            _valid_key(member.keys.current),
            _valid_key(member.keys.next),
            frozenset(networks),
            _endpoints(member, member.name in same_site, interface),
            parse_ip(member.local_address),
            is_same_site=member.name in same_site,
            carries_pods=member.name in encrypted,
        )
        peers.append(peer)

    remote = {ip for other, ip in routable.items() if other in encrypted and other not in same_site}
    encrypts_all = topology.cluster.encryption == wire.ClusterNetwork.ENCRYPTION_ALL
    return MeshPlan(
        name,
        cidr,
        _mesh_address(own, cidr),
        own.uses_mesh_address,
        interface.ip,
        tuple(peers),
        private_addresses=frozenset(filter(is_private, remote)) | ipv6_sources,
        public_addresses=frozenset(ip for ip in remote if not is_private(ip)),
        same_site_addresses=frozenset(routable[other] for other in routable.keys() & encrypted & same_site),
        control_ports=control_ports(mesh),
        cluster_cidrs=tuple(cluster_cidrs),
        own_cidrs=tuple(pod_cidrs.get(name, ())),
        service_cidrs=tuple(service_cidrs),
        encrypted_cidrs=frozenset(each for other in encrypted for each in pod_cidrs.get(other, ())),
        closed_cidrs=frozenset(cluster_cidrs if encrypts_all else ()),
    )


def check_invitation(encoded: bytes, name: str) -> None:
    """Raises ValueError unless `encoded` is a list of members with which the node `name` can join."""
    try:
        mesh = pb.Mesh.FromString(encoded)
    except PARSE_ERRORS:
        raise ValueError("it is damaged") from None
    if not any(member.name == name for member in mesh.members):
        raise ValueError(f'it does not list the node "{name}"')
    cidr = IPv4Network(mesh.cidr)
    for member in mesh.members:
        _mesh_address(member, cidr)


def _mesh_address(member: pb.Member, cidr: IPv4Network) -> IPv4Address:
    address = IPv4Address(member.address)
    if address not in cidr or int(address) % 2:
        raise ValueError(f"the mesh address {address} of {member.name} is not an even address in {cidr}")
    return address


def _unique_addresses(
    mesh: pb.Mesh, topology: Topology, on_mesh_address: Collection[str]
) -> Iterator[tuple[str, Ip]]:
    """Yields each machine's name and own address, unless several machines claim that address.

    Nodes that are not members, such as revoked ones, are included, so that packets to them are dropped.
    """
    members = {member.name: member.local_address for member in mesh.members}
    claimed = set(members.values())
    texts = {node.name: node.address for node in topology.nodes.values() if node.address not in claimed}
    texts |= members
    addresses = {name: parse_ip(text) for name, text in texts.items() if name not in on_mesh_address}
    counts = Counter(addresses.values())
    return ((name, ip) for name, ip in addresses.items() if ip is not None and counts[ip] == 1)


def _pod_cidrs(node: wire.NodeNetwork, cluster_cidrs: Sequence[IpNetwork]) -> list[IpNetwork]:
    """Returns the node's pod CIDRs that lie within the cluster's, so that no other traffic is diverted."""
    return [
        cidr
        for cidr in (ip_network(text, strict=False) for text in node.pod_cidrs)
        if any(cidr.network_address in each and each.prefixlen <= cidr.prefixlen for each in cluster_cidrs)
    ]


def _valid_key(key: bytes) -> bytes:
    return key if len(key) == KEY_BYTES else b""


def _endpoints(member: pb.Member, is_same_site: bool, interface: Interface) -> tuple[Endpoint, ...]:
    local = parse_ip(member.local_address)
    at_local = [Endpoint(local, MESH_PORT)] if local is not None and local != interface.ip else []
    if is_same_site:
        # A path through the router's public address would fail together with the internet connection.
        return tuple(at_local)
    endpoints = [each for each in map(Endpoint.parse, member.endpoints) if each is not None]
    # A user may have assigned the machines of one network to different sites.
    endpoints += [each for each in at_local if not is_private(each.ip) or each.ip in interface.network]
    # Routers may connect the private networks of two sites. That is only a last resort, because trying an
    # address that is usually unreachable would slow hole punching down.
    if not endpoints and not member.endpoints:
        return tuple(at_local)
    return tuple(dict.fromkeys(endpoints))
