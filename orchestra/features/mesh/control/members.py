"""Decides which machines are members of the mesh, and what each agent is told about them.

It does no I/O. A machine becomes a member when its agent is connected while the cluster needs a mesh, or by
an invitation. It stays one while it is offline, and is removed when its credentials are revoked or its Node
is deleted.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.features.mesh.control.placement import Location, is_same_lan, valid_endpoint
from orchestra.linux.ip import IpNetwork
from orchestra.objects.network import sites
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as pb

_KEY_BYTES: Final = 32
# A deleted Node's agent registers again. If it needs the mesh for that, it stays a member for this long.
REGISTER_AGAIN_SECONDS: Final = 30
# A wider network than this, by IP version, is not believed: it would make all other sites overlap.
_PREFIX_MIN: Final = {4: 8, 6: 48}


class Connected(NamedTuple):
    """An agent that has a session with the leader."""

    # The agent's `Uplink.mesh_keys`.
    keys: bytes
    # Whether it has authenticated with a node's certificate.
    has_certificate: bool
    # The IP address from which its connection arrives.
    source: str


class Facts(NamedTuple):
    """The state of the cluster from which the members follow."""

    encryption: str
    # By node: its site and the evidence about it.
    nodes: Mapping[str, tuple[str, Location]]
    connected: Mapping[str, Connected]
    # By node: the IDs of its credentials.
    credentials: Mapping[str, Collection[str]]
    # The names and IP addresses of the masters.
    masters: Collection[str]
    now_seconds: int


def parse_keys(encoded: bytes) -> mesh.Keys | None:
    """Returns the keys in an `Uplink.mesh_keys`, or None if they are missing or invalid."""
    try:
        keys = mesh.Keys.FromString(encoded)
    except PARSE_ERRORS:
        return None
    both = {keys.current, keys.next}
    if len(both) != 2 or any(len(key) != _KEY_BYTES or not any(key) for key in both):
        return None
    return mesh.Keys(current=keys.current, next=keys.next)


def key_owners(stored: pb.StoredMesh) -> dict[bytes, str]:
    """Returns the name of the member that has each key."""
    members = (each.member for each in stored.members if each.member.HasField("keys"))
    return {key: member.name for member in members for key in (member.keys.current, member.keys.next)}


def other_owner(keys: mesh.Keys, name: str, owners: Mapping[bytes, str]) -> str:
    """Returns the name of another member that has one of these keys, or ""."""
    return next((owners[key] for key in (keys.current, keys.next) if owners.get(key, name) != name), "")


def choose_range(used: Iterable[IpNetwork]) -> IPv4Network | None:
    """Returns the first range for mesh addresses that overlaps none of the given networks, or None."""
    networks = [each for each in used if each.prefixlen >= _PREFIX_MIN[each.version]]
    candidates = [f"10.{number}.0.0/16" for number in range(95, 79, -1)]
    # For machines whose network is all of 10.0.0.0/8.
    candidates += ["172.19.0.0/16", "100.79.0.0/16"]
    return next(
        (each for each in map(IPv4Network, candidates) if not any(map(each.overlaps, networks))), None
    )


def free_address(name: str, cidr: IPv4Network, taken: Collection[str]) -> str:
    """Returns an unused even address in the lower half of the range.

    The search begins at a hash of the name, so that a machine gets the same address again after its Node was
    deleted or a backup was restored. `parse_mesh_cidr` ensures that there is room for all members.
    """
    # Slot 0 would be the range's own address.
    slots = cidr.num_addresses // 4 - 1
    first = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4])
    addresses = (str(cidr[2 * (1 + (first + step) % slots)]) for step in range(slots))
    return next(each for each in addresses if each not in taken)


def endpoints_of(location: Location) -> list[str]:
    """Returns the addresses at which other sites may reach a machine, the most reliable first."""
    address = location.address
    own = "" if address is None or sites.is_private(address) else str(address)
    found = [location.endpoint, valid_endpoint(own)]
    host, _, port = location.endpoint.rpartition(":")
    if sites.is_dns_name(host) and location.public:
        # For a peer that cannot resolve the name.
        found.append(host_port(location.public, int(port)))
    found.append(valid_endpoint(location.public))
    return list(dict.fromkeys(filter(None, found)))


def describe(entry: pb.StoredMember, site: str, location: Location) -> None:
    """Sets the fields of a member that follow from where it is."""
    entry.uplink = location.encode()
    entry.member.site = site
    entry.member.local_address = str(location.address or "")
    entry.member.endpoints[:] = endpoints_of(location)


def is_on_master(member: mesh.Member, masters: Collection[str]) -> bool:
    """Whether a master runs on a member's machine. `masters` are the masters' names and addresses."""
    # The own address of a member in an overlapping range may be that of a master at another site.
    address = member.address if member.uses_mesh_address else member.local_address
    return member.name in masters or address in masters


def _stays(entry: pb.StoredMember, facts: Facts) -> bool:
    """Whether a machine remains a member. It also starts or ends the member's wait for a registration."""
    name = entry.member.name
    if entry.credentials and not set(entry.credentials) & set(facts.credentials.get(name, ())):
        return False
    if entry.is_invited and name not in facts.connected:
        return facts.now_seconds < entry.expires_seconds
    if name in facts.nodes:
        entry.is_invited = False
        entry.expires_seconds = 0
        return True
    # Without its member, the other sites would lose that master.
    if is_on_master(entry.member, facts.masters):
        return True
    if entry.connects_through_mesh and not entry.expires_seconds:
        entry.expires_seconds = facts.now_seconds + REGISTER_AGAIN_SECONDS
    return facts.now_seconds < entry.expires_seconds


