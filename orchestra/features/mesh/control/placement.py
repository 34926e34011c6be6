"""Decides to which site a node belongs. It does no I/O.

Nodes of one site exchange unencrypted packets. So in doubt a node gets a site of its own, which only costs
the encryption. The evidence is the agent's `Uplink` message and the addresses of its connection to a master.
It is kept in the Node's annotation orchestra.dev/uplink, so that later nodes can be compared with it.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterator
from ipaddress import ip_address, ip_interface
from itertools import count
from typing import Final, NamedTuple

from orchestra.aio.rpc.arrival import Arrival
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.exposure.nodes import OPEN_NAT
from orchestra.objects.names import label_value
from orchestra.objects.network.sites import (
    DEFAULT_SITE,
    SITE_LABEL,
    UPLINK_ANNOTATION,
    is_dns_name,
    is_private,
    parse_endpoint,
)
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# The value of `Location.masters` for those masters. They replicate over one private network.
PRIVATE_MASTERS: Final = "private"
# A label's value has at most 63 characters. This leaves room for a number.
_SITE_NAME_CHARS_MAX: Final = 56
_MAC_BYTES: Final = 6
# The longest part of the annotation is an endpoint with a DNS name.
_WORD_CHARS_MAX: Final = 280


class Location(NamedTuple):
    """The evidence about where a machine is. An empty field is unknown. No field contains a space."""

    # The site that the masters have chosen. The label orchestra.dev/site differs if a user has set it.
    site: str = ""
    # The machine's address with its prefix length, such as 192.168.1.10/24.
    interface: str = ""
    # The MAC address of its router, in hexadecimal.
    router: str = ""
    # The public IP address from which its connections arrive.
    public: str = ""
    # The agent's flag --public-address, as IP:PORT or NAME:PORT.
    endpoint: str = ""
    # Set if the machine shares a site with a master: that master's public address, or PRIVATE_MASTERS.
    masters: str = ""
    # OPEN_NAT or GUEST_NAT, which holds until the machine moves.
    nat: str = ""

    def encode(self) -> str:
        """Returns the value of the annotation, such as "site=home interface=192.168.1.10/24"."""
        return " ".join(f"{name}={value}" for name, value in self._asdict().items() if value)

    @classmethod
    def decode(cls, text: str) -> "Location":
        """Parses the annotation. A node can edit its own Node, so invalid parts are skipped."""
        pairs = (word[:_WORD_CHARS_MAX].partition("=") for word in text.split()[:16])
        found = cls(**{name: value for name, _, value in pairs if name in cls._fields})
        return found._replace(
            # The masters copy the site into the Node's label.
            site="" if label_value(found.site) else found.site,
            interface=_valid_interface(found.interface),
            public=str(_ip(found.public) or ""),
            endpoint=valid_endpoint(found.endpoint),
        )

    @property
    def address(self) -> Ip | None:
        return ip_interface(self.interface).ip if self.interface else None

    @property
    def network(self) -> IpNetwork | None:
        return ip_interface(self.interface).network if self.interface else None

    @property
    def outside(self) -> str:
        """Identifies the machine's network as others see it, to tell apart networks with the same range."""
        address = self.address
        if address is not None and not is_private(address):
            # A public IPv6 prefix is one LAN. A hoster shares a public IPv4 subnet among its customers.
            return str(address if address.version == 4 else self.network)
        if ":" in self.public:
            # Each machine of a LAN has public IPv6 addresses of its own.
            return str(ip_interface(f"{self.public}/64").network)
        host = self.endpoint.rpartition(":")[0].strip("[]")
        # A name cannot be compared with the public addresses of the network's other machines.
        return self.public or ("" if is_dns_name(host) else host) or self.masters


def _ip(text: str) -> Ip | None:
    try:
        return None if "%" in text else ip_address(text)
    except ValueError:
        return None


def _valid_interface(text: str) -> str:
    try:
        return str(ip_interface(text)) if text and "%" not in text else ""
    except ValueError:
        return ""


def valid_endpoint(text: str) -> str:
    """Returns HOST or HOST:PORT as HOST:PORT, or "" if it is invalid."""
    try:
        return parse_endpoint(text) if text else ""
    except ValueError:
        return ""


def location_of(node: core.Node) -> Location:
    """Returns the evidence that is stored in a Node."""
    return Location.decode(node.metadata.annotations.get(UPLINK_ANNOTATION, ""))


def site_of(node: core.Node) -> str:
    """Returns a node's site, or "" if it has none. Without the label, the masters' choice applies."""
    label = node.metadata.labels.get(SITE_LABEL)
    if label or UPLINK_ANNOTATION not in node.metadata.annotations:
        return label or ""
    return location_of(node).site


