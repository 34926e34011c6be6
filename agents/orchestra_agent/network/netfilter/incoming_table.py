"""Translates the explicit rules of the iptables chain INPUT into an nftables table, for the cluster's ports.

A connection to a node port, a published port, a hostPort or a load balancer address is DNATed, so it never
meets INPUT. The table applies INPUT's rules to its first packet, with the address and port that the client
has called. It also applies them to the ports that the agent opens in INPUT, as the agent's jump may come
before the administrator's rules.

A rule that drops is "explicit" if it, or a jump that leads to it, names an interface, an address or a port.
Any other drop is the firewall's default, and is left out.

The agent cannot evaluate some matches, such as an ipset or a rate limit. The table then denies every packet
that the firewall may deny: such a match holds for a denial, which is explicit, and fails for an ACCEPT. A
packet that may or may not be in a chain is "in doubt". It goes through a copy of that chain that denies but
never accepts. An unknown target denies. `unapplied_rules` names the rules that this concerns.

The copy is not kept in iptables, because an ACCEPT there would bypass the administrator's rules in FORWARD.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip
from orchestra_agent.network.addressing.layout import IPTABLES_CHAIN_PREFIX, FamilyRanges, KernelNames
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS, endpoint_key, family_keyword
from orchestra_agent.network.netfilter.iptables_rules import (
    ALL_PORTS,
    ALL_PROTOCOLS,
    Comparison,
    PortRanges,
    Rule,
)

Chains = Mapping[str, Sequence[Rule]]
# A protocol's number and a port.
Port = tuple[int, int]

ENTRY_CHAIN: Final = "translated"
# A rejection is always sent as ICMP, because the node's main table drops the first RSTs to cause retries.
_DENIALS: Final = {"DROP": "drop", "REJECT": "reject"}
# The targets after which a packet goes on to the next rule.
_PASSIVE_TARGETS: Final = frozenset(
    ("", "LOG", "NFLOG", "ULOG", "AUDIT", "MARK", "CONNMARK", "SET", "TCPMSS", "TEE", "LED", "IDLETIMER")
)
# The agents' own chains, and those by which ufw applies its default to the ports of SMB and DHCP.
_IGNORED_CHAIN: Final = re.compile(rf"{IPTABLES_CHAIN_PREFIX}|ufw6?-skip-to-policy-")
# nftables allows 16 levels of chains. The base chain needs one, and a packet in doubt another.
_DEPTH_MAX: Final = 13
# The number of rules that `unapplied_rules` visits at most. It visits a chain again for each jump to it.
_VISITS_MAX: Final = 200_000


class _Copy(NamedTuple):
    """An iptables chain, and what is known of the packets that enter this copy of it."""

    chain: str
    is_explicit: bool = False
    is_in_doubt: bool = False


def incoming_table(
    table: str, names: KernelNames, family: FamilyRanges, chains: Chains, nodes: Collection[Ip]
) -> str:
    """Returns the nft text of the table, or "" if the firewall denies nothing explicitly.

    `nodes` has the addresses of the cluster's nodes. Raises: ValueError, if chains are nested too deeply.
    """
    ip = family_keyword(family.version)
    translator = _Translator(chains, ip)
    start = translator.translate(_Copy("INPUT"), depth=0)
    if not translator.has_denial:
        return ""
    exempt = ["ct state != new accept", 'iifname "lo" accept', 'iifname "orch*" accept']
    exempt.append(f"{ip} saddr {family.cluster_cidr} accept")
    # A pod's connection to a hostPort of another node has the address of the pod's node.
    node_addresses = sorted(str(each) for each in nodes if each.version == family.version)
    translated = ["type filter hook prerouting priority -90;", "ct status & dnat == 0 accept", *exempt]
    if node_addresses:
        translated.append(f"{ip} saddr {{ {', '.join(node_addresses)} }} accept")
    # Other programs use DNAT too. Orchestra's leads to a pod, or else leaves an endpoint index in the packet.
    translated.append(f"{WITH_PORTS} {ip} daddr {family.cluster_cidr} goto {start}")
    translated.append(f"{WITH_PORTS} meta priority & ffff:0 == {endpoint_key(0)} goto {start}")
    bodies = {**translator.bodies, ENTRY_CHAIN: translated}
    if opened := opened_ports(names, chains):
        bodies["opened"] = ["type filter hook input priority 10;", "ct status dnat accept", *exempt]
        bodies["opened"] += (
            f"meta l4proto {protocol} th dport {port} goto {start}" for protocol, port in opened
        )
    declared = ("\n".join((f"chain {name} {{", *rules, "}")) for name, rules in bodies.items())
    return "\n".join((f"table {ip} {table} {{", *declared, "}"))


def closing_chains(names: KernelNames, chains: Chains) -> Chains:
    """Returns a stand-in for chains that cannot be translated. It denies everything."""
    own_chain = names.iptables_chain("INPUT")
    return {"INPUT": [Rule("", "DROP", has_unknown_match=True)], own_chain: chains.get(own_chain, ())}


def opened_ports(names: KernelNames, chains: Chains) -> list[Port]:
    """Returns the ports that the agent's own chain opens to all clients."""
    return [
        (protocol, rule.ports[0][0])
        for rule in chains.get(names.iptables_chain("INPUT"), ())
        if rule.ports != ALL_PORTS and not (rule.sources or rule.interfaces)
        for protocol in sorted(rule.protocols)
    ]