def plan(stored: pb.StoredMesh, facts: Facts) -> pb.StoredMesh | None:
    """Returns the mesh as it should be, or None if the cluster needs none. `stored.cidr` must be set."""
    if facts.encryption == sites.OFF:
        return None
    before = pb.StoredMesh()
    before.CopyFrom(stored)
    entries = {each.member.name: each for each in before.members if _stays(each, facts)}
    if not _is_needed(entries, facts):
        return None
    owners = key_owners(stored)
    addresses = {each.member.address for each in stored.members}
    for name, connected in sorted(facts.connected.items()):
        credentials = sorted(facts.credentials.get(name, ()))
        is_revoked = connected.has_certificate and not credentials
        if name not in facts.nodes or is_revoked:
            continue
        if name not in entries:
            if len(addresses) >= sites.MESH_MEMBERS_MAX:
                continue
            address = free_address(name, IPv4Network(stored.cidr), addresses)
            addresses.add(address)
            entries[name] = pb.StoredMember(member=mesh.Member(name=name, address=address))
        entry = entries[name]
        entry.credentials[:] = credentials
        entry.connects_through_mesh = connected.source in addresses
        keys = parse_keys(connected.keys)
        # WireGuard identifies a peer by its key, so a copied key would divert another member's traffic.
        if keys is not None and not other_owner(keys, name, owners):
            entry.member.keys.CopyFrom(keys)
            owners |= {keys.current: name, keys.next: name}
    for name, entry in entries.items():
        if name in facts.nodes and not entry.is_invited:
            describe(entry, *facts.nodes[name])
    members = [entries[name] for name in sorted(entries)]
    _mark_overlaps(members)
    return pb.StoredMesh(cidr=stored.cidr, members=members, key_generation=stored.key_generation)


def _is_needed(entries: Mapping[str, pb.StoredMember], facts: Facts) -> bool:
    all_sites = {site for site, _ in facts.nodes.values()}
    all_sites |= {each.member.site for name, each in entries.items() if name not in facts.nodes}
    # A master may advertise the mesh address of a member that uses it as its InternalIP.
    is_in_use = any(each.is_invited or each.member.uses_mesh_address for each in entries.values())
    # `orchestra fleet` moves a master there before the overlapping site joins, which may never happen.
    is_in_use |= any(each.member.address in facts.masters for each in entries.values())
    return facts.encryption == sites.ALL or len(all_sites) > 1 or is_in_use


def _mark_overlaps(members: Sequence[pb.StoredMember]) -> None:
    """Sets `uses_mesh_address` on both members if one's address lies in the network of one at another site.

    The flag is never cleared, because it changes the node's InternalIP.
    """
    # Members with the same site, network and evidence are compared as one group.
    groups: dict[tuple[str, IpNetwork, str, str], list[tuple[mesh.Member, Location]]] = {}
    for entry in members:
        location = Location.decode(entry.uplink)
        network = location.network
        if network is None or network.is_loopback or network.prefixlen < _PREFIX_MIN[network.version]:
            continue
        if sites.is_private(network[0]):
            key = entry.member.site, network, location.router, location.outside
            groups.setdefault(key, []).append((entry.member, location))
    for (site, network, *_), residents in groups.items():
        for (other_site, other_network, *_), others in groups.items():
            if site == other_site or not network.overlaps(other_network):
                continue
            # A user may divide one LAN into several sites.
            if is_same_lan(residents[0][1], others[0][1]):
                continue
            inside = [member for member, at in others if at.address is not None and at.address in network]
            if inside:
                for member in (*inside, *(member for member, _ in residents)):
                    member.uses_mesh_address = True


def message_of(stored: pb.StoredMesh, control_ports: Iterable[int]) -> mesh.Mesh:
    """Returns the message for the agents."""
    return mesh.Mesh(
        cidr=stored.cidr,
        members=[each.member for each in stored.members],
        control_ports=sorted(set(control_ports)),
        key_generation=stored.key_generation,
    )