def observe(
    uplink: agent.Uplink,
    arrival: Arrival,
    masters: Collection[str],
    mesh: IpNetwork | None,
    *,
    is_on_leader: bool = False,
) -> Location:
    """Returns the evidence from an agent's message and its connection.

    `masters` are the IP addresses that the masters advertise, and `mesh` is the range of the mesh addresses.
    `is_on_leader` says that the agent is known to run on the machine of the leading master.
    """
    seen = Location(
        interface=_valid_interface(uplink.interface),
        router=uplink.router_mac.hex() if len(uplink.router_mac) == _MAC_BYTES else "",
        endpoint=valid_endpoint(uplink.public_address),
        nat=OPEN_NAT if uplink.is_in_cloud else "",
    )
    source = _ip(arrival.source)
    # The gRPC engine grpcio does not know the destination.
    destination = _ip(arrival.destination)
    if source is None:
        return seen
    if seen.address is not None and seen.address.is_loopback and not source.is_loopback:
        # An agent that has started without a network still reports 127.0.0.1, which is no evidence.
        seen = seen._replace(interface="")
    if mesh is not None and source in mesh:
        return seen
    is_local = source == destination or source.is_loopback
    if uplink.has_full_tunnel and not is_local and (seen.network is None or source not in seen.network):
        # The source is that of the VPN, which may be anywhere.
        return seen
    if not is_private(source):
        seen = seen._replace(public=str(source))
    if (
        (is_local or arrival.source in masters)
        and not is_on_leader
        and _may_be_proxied(seen, arrival, masters)
    ):
        # Another source may still be the machine's own public address, behind the same NAT as a master.
        return seen._replace(public="") if is_local else seen
    if not is_local:
        if seen.public and arrival.source in masters:
            return seen._replace(masters=arrival.source)
        if not _is_private_path(seen, source, destination or source):
            return seen
    return seen._replace(masters=_masters_network(arrival, masters))


def _may_be_proxied(seen: Location, arrival: Arrival, masters: Collection[str]) -> bool:
    """Whether a connection from a master's machine may belong to a machine anywhere else.

    A reverse proxy or an SSH tunnel has that effect, so the connection says nothing about the machine's site.
    The nodes of one LAN behind such a proxy still get one site, because they have the same subnet and router.
    """
    address = seen.address
    network = seen.network
    if address is None or network is None or address.is_loopback:
        return False
    of_masters = [ip for ip in map(_ip, (*masters, arrival.source, arrival.destination)) if ip is not None]
    if address in of_masters:
        return False
    # Without a router, only a master's address in the subnet shows that several machines share a LAN.
    return bool(seen.router) or not any(is_private(ip) and ip in network for ip in of_masters)


def hides_its_network(uplink: agent.Uplink, arrival: Arrival, masters: Collection[str]) -> bool:
    """Whether neither an agent's address nor its connection shows a network, as through `ssh -L`."""
    address = Location(interface=_valid_interface(uplink.interface)).address
    return address is not None and address.is_loopback and (arrival.is_local or arrival.source in masters)


def _is_private_path(seen: Location, source: Ip, destination: Ip) -> bool:
    """Whether a machine has reached the master over a private network, without NAT."""
    network = seen.network
    if network is not None and network.version == 6 and source in network and destination in network:
        return True
    if not is_private(source) or not is_private(destination):
        return False
    # Another source in the machine's own network is a load balancer, or a router with hairpin NAT.
    return network is None or source in network


def _masters_network(arrival: Arrival, masters: Collection[str]) -> str:
    """Returns the value of `Location.masters` for the master that has accepted a connection."""
    public = [str(ip) for ip in map(_ip, masters) if ip is not None and not is_private(ip)]
    if arrival.destination in public:
        return arrival.destination
    if not public or arrival.destination in masters:
        return PRIVATE_MASTERS
    return public[0] if len(masters) == 1 else f"master:{arrival.master}"


def is_same_lan(first: Location, second: Location) -> bool:
    """Whether two machines are on one local network."""
    return (
        first.network is not None
        and (first.network, first.router) == (second.network, second.router)
        and (
            _is_compatible(first.router, first.outside, second.outside)
            or "" != first.masters == second.masters
        )
    )


def _is_compatible(router: str, outside: str, other_outside: str) -> bool:
    """Whether two networks with the same range and router are one. Clouds reuse both for all customers."""
    if outside and other_outside:
        return outside == other_outside
    return bool(router)


