"""Finds a machine's firewall chains that drop packets by default, and suggests commands to allow traffic.

It reads the text of the rules with heuristics, and does not evaluate them.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from orchestra.base.addresses import KUBELET_PORT
from orchestra.hosts.doctor.purpose import WEB_PORTS, WIREGUARD_PORT, MachinePurpose, RolePort
from orchestra.objects.problems.problem import Problem, Severity

# A table whose text contains one of these substrings is taken to be managed by the corresponding tool.
_OWNER_BY_MARKER = {"ufw-before": "ufw", "firewalld": "firewalld", "DOCKER-USER": "Docker"}
# The firewalls whose commands also save a rule for the next boot.
SAVING_FIREWALLS = ("firewalld", "ufw")
# Matches a rule for pods: by their network interfaces (orch*), or by a range that covers the default pod
# CIDR.
_POD_RULE = re.compile(r"\borch[*+]|\b10\.244\.0\.0/16|\b10\.0\.0\.0/8")
# Matches the ports of a rule or of a named set: one port, a range, or a list in braces.
_PORTS = re.compile(r"(?:dports?|elements =) (?:vmap )?(\{[^}]*\}|\S+)")
_RANGE = re.compile(r"\b(\d{1,5})(?:-(\d{1,5}))?\b")
# Matches a rule that accepts one port, whatever the source and the interface are.
_PUBLIC_RULE = re.compile(r"(?m)^(?!.*(?:saddr|iif|-s |-i )).*dport (\d+) .*(?:accept|ACCEPT)$")
# The uses of the ports that are meant for everybody. Advice opens any other port to one address at a time.
_PUBLIC_USES = frozenset(port.use for port in (*WEB_PORTS, WIREGUARD_PORT))
# Matches the text of an nftables chain that has the policy "drop", or an unconditional drop or reject rule.
_NFT_DROPS = re.compile(r'policy drop;|^(counter )?(drop|reject|xt target "?REJECT)', re.MULTILINE)


class FirewallChain(NamedTuple):
    """A firewall chain that drops every packet which no rule accepts."""

    # The tool that manages the chain: "ufw", "firewalld", "Docker", or else "iptables" or "nftables".
    owner: str
    # The netfilter hook: "input" or "forward".
    hook: str
    # The chain's name, in the form that nft or iptables takes.
    chain: str
    # Whether the chain's table has a rule for pods. If so, the chain is assumed to let their packets through.
    has_pod_rule: bool
    # The ports that the table has a rule for, of any protocol. The chain is assumed to block the others.
    ports: tuple[range, ...] = ()
    # The ports that a rule of their own opens to everybody.
    public_ports: frozenset[int] = frozenset()

    def blocks(self, first: int, last: int = 0) -> bool:
        """Whether the chain seems to keep other machines from a port, or from a part of a range of ports."""
        has_rule = any(first in each and (last or first) in each for each in self.ports)
        return self.hook == "input" and not has_rule


def find_dropping_chains(nft: Iterable[str], iptables: Sequence[str]) -> tuple[FirewallChain, ...]:
    """Finds the dropping chains in the output of `nft -s list ruleset` and `iptables-save`.

    The caller has stripped each line's leading whitespace.
    """
    found = []
    for table in re.split(r"(?m)^table ", "\n".join(nft)):
        name = table.partition(" {")[0]
        if not name.startswith(("ip ", "inet ")):
            continue
        for chain in re.split(r"(?m)^chain ", table)[1:]:
            hook = re.search(r"type filter hook (input|forward)", chain)
            if hook and _NFT_DROPS.search(chain):
                path = f"{name} {chain.split()[0]}"
                # iptables-nft stores its chains in nftables, under these names.
                is_iptables = path == f"ip filter {hook[1].upper()}"
                found.append(_firewall(table, "iptables" if is_iptables else "nftables", hook[1], path))
    table = "\n".join(iptables)
    for chain in ("INPUT", "FORWARD"):
        if re.search(rf"(?m)^(:{chain} DROP|-A {chain} -j (DROP|REJECT))", table):
            found.append(_firewall(table, "iptables", chain.lower(), chain))
    return tuple(found)


def _firewall(table: str, tool: str, hook: str, chain: str) -> FirewallChain:
    """Describes a dropping chain. `table` is the text of its table, and `tool` is the default owner."""
    owner = next((owner for marker, owner in _OWNER_BY_MARKER.items() if marker in table), tool)
    # Docker adds rules to a table's forward chain, but does not manage the input chain of that table.
    if (owner, hook) == ("Docker", "input"):
        owner = tool
    ports = tuple(
        range(int(low), int(high or low) + 1)
        for ports in _PORTS.findall(table)
        for low, high in _RANGE.findall(ports)
    )
    public_ports = frozenset(map(int, _PUBLIC_RULE.findall(table)))
    return FirewallChain(owner, hook, chain, bool(_POD_RULE.search(table)), ports, public_ports)


def accept_pods_commands(firewall: FirewallChain) -> list[str]:
    """Returns the commands that let pods' packets through a chain of nftables."""
    matches = ("iifname", "oifname") if firewall.hook == "forward" else ("iifname",)
    return [f"nft 'insert rule {firewall.chain} {match} \"orch*\" accept'" for match in matches]


