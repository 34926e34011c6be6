"""Generates the nftables table that enforces NetworkPolicies, and encodes the elements of its sets.

A change of policies or pods changes only the elements, never the rules. The first packet of a connection
takes the same look-ups however many policies there are:

1. The remote address is mapped to up to three *classes*. A class is a number for a group of addresses that
   policies treat alike. The map `members` gives one class to pods that the same selectors match, and `ranges`
   gives one to addresses that the same ipBlocks match. Every address also has ANY_CLASS.
2. For each class, the map `ingress` or `egress` is searched with the key (class, the local pod's network
   device). The value is a number that stands for the allowed ports. Such a *set of ports* is not an nftables
   set of its own: all of them share the nftables sets of step 3.
3. The packet is allowed if the pair of that number and its destination port is in the nftables set `ports`
   (single ports) or in one such as `tcp_ranges` (port ranges).

nftables has no variables, so the packet's priority field (of the type `classid`) carries each number to the
next look-up. A look-up that finds nothing leaves the field unchanged. That is harmless, because no class has
the same number as a set of ports. The chain `passed` clears the field before it accepts the packet.

A pod is identified by its device, so it cannot evade its egress rules by giving itself another address. The
rules run after a Service's address has been translated (DNAT), and before the source address is (SNAT).

Source: nft(8).
"""

import sys
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra_agent.network.addressing.layout import DNS_PORT, RELAYED_MARK, FamilyRanges, NetworkLayout
from orchestra_agent.network.netfilter.base_rules import PROTOCOL_NAMES, family_keyword
from orchestra_agent.network.policies.catalog import DIRECTIONS, EGRESS, INGRESS

ANY_CLASS: Final = 1
# The number of the set of ports that stands for every packet.
ALL_PORTS: Final = 0xFFFFFFFF
# This chain always has rules, so an empty one shows that another program has flushed the table.
MAIN_CHAIN: Final = "routed"
# The IP versions.
VERSIONS: Final = (4, 6)
# The types of the attribute that may follow an element's key: none, a map's value, flags, or the last key of
# a range. Source: linux/netfilter/nf_tables.h, NFTA_SET_ELEM_DATA, _FLAGS and _KEY_END.
NOTHING = 0
VALUE = 2
FLAGS = 3
LAST_KEY = 10
# The flag of an element that marks the end of an interval.
_INTERVAL_END: Final = (1).to_bytes(4, "big")
# A range with fewer ports is entered port by port, because a hash table is faster to search and to change.
_RANGE_MIN: Final = 9

# An element of a set or map: (key, one of the four types above, the bytes of that attribute).
Element = tuple[bytes, int, bytes]


class SetChange(NamedTuple):
    """Elements to add to a set or a map, or to delete from it."""

    name: str
    is_added: bool
    elements: list[Element]


def number_key(number: int) -> bytes:
    """Encodes the number of a class or of a set of ports."""
    return number.to_bytes(4, sys.byteorder)


def ports_number(index: int) -> int:
    """Returns the number that identifies a set of ports, made from a counter (`index`) of at most 65,535.

    Its four bytes are a palindrome, such as 01 02 02 01, so byte order does not matter. Versions of nft use
    different byte orders when they look the packet's priority field up in a set such as `tcp_ranges`.
    """
    half = index.to_bytes(2, "big")
    return int.from_bytes(half + half[::-1], "big")


def device_key(name: str) -> bytes:
    """Encodes the name of a device, padded to the kernel's IFNAMSIZ."""
    return name.encode().ljust(16, b"\0")


def port_key(port: int) -> bytes:
    """Encodes a port. nftables pads each part of a concatenated key to four bytes."""
    return port.to_bytes(2, "big") + b"\0\0"


def is_range(first: int, last: int) -> bool:
    """Whether the ports `first` to `last` are stored as one range, rather than one by one in `ports`."""
    return last - first + 1 >= _RANGE_MIN