def has_moved(before: Location, now: Location) -> bool:
    """Whether a machine is on another network than before.

    A new address in the same network, a new public address, or a new router alone is no move.
    """
    if before.network is None or now.network is None:
        return False
    if before.router and before.router == now.router:
        return False
    if before.network != now.network:
        return True
    return bool(before.router and now.router) and (not now.outside or now.outside != before.outside)


def is_outdated(arrival: Arrival, former_interface: str, interface: str) -> bool:
    """Whether a connection was made from a machine's former address, and so is no evidence any more."""
    source = _ip(arrival.source)
    if source is None or source.is_loopback or arrival.source == arrival.destination:
        return False
    former = _ip(former_interface.partition("/")[0])
    # An agent may connect a moment before it notices the address from which it does so.
    if former is None or former.is_loopback:
        return False
    return _ip(interface.partition("/")[0]) not in (former, source)


def updated(before: Location, now: Location) -> Location:
    """Returns the evidence about a machine that has not moved. It keeps what the new evidence lacks."""
    return before._replace(
        interface=now.interface or before.interface,
        router=now.router or before.router,
        public=now.public or before.public,
        endpoint=now.endpoint,
        masters=before.masters or now.masters,
        nat=before.nat or now.nat,
    )


class SiteIndex:
    """The known machines, indexed so that the cost of a decision does not grow with their number."""

    def __init__(self) -> None:
        # By name: the machine's site and its evidence.
        self.machines: dict[str, tuple[str, Location]] = {}
        # The number of machines at each site.
        self.sizes = Counter[str]()
        # By (network, router), and by `Location.masters`: the number of machines with each (site, outside).
        self._groups: dict[Hashable, Counter[tuple[str, str]]] = {}

    def put(self, name: str, site: str, location: Location) -> None:
        """Adds or replaces a machine. With an empty site, it removes the machine."""
        if name in self.machines:
            self._count(*self.machines.pop(name), -1)
        if site:
            self.machines[name] = site, location
            self._count(site, location, 1)

    def _count(self, site: str, location: Location, change: int) -> None:
        self.sizes[site] += change
        if not self.sizes[site]:
            del self.sizes[site]
        entry = site, location.outside
        for key in ((location.network, location.router), location.masters):
            group = self._groups.setdefault(key, Counter())
            group[entry] += change
            if not group[entry]:
                del group[entry]
            if not group:
                del self._groups[key]

    def choose(self, name: str, seen: Location, arrival: Arrival, gateway_site: str, former_site: str) -> str:
        """Returns the site for a machine that is new or has moved. The index must not contain the machine.

        `gateway_site` is the site of another member from whose mesh address the connection arrives, or "".
        `former_site` is the site from which the machine has moved, or "".
        """
        if seen.network is not None:
            for site, outside in self._largest_first((seen.network, seen.router)):
                if _is_compatible(seen.router, seen.outside, outside):
                    return site
        if seen.masters:
            # The node on the master's machine knows best, because that master may be behind the mesh.
            site, of_master = self.machines.get(arrival.master, ("", Location()))
            if site and not seen.public and str(of_master.address) == arrival.destination:
                return site
            for site, _ in self._largest_first(seen.masters):
                return site
        if gateway_site:
            return gateway_site
        if seen.masters == PRIVATE_MASTERS:
            return DEFAULT_SITE
        return next(each for each in _site_names(name) if each not in self.sizes and each != former_site)

    def is_home(self, site: str) -> bool:
        """Whether a site has machines, and the internet is not known to reach any of them through NAT."""
        locations = (location for name, location in self.machines.values() if name == site)
        return site in self.sizes and not any(each.nat == OPEN_NAT for each in locations)

    def _largest_first(self, key: Hashable) -> list[tuple[str, str]]:
        group = self._groups.get(key, Counter())
        return sorted(group, key=lambda entry: (-group[entry], entry))


def _site_names(node: str) -> Iterator[str]:
    """Yields the names for a new site, which is named after its first node."""
    base = node[:_SITE_NAME_CHARS_MAX].rstrip("-.")
    if base != DEFAULT_SITE:
        yield base
    for number in count(2):
        yield f"{base}-{number}"


def write_location(node: core.Node, location: Location, *, adds_label: bool) -> bool:
    """Stores the evidence and the site in a Node, but keeps a user's label. Returns whether it changed.

    Without `adds_label`, a Node that lacks the label has its site only in the annotation.
    """
    labels = node.metadata.labels
    text = location.encode()
    label = labels.get(SITE_LABEL)
    needs_label = adds_label and not label
    if not needs_label and node.metadata.annotations.get(UPLINK_ANNOTATION) == text:
        return False
    if needs_label or label == location_of(node).site:
        labels[SITE_LABEL] = location.site
    node.metadata.annotations[UPLINK_ANNOTATION] = text
    return True