def kubelet_port_problems(firewalls: Iterable[FirewallChain], port: RolePort) -> Iterator[Problem]:
    """Yields a problem if a firewall keeps the cluster's scrapers from the kubelet's port of this node."""
    closed = [each for each in firewalls if each.blocks(port.number)]
    if closed and port.number == KUBELET_PORT:
        cause = f"{closed[0].owner} has no rule for {port}, so monitoring cannot scrape this node"
        yield Problem(
            f"machine/firewall/{port.number}", Severity.WARNING, cause, open_port_remedy(closed, port)
        )


def open_port_remedy(firewalls: Iterable[FirewallChain], port: RolePort, host: str = "this host") -> str:
    """Returns advice for the user on how to open a port, with a command if the host's firewall is known."""
    input_chain = next((each for each in firewalls if each.hook == "input"), None)
    if input_chain is None:
        return f"open {port} in the hosts' firewalls, and in any router or security group between them"
    clients = "" if port.use in _PUBLIC_USES else " to the ADDRESS of each machine that needs it"
    return f"open it on {host}{clients}: `{open_ports_command(input_chain.owner, [port], input_chain.chain)}`"


def saving_firewalls(firewalls: Iterable[FirewallChain]) -> list[str]:
    """Returns those of SAVING_FIREWALLS that drop incoming packets."""
    return sorted({each.owner for each in firewalls if each.hook == "input"}.intersection(SAVING_FIREWALLS))


def open_ports_command(owner: str, ports: Sequence[RolePort], chain: str = "") -> str:
    """Returns a command that opens ports in the firewall of an owner. nftables needs the `chain`."""
    return " && ".join(
        open_range_command(owner, port.protocol, str(port.number), chain, is_public=port.use in _PUBLIC_USES)
        for port in ports
    )


def open_range_command(owner: str, protocol: str, ports: str, chain: str, *, is_public: bool = False) -> str:
    """Returns a command that opens a port or a range FIRST-LAST, to the placeholder ADDRESS or to all."""
    if owner == "firewalld":
        rule = f"rule family=ipv4 source address=ADDRESS port port={ports} protocol={protocol} accept"
        flag = f"--add-port={ports}/{protocol}" if is_public else f"--add-rich-rule='{rule}'"
        # A reload would discard what other programs have added at runtime.
        return f"firewall-cmd {flag} && firewall-cmd --permanent {flag}"
    if owner == "nftables":
        source = "" if is_public else "ip saddr ADDRESS "
        return f"nft insert rule {chain} {source}{protocol} dport {ports} accept"
    ports = ports.replace("-", ":")
    if owner == "ufw":
        match = f"{ports}/{protocol}" if is_public else f"from ADDRESS to any port {ports} proto {protocol}"
        return f"ufw allow {match}"
    source = "" if is_public else "-s ADDRESS "
    return f"iptables -I INPUT {source}-p {protocol} --dport {ports} -j ACCEPT"


def close_port_command(owner: str, port: RolePort) -> str:
    """Returns the command that deletes the rule by which ufw or firewalld opens a port to everybody."""
    if owner == "ufw":
        return f"ufw delete allow {port.number}/{port.protocol}"
    flag = f"--remove-port={port.number}/{port.protocol}"
    return f"firewall-cmd {flag} && firewall-cmd --permanent {flag}"


def closed_ports_advice(firewalls: Iterable[FirewallChain], purpose: MachinePurpose) -> list[str]:
    """Returns a sentence for each firewall that seems to close ports that other machines need."""
    advice = []
    for each in firewalls:
        if closed := [port for port in purpose.ports_for_other_machines if each.blocks(port.number)]:
            ports = ", ".join(f"{port} ({port.use})" for port in closed)
            when = "" if each.owner in SAVING_FIREWALLS else ", now and at each boot"
            command = open_ports_command(each.owner, closed, each.chain)
            advice.append(
                f"{each.owner} has no rule for {ports}. "
                f"Run as root with the ADDRESS of each other machine{when}: {command}"
            )
    return list(dict.fromkeys(advice))


def masters_ports_advice(ports: Sequence[RolePort]) -> str:
    """Returns how to open ports on masters whose firewall is unknown, because they cannot be reached."""
    commands = ", or ".join(f"`{open_ports_command(owner, ports)}`" for owner in SAVING_FIREWALLS)
    names = " and ".join(map(str, ports))
    return f"open {names} in the masters' firewall to this machine's ADDRESS, as with {commands}"