def port_elements(number: int, protocol: int, first: int, last: int) -> list[tuple[str, Element]]:
    """Returns the (nftables set, element) pairs that add these ports to the set of ports `number`."""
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
        _entry_chains(layout),
        _policy_chains(chain=INGRESS, direction=INGRESS, port="th dport", onward="passed"),
        # A packet that its source may send must still pass the ingress check of a destination on this node.
        _policy_chains(chain=EGRESS, direction=EGRESS, port="th dport", onward="arriving"),
        # DNAT sends queries for port 53 to the port on which the node's DNS server really listens. Policies
        # name port 53, so egress is checked against the original port.
        _policy_chains(chain="dns", direction=EGRESS, port="ct original proto-dst", onward="passed"),
        _to_host_namespace_chains(layout),
    )
    return f"table inet {name} {{{''.join(parts)}}}"


def _lines(*lines: str) -> str:
    return "\n".join(lines)


def _sets() -> str:
    """Returns the nft text that declares all sets and maps.

    The "sets of drops", such as `egress_dropped4`, count the packets that policies have denied. When a policy
    change forbids an open connection, the agent deletes it from conntrack. For UDP and SCTP, it also lists
    the connection in `ended4` or `ended6` for a few seconds, so that the server's replies are dropped.
    """
    text = """
    set ports { type classid . inet_proto . inet_service; }
    # Each isolated pod's device, paired with itself: a pod may always reach itself through a Service.
    set hairpins { type ifname . ifname; }
    # The rate limit on new elements of the sets of drops, for each pod's device.
    set pace { type ifname; flags dynamic, timeout; timeout 1m; }
    """
    # TCP, UDP and SCTP each have their own set of port ranges, because nft 1.0.6 cannot look a protocol up in
    # a set that has the flag `interval`.
    for protocol in PROTOCOL_NAMES.values():
        text += f"set {protocol}_ranges {{ type classid . inet_service; flags interval; }}\n"
    for direction in DIRECTIONS:
        text += f"""
        set {direction}_isolated {{ type ifname; }}
        map {direction} {{ type classid . ifname : classid; }}
        """
    for version in VERSIONS:
        address = f"ipv{version}_addr"
        # A set of drops has a counter for each pod, remote address, protocol and port, to report in Events.
        dropped = f"{{ type ifname . {address} . inet_proto . inet_service; flags dynamic; size 4096; }}"
        text += f"""
        map members{version} {{ type {address} : classid; }}
        map ranges{version} {{ type {address} : classid; flags interval; }}
        set {INGRESS}_dropped{version} {dropped}
        set {EGRESS}_dropped{version} {dropped}
        # The reply direction of UDP and SCTP connections that the agent has just ended as forbidden.
        set ended{version} {{ type {address} . {address} . inet_service . inet_service; timeout 5s; }}
        """
    return text


def _from_proxy(family: FamilyRanges) -> str:
    """Returns the rule that applies pods' ingress policies to connections from an Ingress proxy.

    Other traffic from the node itself (`meta iif 0`) always passes. The proxy's source address is the last
    one of its node's pod CIDR, such as 10.0.1.255. Several nodes may run on one machine, so the rule matches
    the last address of any node's pod CIDR.
    """
    ip = family_keyword(family.version)
    last = family.node_cidr.hostmask
    return f"meta iif 0 {ip} saddr {family.cluster_cidr} {ip} saddr & {last} == {last} goto arriving"


def _is_host_namespace(layout: NetworkLayout, field: str) -> str:
    """Returns the match for the host namespace of any node, as a packet's "saddr" or "daddr".

    A node of a local cluster may run its hostNetwork pods in such a network namespace, which is linked to the
    pod network with the first address of the node's pod CIDR. Policies treat it as the node itself.
    """
    family = layout.family(4)
    assert family is not None
    return f"ip {field} {family.cluster_cidr} ip {field} & {family.node_cidr.hostmask} == 0.0.0.0"


def _host_namespace_rules(layout: NetworkLayout) -> list[str]:
    """Returns the rules of the main chain for connections from and to host namespaces."""
    if not layout.allows_host_namespace:
        return []
    to_node_address = f"{_is_host_namespace(layout, 'daddr')} ct original ip daddr {layout.loopback_nodes}"
    return [
        f"{_is_host_namespace(layout, 'saddr')} accept",
        f"iifname @{EGRESS}_isolated {to_node_address} goto to_host_namespace",
    ]


