"""The checks of `orchestra fleet up` that compare hosts with each other, before anything is installed.

They find duplicate names and addresses, clocks that differ, and ports that one host cannot reach on another.
All functions are pure: the caller tests the connections that `paths_to_probe` lists, and passes the failed
ones to `blocked_port_problems`. Hosts are identified by their index in the list `hosts`.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Address
from typing import Final, NamedTuple

from orchestra.hosts.doctor.clocks import clock_skew_problems, median_offset
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import close_port_command, open_port_remedy, saving_firewalls
from orchestra.hosts.doctor.purpose import VXLAN_PORT, MachinePurpose, RolePort
from orchestra.hosts.services.layout import AGENT, FIREWALL_RECORD, MASTER
from orchestra.objects.network.sites import is_public
from orchestra.objects.problems.problem import (
    DUPLICATE_MACHINE_ID_REMEDY,
    Problem,
    Severity,
    abbreviate_names,
)

# Creates the record of `firewall_rules.py`. The next examination begins by adding the rules.
_MANAGE_FIREWALL: Final = f'f={FIREWALL_RECORD}; mkdir -p "${{f%/*}}" && {{ [ -s $f ] || echo >$f; }}'


class ExaminedHost(NamedTuple):
    """One of the machines that are examined together."""

    name: str
    # The address at which the other hosts are to reach it, or "" if that is unknown.
    address: str
    facts: MachineFacts
    purpose: MachinePurpose
    # Hosts with the same number reach each other without NAT. The others are connected by a WireGuard mesh.
    site: int = 0
    # The public address at which other sites reach its master without the mesh, or "".
    master_address: str = ""
    # The public IP address or DNS name that NAT maps to the machine, or "".
    public_host: str = ""
    # Whether the fleet keeps rules for its machines in the host's firewall.
    has_managed_firewall: bool = False


class ProbePath(NamedTuple):
    """A connection to test, from one host to a port of another. Both hosts are given by their index."""

    source: int
    target: int
    # A port on which the target will listen.
    port: RolePort

    def address(self, hosts: Sequence[ExaminedHost]) -> str:
        """Returns the address to dial, or "" if the source reaches the target only through the mesh."""
        target = hosts[self.target]
        return target.address if hosts[self.source].site == target.site else target.master_address


def between_hosts_problems(hosts: Sequence[ExaminedHost]) -> Iterator[tuple[int, Problem]]:
    """Yields problems about duplicate names, addresses and machine ids, wrong clocks and unknown addresses.

    Each problem comes with the index of its host.
    """
    for index, first in _duplicates(hosts, (host.name for host in hosts)):
        cause = f'the name "{first.name}" is also that of the host at {first.address}'
        remedy = "give it a `name` in the inventory, or rename it: `hostnamectl set-hostname NAME`"
        yield index, Problem("machine/name/duplicate", Severity.FATAL, cause, remedy)
    for index, first in _duplicates(
        hosts, (host.address and f"{host.address} {host.site}" for host in hosts)
    ):
        cause = f"the address {first.address} is also that of {first.name}"
        remedy = "list each machine once, or give it an `address` in the inventory"
        yield index, Problem("machine/address/duplicate", Severity.FATAL, cause, remedy)
    for index, first in _duplicates(hosts, (host.facts.machine_id for host in hosts)):
        cause = f"the machine id is a copy of {first.name}'s, so DHCP may give both one address"
        yield index, Problem("machine/machine-id", Severity.WARNING, cause, DUPLICATE_MACHINE_ID_REMEDY)
    median = median_offset([host.facts.clock for host in hosts])
    reference_name = "those of the other hosts" if len(hosts) > 1 else "that of the machine that you type on"
    for index, host in enumerate(hosts):
        is_master = MASTER in host.purpose.roles
        for problem in clock_skew_problems(host.facts, median, reference_name, is_master):
            yield index, problem
        if not host.address:
            cause = "the address that other hosts reach it at is unknown"
            yield (
                index,
                Problem(
                    "machine/address/unknown", Severity.FATAL, cause, "give it an `address` in the inventory"
                ),
            )


def _duplicates(hosts: Sequence[ExaminedHost], values: Iterable[str]) -> Iterator[tuple[int, ExaminedHost]]:
    """Yields the index of each host whose value an earlier host has too, together with that earlier host.

    `values` has one value for each host. Empty values are never duplicates.
    """
    first: dict[str, int] = {}
    for index, value in enumerate(values):
        if value and first.setdefault(value, index) != index:
            yield index, hosts[first[value]]


def paths_to_probe(hosts: Sequence[ExaminedHost]) -> list[ProbePath]:
    """Returns the connections to test: from each host to the masters, and from each node to the next node.

    Masters are few, so the number of paths grows linearly with the number of hosts.
    """
    with_address = [index for index, host in enumerate(hosts) if host.address]
    masters = [index for index in with_address if MASTER in hosts[index].purpose.roles]
    # Pods on different nodes talk through a VXLAN tunnel in some networks (see `_needs_tunnel`). A node whose
    # agent has --network=host never needs one, because all its pods use the node's own IP address.
    nodes = [index for index in with_address if hosts[index].purpose.has_pod_network]
    paths = []
    # Every host calls the API of every master.
    for target in masters:
        paths += [ProbePath(source, target, hosts[target].purpose.api_port) for source in with_address]
    for target in masters:
        paths += [ProbePath(source, target, hosts[target].purpose.peer_port) for source in masters]
    # The VXLAN tunnel is tested in a ring at each site, so that each node sends once and receives once.
    rings = defaultdict(list)
    for index in nodes:
        rings[hosts[index].site].append(index)
    for ring in rings.values():
        paths += [ProbePath(ring[position - 1], target, VXLAN_PORT) for position, target in enumerate(ring)]
    return [path for path in paths if path.source != path.target and path.address(hosts)]


def blocked_port_problems(
    hosts: Sequence[ExaminedHost], blocked: Iterable[ProbePath]
) -> Iterator[tuple[int, Problem]]:
    """Yields one problem for each blocked port, with the index of the host that the port belongs to."""
    sources = defaultdict(list)
    for path in blocked:
        sources[path.target, path.port, path.address(hosts)].append(hosts[path.source])
    for (index, port, address), callers in sources.items():
        host = hosts[index]
        names = abbreviate_names([each.name for each in callers])
        cause = f"{names} cannot reach {port} at {address}, which {port.use} needs"
        is_fatal = port != VXLAN_PORT or any(_needs_tunnel(host, each) for each in callers)
        if not is_fatal:
            cause += " once nodes are on different networks"
        remedy = open_port_remedy(host.facts.firewalls, port)
        # The address of another site's router is unknown, and may change.
        has_known_caller = any(
            each.site == host.site or each.public_host or is_public(each.address) for each in callers
        )
        fix = _firewall_fix(host) if has_known_caller else ""
        if has_known_caller and host.has_managed_firewall:
            remedy = "unless this is a dry run, the fleet has opened it: look for a rule that denies it"
        # If the inventory's address is not one of the machine's own, the firewall is not the cause.
        if host.facts.lacks_address(host.address):
            remedy = f"the machine has {host.facts.address} instead: correct its `address` in the inventory"
            fix = ""
        yield (
            index,
            Problem(
                f"machine/firewall/{port.number}",
                Severity.FATAL if is_fatal else Severity.WARNING,
                cause,
                remedy,
                fix=fix,
            ),
        )


def _firewall_fix(host: ExaminedHost) -> str:
    return (
        _MANAGE_FIREWALL if saving_firewalls(host.facts.firewalls) and not host.has_managed_firewall else ""
    )


def public_port_problems(hosts: Sequence[ExaminedHost]) -> Iterator[tuple[int, Problem]]:
    """Yields a problem for each host whose ufw or firewalld opens an internal port to everybody.

    The fix adds only the rules that take its place. The rule itself may be the owner's.
    """
    for index, host in enumerate(hosts):
        purpose = host.purpose
        # Masters behind NAT need the peer port of a master with a public address.
        needed = (purpose.api_port, purpose.peer_port) if host.master_address else (purpose.api_port,)
        internal = [port for port in purpose.ports_for_other_machines if port not in needed]
        for owner in saving_firewalls(host.facts.firewalls):
            public = {
                port for each in host.facts.firewalls if each.owner == owner for port in each.public_ports
            }
            if ports := [port for port in internal if port.number in public]:
                command = " && ".join(close_port_command(owner, port) for port in ports)
                remedy = f"run `{command}`"
                if not host.has_managed_firewall:
                    remedy += ", but first admit the cluster's machines"
                cause = f"{owner} opens {' and '.join(map(str, ports))} to everybody"
                fix = _firewall_fix(host) if len(hosts) > 1 else ""
                yield index, Problem("machine/firewall/open", Severity.WARNING, cause, remedy, fix=fix)


def _needs_tunnel(host: ExaminedHost, other: ExaminedHost) -> bool:
    """Whether two nodes need VXLAN: if one's agent has --network=vxlan, or if a router is between them.

    It returns False if that is unknown, because the other node has no IPv4 address.
    """
    if any(each.purpose.flag(AGENT, "network") == "vxlan" for each in (host, other)):
        return True
    try:
        address = IPv4Address(other.address)
    except ValueError:
        return False
    return not any(address in network for network in host.facts.networks)
