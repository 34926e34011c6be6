"""Parses `iptables -S` into what each rule does with the first packet of an incoming connection.

That packet is a SYN, or a first UDP or SCTP packet. It comes from another machine, and is unicast to an
address of this one. Matches that have the same result for all such packets are evaluated here.

Source: iptables(8) and iptables-extensions(8).
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

# Sorted, disjoint ranges, each as its first and last port.
PortRanges = tuple[tuple[int, int], ...]

_PORT_MAX: Final = 65535
ALL_PORTS: Final[PortRanges] = ((0, _PORT_MAX),)
_PROTOCOL_NUMBERS: Final = {"tcp": 6, "udp": 17, "sctp": 132, "6": 6, "17": 17, "132": 132}
ALL_PROTOCOLS: Final = frozenset(_PROTOCOL_NUMBERS.values())
# A word keeps its quotes, so that a quoted text is never taken for an option.
_WORD: Final = re.compile(r'"(?:[^"\\]|\\.)*"|\S+')
# The modules that match nothing but what their options say.
_PLAIN_MODULES: Final = frozenset(
    ("tcp", "udp", "sctp", "multiport", "comment", "conntrack", "state", "addrtype", "pkttype", "iprange")
)
_INTERFACE: Final = re.compile(r"[A-Za-z0-9_.@-]{1,15}\+?")
_PORT_RANGE: Final = re.compile(r"([0-9]{1,5})(?::([0-9]{1,5}))?")
# Options that hold if their list of values has this one.
_VALUE_OF_FIRST_PACKET: Final = {
    "--ctstate": "NEW",
    "--state": "NEW",
    "--dst-type": "LOCAL",
    "--pkt-type": "unicast",
}


class Comparison(NamedTuple):
    """An interface's name, a CIDR or a range FIRST-LAST, which a packet must have, or if negated must not."""

    value: str
    is_negated: bool


@dataclass
class Rule:
    # The line of the listing.
    text: str
    # A chain, a target such as DROP, or "" if the rule only counts.
    target: str = ""
    is_goto: bool = False
    protocols: frozenset[int] = ALL_PROTOCOLS
    ports: PortRanges = ALL_PORTS
    source_ports: PortRanges = ALL_PORTS
    # A name that ends with "+" is a prefix.
    interfaces: list[Comparison] = field(default_factory=list)
    sources: list[Comparison] = field(default_factory=list)
    destinations: list[Comparison] = field(default_factory=list)
    # Whether the rule has further matches, so that it applies to only some of the packets described above.
    has_unknown_match: bool = False

    @property
    def is_specific(self) -> bool:
        """Whether the rule names an interface, an address or a port. A protocol alone does not count."""
        has_ports = (self.ports, self.source_ports) != (ALL_PORTS, ALL_PORTS)
        return bool(has_ports or self.interfaces or self.sources or self.destinations)

    def has_port(self, protocol: int, port: int) -> bool:
        return protocol in self.protocols and any(first <= port <= last for first, last in self.ports)


class _Option(NamedTuple):
    name: str
    values: list[str]
    is_negated: bool


def parse_chains(listing: Iterable[str], version: int) -> dict[str, list[Rule]]:
    """Returns the rules of each chain, except rules that cannot match a new connection."""
    chains: dict[str, list[Rule]] = {"INPUT": []}
    for line in listing:
        match _WORD.findall(line):
            case ["-N", chain]:
                chains.setdefault(chain, [])
            case ["-A", chain, *words]:
                rules = chains.setdefault(chain, [])
                if rule := _parse_rule(line, words, version):
                    rules.append(rule)
    return chains


def _parse_rule(line: str, words: Sequence[str], version: int) -> Rule | None:
    rule = Rule(line)
    for option in _options(words):
        if option.name in ("-j", "-g") and option.values:
            rule.target = option.values[0]
            rule.is_goto = option.name == "-g"
            # The remaining options are the target's.
            break
        try:
            if not _add_match(rule, option, version):
                return None
        except ValueError:
            rule.has_unknown_match = True
    if any(word.startswith('"') and not word[1:].endswith('"') for word in words) and not rule.target:
        # A comment has a line break, so the target is on another line.
        rule.target = "?"
    return rule if rule.protocols and rule.ports and rule.source_ports else None


