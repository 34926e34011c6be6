"""Finds a machine's firewall chains that drop packets by default, and suggests commands to allow traffic.

It reads the text of the rules with heuristics, and does not evaluate them.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from orchestra.base.addresses import KUBELET_PORT, MIRROR_PORTS
from orchestra.hosts.doctor.purpose import WEB_PORTS, WIREGUARD_PORT, RolePort
from orchestra.objects.findings.finding import Finding

# A table whose text contains one of these substrings is taken to be managed by the corresponding tool.
_OWNER_BY_MARKER = {"ufw-before": "ufw", "firewalld": "firewalld", "DOCKER-USER": "Docker"}
# Matches a rule for pods: by their network interfaces (orch*), or by a range that covers the default pod
# CIDR.
_POD_RULE = re.compile(r"\borch[*+]|\b10\.244\.0\.0/16|\b10\.0\.0\.0/8")
# Matches the ports of a rule or of a named set: one port, a range, or a list in braces.
_PORTS = re.compile(r"(?:dport|elements =) (?:vmap )?(\{[^}]*\}|\S+)")
_RANGE = re.compile(r"\b(\d{1,5})(?:-(\d{1,5}))?\b")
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
    # Which of the ports 80 and 443 the table has a rule for. The chain is assumed to block the others.
    web_ports: frozenset[int] = frozenset()
    # Whether the table has a rule for the kubelet's usual port.
    has_kubelet_rule: bool = False
    # Whether the table has a rule for the port of the WireGuard mesh.
    has_mesh_rule: bool = False
    # Whether the table has a rule for the ports of mirrored volumes.
    has_mirror_rule: bool = False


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
    ranges = [
        (int(low), int(high or low)) for ports in _PORTS.findall(table) for low, high in _RANGE.findall(ports)
    ]
    web = frozenset(
        port.number for port in WEB_PORTS if any(low <= port.number <= high for low, high in ranges)
    )
    has_kubelet_rule = any(low <= KUBELET_PORT <= high for low, high in ranges)
    has_mesh_rule = any(low <= WIREGUARD_PORT.number <= high for low, high in ranges)
    has_mirror_rule = any(low <= MIRROR_PORTS[0] and MIRROR_PORTS[-1] <= high for low, high in ranges)
    has_pod_rule = bool(_POD_RULE.search(table))
    return FirewallChain(
        owner, hook, chain, has_pod_rule, web, has_kubelet_rule, has_mesh_rule, has_mirror_rule
    )


def accept_pods_commands(firewall: FirewallChain) -> list[str]:
    """Returns the commands that let pods' packets through a chain of firewalld or of nftables."""
    if firewall.owner == "firewalld":
        return ["firewall-cmd --permanent --zone=trusted --add-source=10.244.0.0/16", "firewall-cmd --reload"]
    matches = ("iifname", "oifname") if firewall.hook == "forward" else ("iifname",)
    return [f"nft 'insert rule {firewall.chain} {match} \"orch*\" accept'" for match in matches]


def kubelet_port_findings(firewalls: Iterable[FirewallChain], port: RolePort) -> Iterator[Finding]:
    """Yields a finding if a firewall keeps the cluster's scrapers from the kubelet's port of this node."""
    closed = [each for each in firewalls if each.hook == "input" and not each.has_kubelet_rule]
    if closed and port.number == KUBELET_PORT:
        problem = f"{closed[0].owner} has no rule for {port}, so monitoring cannot scrape this node"
        yield Finding(problem, open_port_remedy(closed, port), is_fatal=False)


def open_port_remedy(firewalls: Iterable[FirewallChain], port: RolePort, host: str = "this host") -> str:
    """Returns advice for the user on how to open a port, with a command if the host's firewall is known."""
    input_chain = next((each for each in firewalls if each.hook == "input"), None)
    if input_chain is None:
        return f"open {port} in the hosts' firewalls, and in any router or security group between them"
    protocol = port.protocol
    number = port.number
    command = {
        "ufw": f"ufw allow {number}/{protocol}",
        "firewalld": f"firewall-cmd --permanent --add-port={number}/{protocol}; firewall-cmd --reload",
        "nftables": f"nft insert rule {input_chain.chain} {protocol} dport {number} accept",
        "iptables": f"iptables -I INPUT -p {protocol} --dport {number} -j ACCEPT",
    }[input_chain.owner]
    return f"open it on {host}: `{command}`"
