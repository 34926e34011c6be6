"""Writes the fixed part of a node's nftables table, which no Service changes. Pure.

The first packet of a connection looks its destination up in the map `services`, which names the chain for
that number of endpoints. The chain draws a random number and looks the endpoint up in a map such as
`tcp_endpoints`. Connection tracking translates all further packets.

The drawn number is kept in the packet's priority until the packet leaves, because nft 1.0.2 takes no `numgen`
in a key. Marks would do too, but VPNs and firewalls route by them.

A client's TCP sends an unanswered SYN again after a second. The rules use that as their retry: they drop a
packet in order to make the client try once more, and then draw an endpoint that it has not tried.

Source: nft(8).
"""

from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra_agent.network.addressing.layout import (
    CLOSE_WAIT_SECONDS,
    DNS_PORT,
    GATEWAY_DEVICE_PREFIX,
    POD_DEVICE_PREFIX,
    VXLAN_PORT,
    FamilyRanges,
    NetworkLayout,
    vni_of,
)

PROTOCOL_NAMES: Final = {6: "tcp", 17: "udp", 132: "sctp"}
WITH_PORTS: Final = "meta l4proto { 6, 17, 132 }"
# Matches the reset with which a host answers a SYN for a closed port.
_REFUSAL: Final = "tcp flags & (rst | ack) == rst | ack tcp sequence 0"
# The upper half of a priority that holds a drawn number. It names a class of traffic control, which no
# queue is likely to have.
_DRAWN: Final = 0x4F52
# A repeated SYN draws this often to find an endpoint that it has not tried.
_DRAWS: Final = 8


def family_keyword(version: int) -> str:
    """Returns nft's keyword for an IP version, which names both the table's family and the IP header."""
    return "ip" if version == 4 else "ip6"


def address_and_port(version: int, protocol: int) -> str:
    """Returns the nft expression for the destination address and port of a packet of one protocol."""
    return f"{family_keyword(version)} daddr . {PROTOCOL_NAMES[protocol]} dport"


def endpoint_key(number: int) -> str:
    """Returns the key of the endpoint with this number."""
    return f"{_DRAWN:x}:{number:x}"


def load_balancing_rules(version: int, protocol: int, count: int, endpoints: str) -> list[str]:
    """Returns the rules that send a connection to one of `count` endpoints in the map `endpoints`."""
    draw = f"meta priority set numgen random mod {count} offset {_DRAWN << 16}"
    send = f"dnat to {address_and_port(version, protocol)} . meta priority map @{endpoints}"
    rules = ["jump impatient", draw]
    if PROTOCOL_NAMES[protocol] == "tcp" and count > 1:
        attempt = f"{family_keyword(version)} saddr . tcp sport . meta priority"
        rules += [f"{attempt} @tried {draw}"] * (_DRAWS - 1) + [f"add @tried {{ {attempt} }}"]
    # A transaction between a packet's two look-ups may have removed the last number.
    return [*rules, send, f"meta priority set {endpoint_key(0)} {send}", "drop"]


def _endpoint_maps(version: int) -> str:
    """Declares the maps from a frontend and a drawn number to an endpoint.

    Each protocol has its own, because nft 1.0 cannot add a rule to a table whose map has `th dport` in its
    values.
    """
    return "\n".join(
        f"map {view}{name}_endpoints {{ typeof {to} . meta priority : {to}; }}"
        for view in ("", "outside_")
        for protocol, name in PROTOCOL_NAMES.items()
        for to in [address_and_port(version, protocol)]
    )


def base_table(layout: NetworkLayout, family: FamilyRanges, *, with_timeouts: bool) -> str:
    """Returns the nft text of the table for one IP family, without any Service.

    `with_timeouts` says that the kernel has CONFIG_NF_CONNTRACK_TIMEOUT.
    """
    parts = (
        _sets(layout, family),
        _destinations(layout, family),
        _sources(layout, family),
        _guards(layout, family),
        _retries(layout, family, with_timeouts),
    )
    return f"table {family_keyword(family.version)} {layout.names.table} {{{''.join(parts)}}}"


def _if(wanted: object, rule: str) -> str:
    return rule if wanted else ""


def _each_service_range(family: FamilyRanges, rule: str) -> str:
    return "\n".join(rule.replace("RANGE", str(each)) for each in family.service_cidrs)


