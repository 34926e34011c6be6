"""Writes the nftables table that enforces policies, and the elements of its sets. Pure.

No policy and no pod changes a rule, and the first packet of a connection takes the same look-ups however
many policies there are:

1. Maps give the other end's address a class. Addresses have the same class if they belong to the same groups,
   or to the same ranges. All addresses also have the class ANY_CLASS.
2. The map `ingress` or `egress` leads from the class and the pod's device to the number of a set of ports.
3. The set `ports`, and those such as `tcp_ranges`, say whether the packet's port is one of them.

The packet's priority carries each number to the next look-up, as in network/netfilter/base_rules.py. A
look-up that finds nothing leaves it as it is, which is harmless because no class has the number of a set of
ports.

A pod is known by its device, so no address that it may give itself gets round its egress rules. The rules run
after a Service's address has been translated, and before the source is.

Source: nft(8).
"""

import sys
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra_agent.network.addressing.layout import DNS_PORT, FamilyRanges, NetworkLayout
from orchestra_agent.network.netfilter.base_rules import PROTOCOL_NAMES, family_keyword
from orchestra_agent.network.policies.catalog import DIRECTIONS, EGRESS, INGRESS

ANY_CLASS: Final = 1
# The number of the set of ports that stands for every packet.
ALL_PORTS: Final = 0xFFFFFFFF
# The chain that no table lacks unless something has flushed it.
MAIN_CHAIN: Final = "routed"
VERSIONS: Final = (4, 6)
# What the second part of an element is. Source: linux/netfilter/nf_tables.h, NFTA_SET_ELEM_*.
NOTHING = 0
VALUE = 2
FLAGS = 3
LAST_KEY = 10
_INTERVAL_END: Final = (1).to_bytes(4, "big")
# Shorter ranges of ports are entered one by one, because a hash table is faster to search and to change.
_RANGE_MIN: Final = 9

# A key, what follows it, and the bytes of that.
Element = tuple[bytes, int, bytes]


class Change(NamedTuple):
    """Elements to add to a set or a map, or to delete from it."""

    name: str
    is_added: bool
    elements: list[Element]


def number_key(number: int) -> bytes:
    """Encodes the number of a class or of a set of ports."""
    return number.to_bytes(4, sys.byteorder)


def ports_number(count: int) -> int:
    """Returns one of 65,536 numbers for sets of ports.

    Each reads the same in both byte orders, because versions of nft differ in the one that they use to look
    a priority up in a set of ranges.
    """
    half = count.to_bytes(2, "big")
    return int.from_bytes(half + half[::-1], "big")


def device_key(name: str) -> bytes:
    """Encodes the name of a device."""
    return name.encode().ljust(16, b"\0")


def port_key(port: int) -> bytes:
    """Encodes a port."""
    return port.to_bytes(2, "big") + b"\0\0"


def is_range(first: int, last: int) -> bool:
    """Whether these ports go into a set of ranges, and not one by one into `ports`."""
    return last - first + 1 >= _RANGE_MIN


def port_elements(number: int, protocol: int, first: int, last: int) -> list[tuple[str, Element]]:
    """Returns the elements that put ports into the set of ports with this number, and their sets' names."""
    head = number_key(number)
    if is_range(first, last):
        return [
            (f"{PROTOCOL_NAMES[protocol]}_ranges", (head + port_key(first), LAST_KEY, head + port_key(last)))
        ]
    head += bytes((protocol, 0, 0, 0))
    return [("ports", (head + port_key(port), NOTHING, b"")) for port in range(first, last + 1)]


def member_element(address: str, number: int) -> tuple[str, Element]:
    """Returns the element that gives an address a class, with its map's name."""
    ip = ip_address(address)
    return f"members{ip.version}", (ip.packed, VALUE, number_key(number))


def range_elements(version: int, first: int, end: int, number: int) -> list[Element]:
    """Returns the elements that give a class to the addresses from `first` on and below `end`."""
    size = 4 if version == 4 else 16
    return [
        (first.to_bytes(size, "big"), VALUE, number_key(number)),
        (end.to_bytes(size, "big"), FLAGS, _INTERVAL_END),
    ]


def empty_table(name: str, layout: NetworkLayout) -> str:
    """Returns the nft text of a table that isolates no pod yet."""
    parts = (
        _sets(),
        _entries(layout),
        _judging(INGRESS, INGRESS, "th dport", "passed"),
        _judging(EGRESS, EGRESS, "th dport", "arriving"),
        _judging("dns", EGRESS, "ct original proto-dst", "passed"),
    )
    return f"table inet {name} {{{''.join(parts)}}}"


def _lines(*lines: str) -> str:
    return "\n".join(lines)