def _effective_rules(chains: Chains, chain: str) -> Iterator[Rule]:
    for rule in chains[chain]:
        is_passive = rule.target in _PASSIVE_TARGETS and rule.target not in chains
        if not is_passive and not _IGNORED_CHAIN.match(rule.target):
            yield rule
        has_condition = rule.is_specific or rule.has_unknown_match or rule.protocols != ALL_PROTOCOLS
        if rule.target in ("ACCEPT", "RETURN") and not has_condition:
            return


class _Translator:
    def __init__(self, chains: Chains, ip: str) -> None:
        self._chains = chains
        self._ip = ip
        self._names: dict[_Copy, str] = {}
        # The nft rules of each chain, which comes after the chains that it jumps to.
        self.bodies: dict[str, list[str]] = {}
        self.has_denial = False

    def translate(self, copy: _Copy, depth: int) -> str:
        """Returns the name of the nft chain for a copy, which it adds to `bodies` if necessary."""
        if depth > _DEPTH_MAX:
            raise ValueError(f"its chains are nested more than {_DEPTH_MAX} deep")
        if copy not in self._names:
            body: list[str] = []
            for rule in _effective_rules(self._chains, copy.chain):
                if verdict := self._verdict(rule, copy, depth):
                    body += (" ".join((*matches, verdict)) for matches in self._matches(rule))
            name = f"c{len(self.bodies)}_{re.sub('[^A-Za-z0-9]', '_', copy.chain)[:32]}"
            self._names[copy] = name
            self.bodies[name] = body
        return self._names[copy]

    def _verdict(self, rule: Rule, copy: _Copy, depth: int) -> str:
        """Returns the nft statement for a rule's target, or "" if the rule is left out."""
        is_explicit = copy.is_explicit or rule.is_specific or rule.has_unknown_match
        if rule.has_unknown_match and (rule.is_goto or rule.target == "RETURN") and not copy.is_in_doubt:
            # The packet may leave this chain here, or stay. It has passed the earlier rules, and will again.
            return f"goto {self.translate(copy._replace(is_in_doubt=True), depth)}"
        if rule.target in ("ACCEPT", "RETURN"):
            if rule.has_unknown_match:
                return ""
            return "accept" if rule.target == "ACCEPT" and not copy.is_in_doubt else "return"
        if rule.target in self._chains:
            called = _Copy(rule.target, is_explicit, copy.is_in_doubt or rule.has_unknown_match)
            verb = "goto" if rule.is_goto and not rule.has_unknown_match else "jump"
            return f"{verb} {self.translate(called, depth + 1)}"
        if rule.target in _DENIALS and not is_explicit:
            return ""
        self.has_denial = True
        return _DENIALS.get(rule.target, "drop")

    def _matches(self, rule: Rule) -> Iterator[list[str]]:
        """Yields the matches of each of the nft rules that together match what `rule` does."""
        matches = [
            *(f'iifname {_operator(each)}"{each.value.replace("+", "*")}"' for each in rule.interfaces),
            *(f"{self._ip} saddr {_operator(each)}{each.value}" for each in rule.sources),
            *(f"ct original {self._ip} daddr {_operator(each)}{each.value}" for each in rule.destinations),
        ]
        ports = []
        # In the other order, `nft list ruleset` prints a rule that nft cannot load again.
        if rule.source_ports != ALL_PORTS:
            ports.append(f"th sport {_port_set(rule.source_ports)}")
        if rule.ports != ALL_PORTS:
            ports.append(f"ct original proto-dst {_port_set(rule.ports)}")
        if rule.protocols == ALL_PROTOCOLS and not ports:
            yield matches
            return
        for protocol in sorted(rule.protocols):
            yield [*matches, f"meta l4proto {protocol}", *ports]