def _sets(layout: NetworkLayout, family: FamilyRanges) -> str:
    ip = family_keyword(family.version)
    address = f"ipv{family.version}_addr"
    frontend = f"{address} . inet_proto . inet_service"
    hairpins = ", ".join(f"{pod} . {pod}" for pod in (str(family.node_cidr[at]) for at in layout.pod_numbers))
    return f"""
    map services {{ type {frontend} : verdict; }}
    map outside_services {{ type {frontend} : verdict; }}
    {_endpoint_maps(family.version)}
    map host_ports {{ type inet_proto . inet_service : {address} . inet_service; }}
    # Frontends outside of the Service ranges.
    set exposed {{ type {frontend}; }}
    # The API of this cluster's masters. Those of other clusters on the machine may have the same address.
    set masters {{ type {frontend}; }}
    set load_balancers {{ type {address}; }}
    set hairpins {{ type {address} . {address}; elements = {{ {hairpins} }}; }}
    # Clients that have been made to try again. The kernel keeps 65,535.
    set waiting {{ type {address} . inet_service; flags dynamic, timeout; timeout 10s; }}
    # The numbers that clients have just drawn.
    set tried {{ typeof {ip} saddr . tcp sport . meta priority; flags dynamic, timeout; timeout 3s; }}
    """


def _destinations(layout: NetworkLayout, family: FamilyRanges) -> str:
    ip = family_keyword(family.version)
    names = layout.names
    key = f"{ip} daddr . meta l4proto . th dport"
    from_own_pod = f'iifname "{names.pod_device_prefix}*"'
    has_node = layout.address.version == family.version
    on_loopback = has_node and layout.address.is_loopback
    return f"""
    chain arriving {{
        type nat hook prerouting priority -100;
        # A connection that is older than the tracking goes on as it began.
        tcp flags & syn == 0 return
        # Another node on this machine serves its own pods.
        iifname "{POD_DEVICE_PREFIX}*" iifname != "{names.pod_device_prefix}*" fib daddr type != local return
        {ip} saddr != {family.cluster_cidr} {key} vmap @outside_services
        goto look_up
    }}
    chain from_host {{
        type nat hook output priority -100;
        tcp flags & syn == 0 return
        # The route says which node of this machine serves the host.
        oifname "{GATEWAY_DEVICE_PREFIX}*" oifname != "{names.gateway_device}" return
        # As with kube-proxy, the traffic policy Local does not apply to the node's own programs. But a node
        # on loopback has no other outside clients than the machine's.
        {_if(on_loopback, f"{ip} daddr {layout.address} {key} vmap @outside_services")}
        goto look_up
    }}
    chain look_up {{
        # Nothing takes over the tunnel between nodes.
        {_if(has_node, f"{ip} daddr @nodes udp dport {VXLAN_PORT} return")}
        {key} vmap @services
        {_each_service_range(family, f"{ip} daddr RANGE goto no_endpoints")}
        {ip} daddr @load_balancers fib daddr type != local {WITH_PORTS} goto no_endpoints
        {_if(family.version == 6, "ip6 daddr ::1 return")}
        # The machine's resolver may be restarting, or not have started yet.
        {_if(family.version == 4, f"ip daddr 127.0.0.0/8 {WITH_PORTS} th dport {DNS_PORT} return")}
        {from_own_pod} {ip} daddr {family.firewall_test_address} dnat to {family.gateway}
        fib daddr type local {WITH_PORTS} dnat to meta l4proto . th dport map @host_ports
    }}
    """


def _sources(layout: NetworkLayout, family: FamilyRanges) -> str:
    """Returns the chains for source NAT.

    A client keeps its own address unless the answer would then not come back through this node.
    """
    ip = family_keyword(family.version)
    node = layout.address
    to_own_node_port = (
        f'{ip} saddr {node} ct original {ip} daddr {node} oifname != "{layout.names.tunnel_device}" return'
    )
    return f"""
    chain leaving {{
        type nat hook postrouting priority 100;
        meta priority & ffff:0 == {endpoint_key(0)} meta priority set none
        oifname "lo" return
        {_if(family.version == 4, f"ip saddr 127.0.0.0/8 ip daddr {family.cluster_cidr} goto hide_client")}
        {ip} saddr . {ip} daddr @hairpins goto hide_client
        oifname "{POD_DEVICE_PREFIX}*" return
        {ip} saddr {family.node_cidr} {ip} daddr != {family.cluster_cidr} goto hide_client
        {ip} saddr {family.node_cidr} return
        iifname "{POD_DEVICE_PREFIX}*" return
        {_each_service_range(family, f"ct original {ip} daddr RANGE goto hide_client")}
        # The answer to a program of the node finds its way back, unless it would need the tunnel.
        {_if(node.version == family.version, to_own_node_port)}
        # A held packet follows its address to the node that announces it now.
        ct status & dnat == 0 {ip} daddr @load_balancers return
        {_was_exposed(ip)} goto hide_client
    }}
    chain hide_client {{
        {ip} daddr {family.cluster_cidr} snat to {family.gateway} fully-random
        masquerade fully-random
    }}
    """