def _sets() -> str:
    found = """
    set ports { type classid . inet_proto . inet_service; }
    set hairpins { type ifname . ifname; }
    # The pods that have had drops lately.
    set pace { type ifname; flags dynamic, timeout; timeout 1m; }
    """
    # Each protocol has its own, because nft 1.0.6 cannot look a protocol up in a set of ranges.
    for protocol in PROTOCOL_NAMES.values():
        found += f"set {protocol}_ranges {{ type classid . inet_service; flags interval; }}\n"
    for direction in DIRECTIONS:
        found += f"""
        set {direction}_isolated {{ type ifname; }}
        map {direction} {{ type classid . ifname : classid; }}
        """
    for version in VERSIONS:
        address = f"ipv{version}_addr"
        dropped = f"{{ type ifname . {address} . inet_proto . inet_service; flags dynamic; size 4096; }}"
        found += f"""
        map members{version} {{ type {address} : classid; }}
        map ranges{version} {{ type {address} : classid; flags interval; }}
        set {INGRESS}_dropped{version} {dropped}
        set {EGRESS}_dropped{version} {dropped}
        # The way back of flows that the agent has just ended.
        set ended{version} {{ type {address} . {address} . inet_service . inet_service; timeout 5s; }}
        """
    return found


def _from_proxy(family: FamilyRanges) -> str:
    """Matches the proxy's address of every node, because several nodes may share this kernel."""
    ip = family_keyword(family.version)
    last = family.node_cidr.hostmask
    return f"meta iif 0 {ip} saddr {family.cluster_cidr} {ip} saddr & {last} == {last} goto arriving"


def _entries(layout: NetworkLayout) -> str:
    primary = layout.families[0]
    dns = f"{family_keyword(primary.version)} daddr {primary.gateway} meta l4proto {{ 6, 17 }} ct status dnat"
    ended = (
        f"{ip} saddr . {ip} daddr . th sport . th dport @ended{version} drop"
        for version in VERSIONS
        for ip in [family_keyword(version)]
    )
    isolated = (f"{device} @{each}_isolated drop" for device in ("iifname", "oifname") for each in DIRECTIONS)
    return f"""
    chain {MAIN_CHAIN} {{
        type filter hook postrouting priority 0;
        ct state established,related accept
        jump screen
        {_lines(*map(_from_proxy, layout.families))}
        meta iif 0 accept
        iifname . oifname @hairpins accept
        iifname @{EGRESS}_isolated goto {EGRESS}
        oifname @{INGRESS}_isolated goto {INGRESS}
    }}
    chain to_node {{
        type filter hook input priority 0;
        ct state established,related accept
        iifname != "{layout.names.pod_device_prefix}*" accept
        jump screen
        iifname @{EGRESS}_isolated {dns} ct original proto-dst {DNS_PORT} goto dns
        iifname @{EGRESS}_isolated goto {EGRESS}
    }}
    # A connection that has been ended must not come back as one that its server has begun.
    chain screen {{
        tcp flags & (syn | ack) == syn return
        meta l4proto 6 goto midstream
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} ip6 hoplimit 255 accept
        {_lines(*ended)}
    }}
    chain midstream {{
        {_lines(*isolated)}
    }}
    chain arriving {{
        oifname @{INGRESS}_isolated goto {INGRESS}
        goto passed
    }}
    chain passed {{
        meta priority set none accept
    }}
    """


def _judging(chain: str, direction: str, port: str, onward: str) -> str:
    """Returns the chains that send an allowed packet to the chain `onward`, and count and drop any other."""
    device, other = ("oifname", "saddr") if direction == INGRESS else ("iifname", "daddr")
    # nft knows the type of a connection's port only after a match on the protocol.
    typed = "meta l4proto { 6, 17 }" if port.startswith("ct ") else ""
    ranges = (
        f"meta l4proto {number} meta priority . {port} @{name}_ranges goto {onward}"
        for number, name in PROTOCOL_NAMES.items()
    )
    classes = []
    counts = []
    for version in VERSIONS:
        address = f"{family_keyword(version)} {other}"
        key = f"{device} . {address} . meta l4proto . {port}"
        dropped = f"@{direction}_dropped{version}"
        classes += [
            f"meta priority set {address} map @{name}{version} jump {chain}_ports"
            for name in ("members", "ranges")
        ]
        # A port scan must leave room for the drops of other pods.
        pace = f"update @pace {{ {device} limit rate 10/second burst 40 packets }}"
        counts += [
            # A look-up that finds its element counts the packet.
            f"{typed} {key} {dropped} drop",
            f"{typed} meta nfproto ipv{version} {pace} add {dropped} {{ {key} counter }} drop",
        ]
    return f"""
    chain {chain} {{
        {_lines(*classes)}
        meta priority set 0:{ANY_CLASS} jump {chain}_ports
        ct state != new drop
        {_lines(*counts)}
        drop
    }}
    chain {chain}_ports {{
        meta priority set meta priority . {device} map @{direction}
        meta priority {ALL_PORTS >> 16:x}:{ALL_PORTS & 0xFFFF:x} goto {onward}
        {typed} meta priority . meta l4proto . {port} @ports goto {onward}
        {_lines(*ranges)}
    }}
    """