def _operator(comparison: Comparison) -> str:
    return "!= " if comparison.is_negated else ""


def _port_set(ranges: PortRanges) -> str:
    listed = ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)
    return listed if len(ranges) == 1 else f"{{ {listed} }}"


def has_unknown_rules(chains: Chains) -> bool:
    """Whether `unapplied_rules` can find anything."""
    return any(
        rule.has_unknown_match
        or not (rule.target in chains or rule.target in ("ACCEPT", "RETURN", *_DENIALS))
        for chain in chains
        for rule in _effective_rules(chains, chain)
    )


def unapplied_rules(chains: Chains, ports: Collection[Port]) -> dict[str, Port]:
    """Returns the rules because of which one of `ports` may be closed to a client that the firewall admits.

    The result maps each rule's text to the lowest such port.
    """
    search = _Search(chains)
    search.visit("INPUT", frozenset(ports), is_explicit=False, doubt=None, depth=0)
    return search.found


class _Search:
    def __init__(self, chains: Chains) -> None:
        self._chains = chains
        self._visits = 0
        # The unknown rules so far that may spare packets a later denial, with the ports of those packets.
        self._exceptions: dict[str, frozenset[Port]] = {}
        self.found: dict[str, Port] = {}

    def visit(
        self, chain: str, ports: frozenset[Port], is_explicit: bool, doubt: Rule | None, depth: int
    ) -> frozenset[Port]:
        """Follows the packets for `ports` through a chain, and returns the ports whose packets may come back.

        `doubt` is an unknown jump that has led there.
        """
        returned: frozenset[Port] = frozenset()
        for rule in _effective_rules(self._chains, chain):
            self._visits += 1
            if self._visits > _VISITS_MAX or depth > _DEPTH_MAX:
                break
            matched = ports
            if rule.ports != ALL_PORTS or rule.protocols != ALL_PROTOCOLS:
                matched = frozenset(port for port in ports if rule.has_port(*port))
            if not matched:
                continue
            cause = doubt or (rule if rule.has_unknown_match else None)
            unaccepted = frozenset() if rule.target == "ACCEPT" else matched
            if rule.target in self._chains:
                unaccepted = self.visit(
                    rule.target, matched, is_explicit or rule.is_specific, cause, depth + 1
                )
            elif rule.target not in ("ACCEPT", "RETURN"):
                self._note_denial(rule, matched, is_explicit or rule.is_specific, cause)
            leaves_chain = rule.is_goto or rule.target == "RETURN"
            if cause and (rule.target == "ACCEPT" or (leaves_chain and cause is rule)):
                self._exceptions[cause.text] = self._exceptions.get(cause.text, frozenset()) | matched
            if leaves_chain:
                returned |= matched
            names_clients = rule.interfaces or rule.sources or rule.source_ports != ALL_PORTS
            if not (cause or names_clients or rule.destinations):
                ports -= matched - unaccepted
        return ports | returned

    def _note_denial(self, rule: Rule, ports: frozenset[Port], is_explicit: bool, cause: Rule | None) -> None:
        if cause or rule.target not in _DENIALS:
            self.found.setdefault((cause or rule).text, min(ports))
        elif is_explicit:
            for text, excepted in self._exceptions.items():
                if text not in self.found and not excepted.isdisjoint(ports):
                    self.found[text] = min(excepted & ports)
