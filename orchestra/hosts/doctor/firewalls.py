"""Reads a machine's packet filters, and says how to open each kind of them."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from orchestra.hosts.doctor.purpose import WEB_PORTS, Port

_OWNERS = {"ufw-before": "ufw", "firewalld": "firewalld", "DOCKER-USER": "Docker"}
# Matches a rule that names pods, by their network devices or by their default address range.
_NAMES_PODS = re.compile(r"\borch[*+]|\b10\.244\.0\.0/16|\b10\.0\.0\.0/8")
_PORTS = re.compile(r"(?:dport|elements =) (?:vmap )?(\{[^}]*\}|\S+)")
_RANGE = re.compile(r"\b(\d{1,5})(?:-(\d{1,5}))?\b")
_NFT_DROPS = re.compile(r'policy drop;|^(counter )?(drop|reject|xt target "?REJECT)', re.MULTILINE)


class Firewall(NamedTuple):
    """A packet filter's chain that drops every packet which no rule accepts."""

    # The tool that manages the chain, such as ufw or Docker.
    owner: str
    # The netfilter hook: "input" or "forward".
    hook: str
    # The chain's name, in the form that nft or iptables takes.
    chain: str
    # Whether the chain's table has a rule for pods.
    knows_pods: bool
    # Which of the ports 80 and 443 the table has a rule for.
    web_ports: frozenset[int] = frozenset()


def firewalls_of(nft: Iterable[str], iptables: Sequence[str]) -> tuple[Firewall, ...]:
    """Finds the dropping chains in the stripped lines of `nft -s list ruleset` and `iptables-save`."""
    found = []
    for table in re.split(r"(?m)^table ", "\n".join(nft)):
        name = table.partition(" {")[0]
        if not name.startswith(("ip ", "inet ")):
            continue
        for chain in re.split(r"(?m)^chain ", table)[1:]:
            hook = re.search(r"type filter hook (input|forward)", chain)
            if hook and _NFT_DROPS.search(chain):
                path = f"{name} {chain.split()[0]}"
                is_translated = path == f"ip filter {hook[1].upper()}"
                found.append(_firewall(table, "iptables" if is_translated else "nftables", hook[1], path))
    table = "\n".join(iptables)
    for chain in ("INPUT", "FORWARD"):
        if re.search(rf"(?m)^(:{chain} DROP|-A {chain} -j (DROP|REJECT))", table):
            found.append(_firewall(table, "iptables", chain.lower(), chain))
    return tuple(found)


def _firewall(table: str, tool: str, hook: str, chain: str) -> Firewall:
    owner = next((owner for mark, owner in _OWNERS.items() if mark in table), tool)
    if (owner, hook) == ("Docker", "input"):
        owner = tool
    ranges = [
        (int(low), int(high or low)) for ports in _PORTS.findall(table) for low, high in _RANGE.findall(ports)
    ]
    web = frozenset(
        port.number for port in WEB_PORTS if any(low <= port.number <= high for low, high in ranges)
    )
    return Firewall(owner, hook, chain, bool(_NAMES_PODS.search(table)), web)


def accepting_pods(firewall: Firewall) -> list[str]:
    """The commands that let pods' packets through a chain of firewalld or of nftables."""
    ways = ("in", "out") if firewall.hook == "forward" else ("in",)
    if firewall.owner == "firewalld":
        return ["firewall-cmd --permanent --zone=trusted --add-source=10.244.0.0/16", "firewall-cmd --reload"]
    return [f"nft 'insert rule {firewall.chain} {way[0]}ifname \"orch*\" accept'" for way in ways]


def opening(firewalls: Iterable[Firewall], port: Port) -> str:
    """The remedy for a port that other hosts do not reach."""
    own = next((each for each in firewalls if each.hook == "input"), None)
    if own is None:
        return f"open {port} in the hosts' firewalls, and in any router or security group between them"
    protocol = port.protocol
    number = port.number
    command = {
        "ufw": f"ufw allow {number}/{protocol}",
        "firewalld": f"firewall-cmd --permanent --add-port={number}/{protocol}; firewall-cmd --reload",
        "nftables": f"nft insert rule {own.chain} {protocol} dport {number} accept",
        "iptables": f"iptables -I INPUT -p {protocol} --dport {number} -j ACCEPT",
    }[own.owner]
    return f"open it on this host: `{command}`"
