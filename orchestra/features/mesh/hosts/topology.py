"""Decides, without I/O, how the hosts of a fleet reach each other, before `orchestra fleet up` changes them.

Hosts on one LAN are recognized by their facts alone. If there are several LANs, `survey.py` sends the packets
that `plan_probes` lists, and `locate` evaluates the answers. Hosts are identified by their index in the list.

A "member" is a host whose agent can run the mesh. A "hub" is a member whose WireGuard port can be reached
from other sites. Every mesh needs one.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from itertools import combinations
from typing import Final, NamedTuple

from orchestra.base.addresses import host_and_port
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import open_port_remedy
from orchestra.hosts.doctor.purpose import WIREGUARD_PORT, MachinePurpose, RolePort
from orchestra.hosts.fleet.plans import Place
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.network.sites import is_dns_name, is_public, network_with, parse_endpoint, public_host
from orchestra.objects.problems.problem import Problem, Severity, abbreviate_names

# How many LANs test each public address, and how many private LANs are tested by all others. This keeps the
# number of probes linear in the number of hosts.
_LANS_MAX: Final = 8


class SurveyedHost(NamedTuple):
    """What is known about a host before any probe is sent."""

    name: str
    # The machine's address on its own network.
    address: str
    facts: MachineFacts
    purpose: MachinePurpose
    # The inventory's `site` and `public-address`, or "".
    site_label: str = ""
    given_address: str = ""
    # The IP address that SSH has dialled, and whether that was at SSH's standard port.
    dialled_address: str = ""
    is_standard_port: bool = True
    # The public address that an earlier command has detected.
    detected_address: str = ""
    # The address that the host's master advertises, if it has joined the cluster.
    advertised: str = ""

    @property
    def is_member(self) -> bool:
        return self.purpose.has_pod_network

    @property
    def is_new(self) -> bool:
        """Whether the host lacks one of its roles. Only such a host is stopped by a fatal problem."""
        return bool(self.purpose.roles - self.purpose.installed)

    @property
    def lan(self) -> IPv4Network | None:
        """The private network that the machine is on, if there is one."""
        return None if is_public(self.address) else network_with(self.address, self.facts.networks)

    @property
    def ports(self) -> list[RolePort]:
        """The ports on which the host listens for probes, if they are free."""
        return [WIREGUARD_PORT, *self.purpose.ports_to_be_bound]


class Probe(NamedTuple):
    """A packet from one host to an address at which another host, or the same one, may be."""

    source: int
    target: int
    address: str
    # The port on which the target listens, and the number to dial. They differ if a router translates it.
    port: RolePort
    number: int


# For each probe that was sent: the source address that the target has seen, or "" if it has not answered.
Answers = Mapping[Probe, str]


def node_address(facts: MachineFacts, masters: Iterable[MachineFacts]) -> str:
    """Returns the address that a machine's agent will take, which its master must advertise too.

    If a master is on the IPv6 internet, a machine behind NAT takes IPv4, even if SSH has dialled it by IPv6.
    """

    def is_behind_nat(machine: MachineFacts) -> bool:
        return "." in machine.default_address and not is_public(machine.default_address)

    def has_public_ipv6(machine: MachineFacts) -> bool:
        return ":" in machine.address and is_public(machine.address)

    has_ipv6_master = any(has_public_ipv6(each) and not is_behind_nat(each) for each in masters)
    takes_ipv4 = has_ipv6_master and has_public_ipv6(facts) and is_behind_nat(facts)
    return facts.default_address if takes_ipv4 else facts.address


def _groups(count: int, pairs: Iterable[tuple[int, int]]) -> list[int]:
    """Returns, for each index, the lowest index that the pairs connect it with."""
    parent = list(range(count))

    def root(index: int) -> int:
        while parent[index] != index:
            parent[index] = parent[parent[index]]
            index = parent[index]
        return index

    for pair in pairs:
        low, high = sorted(map(root, pair))
        parent[high] = low
    return [root(index) for index in range(count)]


def group_by_lan(hosts: Sequence[SurveyedHost]) -> list[int]:
    """Returns, for each host, the index of the first host that is known to share its site."""
    has_mesh = any(host.facts.is_in_mesh for host in hosts)
    first: dict[tuple[object, ...], int] = {}
    pairs = []
    for index, host in enumerate(hosts):
        facts = host.facts
        lan = host.lan
        keys: list[tuple[object, ...]] = []
        if host.site_label:
            keys.append(("label", host.site_label))
        if lan is not None and facts.router_mac:
            keys.append(("router", lan, facts.router_mac, host.site_label))
        # A machine may not know its router's MAC address if SSH has not come through that router.
        if lan is not None and network_with(facts.ssh_client, [lan]) and _is_direct(host):
            keys.append(("ssh", lan, facts.ssh_client, host.site_label))
        # The nodes of a cluster without a mesh reach each other directly.
        if AGENT in host.purpose.installed and not has_mesh:
            keys.append(("cluster",))
        pairs += [(first.setdefault(key, index), index) for key in keys]
    return _groups(len(hosts), pairs)


def _is_direct(host: SurveyedHost) -> bool:
    """Whether SSH has dialled the machine's own address, and not that of a router or of a tunnel."""
    return host.dialled_address in host.facts.addresses