def _was_exposed(ip: str) -> str:
    return f"{WITH_PORTS} ct original {ip} daddr . meta l4proto . ct original proto-dst @exposed"


def _guards(layout: NetworkLayout, family: FamilyRanges) -> str:
    ip = family_keyword(family.version)
    names = layout.names
    nodes = layout.loopback_nodes
    but_nodes = _if(nodes, f"ip daddr != {nodes}")
    to_local_master = f"ip daddr {LOCAL_API_HOST} ip daddr . meta l4proto . th dport @masters"
    private = (
        f'oifname "{names.pod_device_prefix}*" iifname != "{POD_DEVICE_PREFIX}*" '
        "ct state new ct status & dnat == 0 drop"
    )
    return f"""
    chain received {{
        type filter hook prerouting priority -150;
        {_REFUSAL} jump refused
        # A pod must not slip packets into another's flow. TCP has its sequence numbers against that.
        meta l4proto != 6 iifname "{names.pod_device_prefix}*" fib saddr . iif oif missing drop
        ct state established return
        iifname "{names.pod_device_prefix}*" goto from_pod
        # DNS is for the cluster.
        {ip} daddr {family.gateway} {ip} saddr != {family.cluster_cidr} iifname != "lo" {WITH_PORTS} drop
    }}
    chain from_pod {{
        fib saddr . iif oif missing drop
        # It would leave untranslated, and the client would reset a healthy connection.
        meta l4proto 6 ct state invalid drop
        {_if(family.version == 4, f"{to_local_master} return")}
        # route_localnet lets Services lead to and from loopback addresses. It must not let pods go there.
        {_if(family.version == 4, f"ip daddr 127.0.0.0/8 {but_nodes} drop")}
    }}
    chain forwarded {{
        type filter hook forward priority 0;
        # The pods of a node on loopback are as private as the node.
        {_if(layout.address.is_loopback, private)}
        tcp flags & syn == syn {ip} daddr {family.cluster_cidr} tcp option maxseg size set rt mtu
        tcp flags & syn == syn {ip} saddr {family.cluster_cidr} tcp option maxseg size set rt mtu
    }}
    """


def _retries(layout: NetworkLayout, family: FamilyRanges, with_timeouts: bool) -> str:
    ip = family_keyword(family.version)
    client = f"ct original {ip} saddr . ct original proto-src"
    once, twice = (
        f"meta l4proto 6 add @waiting {{ {client} limit rate 1/hour burst {times} packets }} drop"
        for times in (1, 2)
    )
    # A policy does not follow later changes of the machine's settings, so it names this time-out too.
    timeouts = f"syn_sent: 1, close_wait: {CLOSE_WAIT_SECONDS}"
    new_node_port = f"{ip} saddr {layout.address} tcp sport 30000-32767 {once}"
    return f"""
    {_if(with_timeouts, f"ct timeout unanswered {{ protocol tcp; policy = {{ {timeouts} }}; }}")}
    # The kernel forgets an endpoint that does not answer, so that the next SYN draws again.
    chain impatient {{
        {_if(with_timeouts, 'meta l4proto 6 ct timeout set "unanswered"')}
    }}
    # The Service or its first endpoint may be on its way to this node.
    chain no_endpoints {{
        {once}
        meta l4proto 6 reject with tcp reset
        reject
    }}
    chain sent {{
        type filter hook output priority -150;
        {_REFUSAL} jump refused
    }}
    # A refusal ends the tracking. If the client does not get it, its next SYN draws again.
    chain refused {{
        {_if(layout.address.version == family.version, new_node_port)}
        ct status & dnat == 0 return
        ct original {ip} saddr {family.node_cidr} {twice}
        ct original {ip} saddr != {family.cluster_cidr} {_was_exposed(ip)} {twice}
    }}
    """


def tunnel_guard(layout: NetworkLayout) -> str:
    """Returns the rules that let only nodes send packets into the tunnel, as VXLAN has no authentication."""
    version = layout.address.version
    vni = vni_of(layout.families[0].node_cidr)
    return f"""table {family_keyword(version)} {layout.names.table} {{
    set nodes {{ type ipv{version}_addr; }}
    chain tunnelled {{
        type filter hook input priority 0;
        udp dport {VXLAN_PORT} @th,96,24 {vni} {family_keyword(version)} saddr != @nodes drop
    }}
    # A pod's packet would leave with its node's address.
    chain not_tunnelled {{
        type filter hook forward priority 0;
        iifname "{POD_DEVICE_PREFIX}*" {family_keyword(version)} daddr @nodes udp dport {VXLAN_PORT} drop
    }}
    }}"""
