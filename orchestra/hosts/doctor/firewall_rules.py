"""Plans the rules by which a fleet's machines let each other through ufw and firewalld. It does no I/O.

A host whose firewall the fleet manages has a *record*, a file that lists the rules. Each rule also has a mark
in the firewall, a comment or a priority. So deleting it never deletes a rule of the machine's owner.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from orchestra.hosts.doctor.between_hosts import ExaminedHost
from orchestra.hosts.doctor.purpose import VXLAN_PORT, RolePort
from orchestra.hosts.services.layout import MASTER
from orchestra.linux.ip import Ip

# A machine with this prefix is a computer from which the fleet is managed. No node's name has a colon.
COMPUTER_PREFIX: Final = "computer:"
_HEAD: Final = "# `orchestra fleet` has added these rules to the firewall, and removes them again.\n"
_LINE: Final = re.compile(r"(?m)^(\S+) (ufw|firewalld:\S*) (tcp|udp) (\d+) ([0-9a-f.:]+)$")
_UFW_COMMENT: Final = "comment orchestra"
# It is positive, so that the zone's own denials come first.
_FIREWALLD_PRIORITY: Final = 30007
# `ufw allow` would replace the owner's rule for the same packets, even one that denies them.
_UFW_PRELUDE: Final = f"""added=$(ufw show added)
allow() {{ case $added in *" $1"*) ;; *) ufw allow $1 {_UFW_COMMENT} ;; esac; }}"""
_FIREWALLD_PRELUDE: Final = """change() {
    if firewall-cmd --state >/dev/null 2>&1; then firewall-cmd "$@"; firewall-cmd --permanent "$@"
    else firewall-offline-cmd "$@"; fi
}"""


class Opening(NamedTuple):
    """A rule that opens one port to one IP address."""

    # "ufw", or "firewalld:ZONE".
    firewall: str
    protocol: str
    port: int
    source: str


class Computer(NamedTuple):
    """The computer that has dialled a host by SSH."""

    name: str
    # The source of its packets to the host's address, or "" if it has no route there.
    address: str = ""


# The rules for each other machine, by its name.
Record = Mapping[str, frozenset[Opening]]


def parse_record(text: str) -> Record:
    record: dict[str, frozenset[Opening]] = {}
    for machine, firewall, protocol, port, source in _LINE.findall(text):
        record[machine] = record.get(machine, frozenset()) | {Opening(firewall, protocol, int(port), source)}
    return record


def record_text(*records: Record) -> str:
    """Returns the text of a record that has the rules of all these."""
    lines = {
        f"{machine} {' '.join(map(str, opening))}\n"
        for record in records
        for machine, openings in record.items()
        for opening in openings
    }
    return _HEAD + "".join(sorted(lines))


def openings_of(record: Record) -> set[Opening]:
    return {opening for openings in record.values() for opening in openings}


def wanted_record(
    target: ExaminedHost, hosts: Iterable[ExaminedHost], firewalls: Collection[str], computer: Computer | None
) -> Record:
    """Returns a host's rules for the other `hosts`, and for the `computer` that has dialled it by SSH.

    `computer` is None if the command runs on the host itself.
    """

    def openings(ports: Sequence[RolePort], sources: Iterable[Ip]) -> frozenset[Opening]:
        return frozenset(
            Opening(firewall, port.protocol, port.number, str(source))
            for source in sources
            for port in ports
            for firewall in firewalls
        )

    record = {
        host.name: openings(_ports_for(host, target), _sources(host, target))
        for host in hosts
        if host.name != target.name
    }
    if computer and MASTER in target.purpose.roles:
        sources = _ips([target.facts.ssh_client])
        # SSH may have taken the other IP version than the API's clients will.
        if (":" in target.facts.ssh_client) != (":" in computer.address):
            sources += _ips([computer.address])
        record[COMPUTER_PREFIX + computer.name] = openings([target.purpose.api_port], sources)
    return record


def _ports_for(host: ExaminedHost, target: ExaminedHost) -> list[RolePort]:
    ports = []
    if MASTER in target.purpose.roles:
        ports.append(target.purpose.api_port)
        if MASTER in host.purpose.roles:
            ports.append(target.purpose.peer_port)
    if host.site == target.site and host.purpose.has_pod_network and target.purpose.has_pod_network:
        ports.append(VXLAN_PORT)
    return ports


def _sources(host: ExaminedHost, target: ExaminedHost) -> Iterator[Ip]:
    """Yields the addresses from which the packets of `host` may arrive at `target`."""
    facts = host.facts
    own = _ips([host.address]) or _ips([facts.address])
    if host.site != target.site:
        # At the target's site, an address of the same private range belongs to a stranger.
        yield from (ip for ip in own if not any(ip in network for network in target.facts.networks))
        yield from _ips([host.public_host])
        return
    yield from own
    for destination in _ips([target.address]) or _ips([target.facts.address]):
        # The kernel picks one of the machine's addresses on the destination's network, if it has any.
        networks = facts.networks if destination.version == 4 else [ip_network((destination, 64), False)]
        shared = [network for network in networks if destination in network]
        near = [ip for ip in _ips(facts.addresses) if any(ip in network for network in shared)]
        yield from near or (ip for ip in _ips([facts.default_address]) if ip.version == destination.version)


def _ips(texts: Iterable[str]) -> list[Ip]:
    """Returns those of the texts that are IP addresses from which another machine can call."""
    ips = []
    for text in texts:
        try:
            ip = ip_address(text.partition("%")[0])
        except ValueError:
            continue
        if not (ip.is_loopback or ip.is_unspecified):
            ips.append(ip)
    return ips


def change_script(old: Collection[Opening], new: Collection[Opening]) -> str:
    """Returns a script that deletes the rules that are only in `old`, and adds those of `new` that lack."""
    lines = ["set -e"]
    for firewall in sorted({each.firewall for each in (*old, *new)}):
        wanted = sorted(each for each in new if each.firewall == firewall)
        unwanted = sorted(each for each in old if each.firewall == firewall and each not in new)
        if firewall == "ufw":
            program = "ufw"
            commands = [f"ufw delete allow {_ufw_match(each)} {_UFW_COMMENT}" for each in unwanted]
            commands += [_UFW_PRELUDE, *(f"allow '{_ufw_match(each)}'" for each in wanted)]
        else:
            program = "firewall-cmd"
            zone = shlex.quote(f"--zone={firewall.partition(':')[2]}")
            commands = [_FIREWALLD_PRELUDE]
            for verb, openings in (("remove", unwanted), ("add", wanted)):
                if flags := [f"--{verb}-rich-rule='{_rich_rule(each)}'" for each in openings]:
                    commands.append(" ".join(("change", zone, *flags)))
        # The owner may have uninstalled the firewall.
        lines += [f"if command -v {program} >/dev/null; then", *commands, "fi"]
    return "\n".join(lines)


def _ufw_match(opening: Opening) -> str:
    return f"from {opening.source} to any port {opening.port} proto {opening.protocol}"


def _rich_rule(opening: Opening) -> str:
    family = "ipv6" if ":" in opening.source else "ipv4"
    return (
        f'rule priority="{_FIREWALLD_PRIORITY}" family="{family}" source address="{opening.source}" '
        f'port port="{opening.port}" protocol="{opening.protocol}" accept'
    )