def _outside_address(host: SurveyedHost) -> str:
    """Returns the HOST or HOST:PORT at which other sites may reach a host, or "" if none is known."""
    if host.given_address:
        return host.given_address
    if is_public(host.address):
        return host.address
    return host.dialled_address if is_public(host.dialled_address) else host.detected_address


def _may_advertise(host: SurveyedHost, outside: str) -> bool:
    """Whether a host's new master may advertise its public IP address or DNS name.

    The address behind a name may change at any time. The mesh follows that, and leads to the master's own.
    """
    return not (is_dns_name(outside) and host.is_member)


def plan_probes(hosts: Sequence[SurveyedHost], lans: Sequence[int]) -> list[Probe]:
    """Returns the probes that show which LANs are connected, and which public addresses work."""
    # One host stands for each LAN: a new one if possible, because more of its ports are free.
    delegates = {lans[index]: index for index in sorted(range(len(hosts)), key=lambda at: hosts[at].is_new)}
    private = [index for index in delegates.values() if not is_public(hosts[index].address)]
    probes = [
        Probe(source, target, hosts[target].address, port, port.number)
        for target in private[-_LANS_MAX:]
        for source in private
        if source != target
        for port in hosts[target].ports
    ]
    for target, host in enumerate(hosts):
        outside = _outside_address(host)
        if not outside:
            continue
        address, number = host_and_port(parse_endpoint(outside))
        sources = [index for lan, index in delegates.items() if lan != lans[target]][:_LANS_MAX]
        probes += [Probe(source, target, address, WIREGUARD_PORT, int(number)) for source in sources]
        is_new_master = MASTER in host.purpose.roles - host.purpose.installed
        if address != host.address and is_new_master and _may_advertise(host, address):
            # The host's own pods must reach its master too, which needs a router that turns packets back.
            callers = [*sources[:1], target] if host.is_member else sources[:1]
            ports = (host.purpose.api_port, host.purpose.peer_port)
            probes += [Probe(at, target, address, port, port.number) for at in callers for port in ports]
    return probes


def locate(hosts: Sequence[SurveyedHost], lans: Sequence[int], answers: Answers) -> list[Place]:
    """Returns the place of each host."""
    # Two LANs are one site if a packet between their private addresses has arrived without NAT.
    routed = [
        (probe.source, probe.target)
        for probe, seen in answers.items()
        if seen in hosts[probe.source].facts.addresses
        and not is_public(probe.address)
        and not is_public(seen)
    ]
    sites = _groups(len(hosts), [*enumerate(lans), *routed])
    if len(set(sites)) == 1:
        return [Place(detected_address=host.detected_address) for host in hosts]
    outside_answers: dict[int, dict[Probe, str]] = {index: {} for index in range(len(hosts))}
    for probe, seen in answers.items():
        if is_public(probe.address) or probe.address != hosts[probe.target].address:
            outside_answers[probe.target][probe] = seen
    networks = {(sites[index], host.lan) for index, host in enumerate(hosts) if host.is_member and host.lan}
    overlapping = {
        each for pair in combinations(networks, 2) if _overlap(*pair[0], *pair[1]) for each in pair
    }
    return [
        _place(host, sites[index], outside_answers[index], (sites[index], host.lan) in overlapping)
        for index, host in enumerate(hosts)
    ]