def _to_host_namespace_chains(layout: NetworkLayout) -> str:
    """Returns the chains that check a connection to a host namespace by its address before DNAT.

    That is the node's address, which is the one that an ipBlock names.
    """
    if not layout.allows_host_namespace:
        return ""
    return _policy_chains("to_host_namespace", EGRESS, port="th dport", onward="passed", before_dnat=True)


def _entry_chains(layout: NetworkLayout) -> str:
    """Returns the chains that decide which checks a packet needs, starting at the netfilter hooks."""
    primary = layout.families[0]
    # The protocol numbers 6 and 17, here and below, are TCP and UDP.
    dns = f"{family_keyword(primary.version)} daddr {primary.gateway} meta l4proto {{ 6, 17 }} ct status dnat"
    drop_ended = []
    for version in VERSIONS:
        ip = family_keyword(version)
        drop_ended.append(f"{ip} saddr . {ip} daddr . th sport . th dport @ended{version} drop")
    drop_isolated = (
        f"{device} @{each}_isolated drop" for device in ("iifname", "oifname") for each in DIRECTIONS
    )
    return f"""
    chain {MAIN_CHAIN} {{
        type filter hook postrouting priority 0;
        ct state established,related accept
        jump screen
        {_lines(*map(_from_proxy, layout.families))}
        meta iif 0 meta mark & {RELAYED_MARK:#x} != 0 goto arriving
        meta iif 0 accept
        {_lines(*_host_namespace_rules(layout))}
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
    # After the agent has deleted a forbidden connection from conntrack, the server's next packet would look
    # like a new connection in the opposite direction, which may be allowed. This chain drops such packets.
    chain screen {{
        tcp flags & (syn | ack) == syn return
        meta l4proto 6 goto midstream
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} ip6 hoplimit 255 accept
        {_lines(*drop_ended)}
    }}
    # TCP packets other than a SYN that belong to no tracked connection.
    chain midstream {{
        {_lines(*drop_isolated)}
    }}
    # The packet may leave its source. Check the destination's ingress.
    chain arriving {{
        oifname @{INGRESS}_isolated goto {INGRESS}
        goto passed
    }}
    chain passed {{
        meta priority set none accept
    }}
    """


def _policy_chains(chain: str, direction: str, port: str, onward: str, *, before_dnat: bool = False) -> str:
    """Returns the chains that send an allowed packet to the chain `onward`, and count and drop any other.

    `port` is the nft expression for the destination port. With `before_dnat`, the remote address is the one
    that the connection had before DNAT.
    """
    device = "oifname" if direction == INGRESS else "iifname"
    remote = "saddr" if direction == INGRESS else "daddr"
    # nft knows the type of a connection's port only after a match on the protocol.
    typed = "meta l4proto { 6, 17 }" if port.startswith("ct ") else ""
    ranges = (
        f"meta l4proto {number} meta priority . {port} @{name}_ranges goto {onward}"
        for number, name in PROTOCOL_NAMES.items()
    )
    classes = []
    counts = []
    for version in VERSIONS:
        address = f"{family_keyword(version)} {remote}"
        if before_dnat:
            address = f"ct original {address}"
        key = f"{device} . {address} . meta l4proto . {port}"
        dropped = f"@{direction}_dropped{version}"
        classes += [
            f"meta priority set {address} map @{name}{version} jump {chain}_ports"
            for name in ("members", "ranges")
        ]
        # The set `pace` limits how fast each pod adds elements to the sets such as `egress_dropped4`, so that
        # a port scan leaves room in them for the dropped packets of other pods.
        pace = f"update @pace {{ {device} limit rate 10/second burst 40 packets }}"
        counts += [
            # A look-up that finds its element counts the packet.
            f"{typed} {key} {dropped} drop",
            f"{typed} meta nfproto ipv{version} {pace} add {dropped} {{ {key} counter }} drop",
        ]
    # `ct state != new drop` drops a denied packet without counting it, unless it opens a connection.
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