def _options(words: Sequence[str]) -> Iterator[_Option]:
    option = _Option("", [], is_negated=False)
    is_negated = False
    for word in words:
        # These values are not quoted, even if they look like an option.
        awaits_name = option.name in ("--comment", "--name", "-i", "-j", "-g") and not option.values
        if awaits_name or not word.startswith(("-", "!")):
            option.values.append(word)
        elif word == "!":
            is_negated = True
        else:
            if option.name:
                yield option
            option = _Option(word, [], is_negated)
            is_negated = False
    if option.name:
        yield option


def _add_match(rule: Rule, option: _Option, version: int) -> bool:
    """Narrows a rule by an option. Returns False if no first packet matches it.

    Raises: ValueError, if the option is not understood.
    """
    is_negated = option.is_negated
    match option.name, option.values:
        case "-m", [module] if module in _PLAIN_MODULES:
            pass
        case "--comment", _:
            pass
        case "-p", [name]:
            named = ALL_PROTOCOLS if name in ("all", "0") else ALL_PROTOCOLS & {_PROTOCOL_NUMBERS.get(name)}
            rule.protocols = ALL_PROTOCOLS - named if is_negated else named
        case "--dport" | "--dports", [ports]:
            rule.ports = _intersection(rule.ports, _port_ranges(ports, is_negated))
        case "--sport" | "--sports", [ports]:
            rule.source_ports = _intersection(rule.source_ports, _port_ranges(ports, is_negated))
        case "-s" | "--src-range", [addresses]:
            rule.sources.append(Comparison(_addresses(addresses, version), is_negated))
        case "-d" | "--dst-range", [addresses]:
            rule.destinations.append(Comparison(_addresses(addresses, version), is_negated))
        # An incoming packet has no output interface, and an ordinary one has no IPv6 routing header.
        case ("-i", ["lo"]) | ("-o", [_]) | ("-f", []):
            return is_negated
        case "-m", ["rt"]:
            return False
        case "-i", [name] if _INTERFACE.fullmatch(name):
            rule.interfaces.append(Comparison(name, is_negated))
        case "--tcp-flags", [examined, expected]:
            has_syn = not {"SYN", "ALL"}.isdisjoint(examined.split(","))
            return (expected == ("SYN" if has_syn else "NONE")) != is_negated
        case name, [values] if name in _VALUE_OF_FIRST_PACKET:
            return (_VALUE_OF_FIRST_PACKET[name] in values.split(",")) != is_negated
        case _:
            raise ValueError(option.name)
    return True


def _addresses(text: str, version: int) -> str:
    """Returns a CIDR or a range FIRST-LAST in its standard form. Raises: ValueError."""
    # `ipaddress` would also take a zone, and would invert a mask such as 0.0.0.255.
    if not re.fullmatch(r"[0-9a-f.:]+(/[0-9]+|-[0-9a-f.:]+)?", text):
        raise ValueError(text)
    if "-" in text:
        first, last = map(ip_address, text.split("-"))
        if first.version == last.version == version and int(first) <= int(last):
            return f"{first}-{last}" if first != last else str(first)
    else:
        network = ip_network(text, strict=False)
        if network.version == version:
            return str(network)
    raise ValueError(text)


def _port_ranges(text: str, is_negated: bool) -> PortRanges:
    """Parses a list such as "80,8000:8100". Raises: ValueError."""
    ranges = []
    for part in text.split(","):
        match = _PORT_RANGE.fullmatch(part)
        if not match or not int(match[1]) <= int(match[2] or match[1]) <= _PORT_MAX:
            raise ValueError(text)
        ranges.append((int(match[1]), int(match[2] or match[1])))
    others = _complement(sorted(ranges))
    return others if is_negated else _complement(others)


def _complement(ranges: Iterable[tuple[int, int]]) -> PortRanges:
    """Returns the other ports. `ranges` is sorted, and may overlap."""
    gaps = []
    start = 0
    for first, last in (*ranges, (_PORT_MAX + 1, _PORT_MAX + 1)):
        if start < first:
            gaps.append((start, first - 1))
        start = max(start, last + 1)
    return tuple(gaps)


def _intersection(some: PortRanges, others: PortRanges) -> PortRanges:
    return _complement(sorted(_complement(some) + _complement(others)))