def _overlap(site: int, lan: IPv4Network | None, other_site: int, other_lan: IPv4Network | None) -> bool:
    return site != other_site and lan is not None and other_lan is not None and lan.overlaps(other_lan)


def _place(host: SurveyedHost, site: int, answers: Answers, overlaps: bool) -> Place:
    """Returns the place of one host. `answers` are those of the probes to its public address."""
    outside = _outside_address(host)
    tunnel = [seen for probe, seen in answers.items() if probe.port == WIREGUARD_PORT]
    master = [seen for probe, seen in answers.items() if probe.port != WIREGUARD_PORT]
    is_guessed = outside not in (host.given_address, host.address)
    if is_guessed and outside != host.detected_address:
        # SSH may have dialled a router that forwards only one port. If WireGuard has its port already, the
        # address cannot be tested.
        is_plausible = host.is_standard_port and not tunnel and (host.detected_address or host.is_new)
        if not (any(answers.values()) or is_plausible):
            outside = host.detected_address
    public = public_host(outside) if outside else ""
    if host.advertised:
        is_followed = host.advertised in (public, host.detected_address)
        master_address = public if is_followed else ""
    elif MASTER in host.purpose.roles and (all(master) or not host.is_member):
        master_address = public if _may_advertise(host, public) else ""
    else:
        master_address = ""
    return Place(
        site=site,
        detected_address=outside if is_guessed else "",
        master_address=master_address,
        is_hub=bool(outside) and host.is_member and (any(tunnel) or not tunnel),
        overlaps=overlaps,
    )


def needs_mesh(hosts: Sequence[SurveyedHost], places: Sequence[Place]) -> bool:
    """Whether the nodes are at several sites."""
    members = [(host, place) for host, place in zip(hosts, places, strict=True) if host.is_member]
    labels = {host.site_label for host, _ in members if host.site_label}
    return len(labels) > 1 or len({place.site for _, place in members}) > 1


def site_problems(
    hosts: Sequence[SurveyedHost], places: Sequence[Place], answers: Answers
) -> Iterator[tuple[int, Problem]]:
    """Yields the problems that would leave hosts unconnected, each with the index of a host."""
    if len({place.site for place in places}) == 1:
        return
    new_hosts = [index for index, host in enumerate(hosts) if host.is_new]
    for index, problem in (*_hub_problems(hosts, places, answers), *_master_problems(hosts, places)):
        # An installed host keeps running whatever its problems are. The new hosts must not join then.
        if problem.is_fatal and new_hosts and index not in new_hosts:
            yield from ((each, problem) for each in new_hosts)
        else:
            yield index, problem


def _hub_problems(
    hosts: Sequence[SurveyedHost], places: Sequence[Place], answers: Answers
) -> Iterator[tuple[int, Problem]]:
    """Yields the blocked WireGuard ports. They are fatal if they leave the sites unconnected."""
    members = [index for index, host in enumerate(hosts) if host.is_member]
    sites = {places[index].site for index in members}
    if len(sites) < 2:
        return
    failed: dict[int, list[Probe]] = {}
    for probe, seen in answers.items():
        host = hosts[probe.target]
        is_outside = is_public(probe.address) or probe.address != host.address
        is_between_sites = places[probe.source].site in sites - {places[probe.target].site}
        if not seen and probe.port == WIREGUARD_PORT and host.is_member and is_outside and is_between_sites:
            failed.setdefault(probe.target, []).append(probe)
    links = [
        (site, places[hub].site)
        for hub in members
        if places[hub].is_hub
        for site in sites - {places[probe.source].site for probe in failed.get(hub, ())}
    ]
    components = _groups(len(hosts), links)
    is_split = len({components[site] for site in sites}) > 1
    # An address that SSH has dialled at another port is probably a router's, and not worth a problem.
    certain = [index for index in failed if _has_certain_address(hosts[index], places[index])]
    likely = [index for index in failed if hosts[index].is_standard_port]
    blocked = (certain or likely) if is_split else certain
    for index in blocked:
        yield index, _blocked_hub_problem(hosts, failed[index], is_fatal=is_split)
    if is_split and not blocked:
        names = (
            abbreviate_names([hosts[at].name for at in members if places[at].site == site])
            for site in sorted(sites)
        )
        cause = (
            f"the hosts are at {len(sites)} sites ({'; '.join(names)}), and none of them can be reached from "
            "another site"
        )
        remedy = (
            f"add a host with a public address, or make a router forward {WIREGUARD_PORT} to a host, and "
            "give that host a `public-address` in the inventory. If they share a private network, give them "
            "one `site`"
        )
        yield members[0], Problem("machine/sites/no-public-host", Severity.FATAL, cause, remedy)


def _has_certain_address(host: SurveyedHost, place: Place) -> bool:
    return bool(host.given_address or is_public(host.address) or place.detected_address)


def _blocked_hub_problem(
    hosts: Sequence[SurveyedHost], probes: Sequence[Probe], *, is_fatal: bool
) -> Problem:
    target = hosts[probes[0].target]
    port = WIREGUARD_PORT._replace(number=probes[0].number)
    callers = abbreviate_names([hosts[probe.source].name for probe in probes])
    cause = f"{callers} cannot reach {port} of {target.name} at {probes[0].address}, which {port.use} needs"
    if not is_fatal:
        cause += " for a direct path"
    return Problem(
        f"machine/firewall/{port.number}",
        Severity.FATAL if is_fatal else Severity.WARNING,
        cause,
        open_port_remedy(target.facts.firewalls, port, target.name),
    )


def _master_problems(hosts: Sequence[SurveyedHost], places: Sequence[Place]) -> Iterator[tuple[int, Problem]]:
    """Yields a problem for each host that is outside of the mesh, and needs it to or from a master."""
    masters = [index for index, host in enumerate(hosts) if MASTER in host.purpose.roles]

    def is_reached(master: int, source: int) -> bool:
        place = places[master]
        return bool(place.master_address) or (place.site == places[source].site and not place.overlaps)

    for index, host in enumerate(hosts):
        if host.is_member:
            continue
        unreachable = [hosts[at].name for at in masters if at != index and not is_reached(at, index)]
        callers = [each.name for at, each in enumerate(hosts) if at != index and not is_reached(index, at)]
        if unreachable:
            cause = f"{host.name} reaches the master of {abbreviate_names(unreachable)} only through the mesh"
        elif callers and index in masters:
            cause = (
                f"the master of {host.name} is reached by {abbreviate_names(callers)} only through the mesh"
            )
        else:
            continue
        if AGENT in host.purpose.roles:
            remedy = f"take `network: host` out of the agent's flags of {host.name}"
        else:
            remedy = (
                f"give {host.name} the role agent too; `orchestra cordon {host.name}` then keeps pods off it"
            )
        yield (
            index,
            Problem(
                "machine/sites/master-without-agent",
                Severity.FATAL,
                f"{cause}, which only an agent with a pod network runs",
                remedy,
            ),
        )


def masters_at_other_sites(hosts: Sequence[SurveyedHost], places: Sequence[Place]) -> list[str]:
    """Returns the new masters at sites without a master. In a new cluster, those outside the main site."""
    masters = [each for each in zip(hosts, places, strict=True) if MASTER in each[0].purpose.roles]

    def at_site_of(host: SurveyedHost, place: Place) -> set[str]:
        return {
            other.name
            for other, other_place in masters
            if other_place.site == place.site and len({host.site_label, other.site_label} - {""}) < 2
        }

    joined = {host.name for host, _ in masters if MASTER in host.purpose.installed}
    if masters and not joined:
        main = max(masters, key=lambda each: (len(at_site_of(*each)), not each[1].is_hub))
        joined = {main[0].name}
    return [host.name for host, place in masters if joined.isdisjoint(at_site_of(host, place))]
