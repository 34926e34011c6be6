"""Generates the static part of a node's nftables table, and documents the layout of the whole table.

Each node has one table for each IP family, named `orchestra-` plus an id of the node, which does the work of
kube-proxy. `Ruleset` adds elements and chains for each frontend: an address, protocol and port that clients
connect to.

Several nodes may share a machine, so each table skips the traffic of the other nodes. The nodes of `orchestra
up` are "on loopback": their IPs are in 127.0.0.0/8.

A "pod device" is the node's end of a pod's veth pair.

The base chains, in the order in which a packet meets them:

    hook         type    chain          purpose
    prerouting   filter  received       drops spoofed packets, and refusals of connections to be retried
    prerouting   nat     arriving       DNAT for pods and other machines
    input        filter  tunnelled      accepts VXLAN packets only from nodes
    forward      filter  not_tunnelled  drops VXLAN packets that pods send to nodes
    forward      filter  forwarded      clamps the TCP MSS
    output       filter  sent           drops this machine's refusals of connections to be retried
    output       nat     from_host      DNAT for programs of this machine
    postrouting  nat     leaving        SNAT

Load balancing takes two hash lookups for the first packet of a connection. Connection tracking translates all
later packets.

1. The chain `look_up` finds the frontend in the verdict map `services`. That leads to a chain such as
   `tcp_one_of_3`, which all frontends with this protocol and this number of endpoints share.
2. That chain picks a random endpoint index, and looks up the frontend's address and port together with that
   index in a map such as `tcp_endpoints`. The result is the target of the DNAT.

The index is stored in the packet's priority (its traffic control class) until the packet leaves, because nft
1.0.2 does not accept `numgen` in a map key. The packet mark would work too, but VPNs and firewalls route by
it.

The rules retry failed TCP connections by relying on the client, which retransmits an unanswered SYN after a
second. They drop the SYN or its "refusal" (the RST that answers it) to cause that retransmission, and then
pick an endpoint that the client has not tried.

Source: nft(8). `sleep_rules.py` adds the chains for Services that scale to zero.
"""

from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra_agent.network.addressing.layout import (
    CLOSE_WAIT_SECONDS,
    DNS_PORT,
    DOCKER_DNS,
    GATEWAY_DEVICE_PREFIX,
    HOST_NAMESPACE_NUMBER,
    POD_DEVICE_PREFIX,
    VXLAN_PORT,
    FamilyRanges,
    NetworkLayout,
    vni_of,
)

PROTOCOL_NAMES: Final = {6: "tcp", 17: "udp", 132: "sctp"}
# Matches the protocols that have ports: TCP, UDP and SCTP.
WITH_PORTS: Final = "meta l4proto { 6, 17, 132 }"
# Matches a refusal: the RST with which a host answers a SYN for a closed port.
_REFUSAL: Final = "tcp flags & (rst | ack) == rst | ack tcp sequence 0"
# A priority is written MAJOR:MINOR, with 16 bits each. The minor number holds the endpoint index. The major
# number is this arbitrary value ("OR" in ASCII), which no queueing discipline is likely to use.
_PRIORITY_MAJOR: Final = 0x4F52
# How many random indexes are drawn at most for one SYN, to find an endpoint that the client has not tried.
_PICKS_MAX: Final = 8


def family_keyword(version: int) -> str:
    """Returns nft's keyword for an IP version, which names both the table's family and the IP header."""
    return "ip" if version == 4 else "ip6"


def address_and_port(version: int, protocol: int) -> str:
    """Returns the nft expression for the destination address and port of a packet of one protocol."""
    return f"{family_keyword(version)} daddr . {PROTOCOL_NAMES[protocol]} dport"


def endpoint_key(index: int) -> str:
    """Returns the priority that stands for an endpoint index in the keys of the endpoint maps."""
    return f"{_PRIORITY_MAJOR:x}:{index:x}"


def load_balancing_rules(version: int, protocol: int, count: int, endpoint_map: str) -> list[str]:
    """Returns the rules that send a connection to a random one of `count` endpoints in `endpoint_map`."""
    pick_index = f"meta priority set numgen random mod {count} offset {_PRIORITY_MAJOR << 16}"
    dnat = f"dnat to {address_and_port(version, protocol)} . meta priority map @{endpoint_map}"
    # The chain `impatient` sets a short connection tracking timeout for unanswered SYNs.
    rules = ["jump impatient", pick_index]
    if PROTOCOL_NAMES[protocol] == "tcp" and count > 1:
        # Pick again while this client has already tried the index. nftables has no loops, so the rule is
        # written out several times.
        attempt = f"{family_keyword(version)} saddr . tcp sport . meta priority"
        rules += [f"{attempt} @tried {pick_index}"] * (_PICKS_MAX - 1)
        rules.append(f"add @tried {{ {attempt} }}")
    # Between the packet's lookups in `services` and in `endpoint_map`, an update of the table may have
    # removed the highest index. So index 0 is the fallback.
    return [*rules, dnat, f"meta priority set {endpoint_key(0)} {dnat}", "drop"]


def _endpoint_maps(version: int) -> str:
    """Declares the maps from a frontend's address and port and an endpoint index to that endpoint.

    Each protocol has its own map. A shared map would need the protocol-independent `th dport` in its value
    type, and nft 1.0 fails to add rules to a table with such a map. The maps with the prefix `outside_` have
    the endpoints of the frontends in the map `outside_services`.
    """
    maps = []
    for prefix in ("", "outside_"):
        for protocol, name in PROTOCOL_NAMES.items():
            destination = address_and_port(version, protocol)
            maps.append(
                f"map {prefix}{name}_endpoints {{ typeof {destination} . meta priority : {destination}; }}"
            )
    return "\n".join(maps)


def base_table(layout: NetworkLayout, family: FamilyRanges, *, with_timeouts: bool) -> str:
    """Returns the nft text of the table for one IP family, without any Service.

    `with_timeouts` adds a connection tracking policy, which needs a kernel with CONFIG_NF_CONNTRACK_TIMEOUT.
    """
    parts = (
        _sets(layout, family),
        _dnat_chains(layout, family),
        _snat_chains(layout, family),
        _filter_chains(layout, family),
        _retry_chains(layout, family, with_timeouts),
    )
    return f"table {family_keyword(family.version)} {layout.names.table} {{{''.join(parts)}}}"


def _if(condition: bool, rule: str) -> str:
    return rule if condition else ""


def _each_service_range(family: FamilyRanges, rule: str) -> str:
    """Repeats a rule for each Service CIDR, which replaces the word RANGE in the rule."""
    return "\n".join(rule.replace("RANGE", str(each)) for each in family.service_cidrs)


def _sets(layout: NetworkLayout, family: FamilyRanges) -> str:
    """Declares the sets and maps, except for the set `nodes`, which `tunnel_guard` declares.

    The "address pool" has the IPs that Orchestra itself assigns to LoadBalancer Services.
    """
    ip = family_keyword(family.version)
    address = f"ipv{family.version}_addr"
    frontend = f"{address} . inet_proto . inet_service"
    numbers = list(layout.pod_numbers)
    if layout.allows_host_namespace:
        # The namespace of the node's hostNetwork pods is linked like a pod.
        numbers.append(HOST_NAMESPACE_NUMBER)
    pod_ips = (str(family.node_cidr[number]) for number in numbers)
    hairpins = ", ".join(f"{pod_ip} . {pod_ip}" for pod_ip in pod_ips)
    return f"""
    # From each frontend to the chain that serves it, or to `accept` if it must not be translated.
    map services {{ type {frontend} : verdict; }}
    # Overrides `services` for clients outside the cluster, where externalTrafficPolicy is Local.
    map outside_services {{ type {frontend} : verdict; }}
    {_endpoint_maps(family.version)}
    # From each hostPort that applies to all addresses of the machine to the address and port of its pod.
    map host_ports {{ type inet_proto . inet_service : {address} . inet_service; }}
    # From the protocol and port of a query for the DNS address of Docker to the DNS server of the node.
    map docker_dns {{ type inet_proto . inet_service : {address} . inet_service; }}
    # The frontends outside the Service CIDRs, such as node ports, external IPs and load balancer IPs.
    set exposed {{ type {frontend}; }}
    # The API servers of this cluster. Those of other clusters on this machine may differ only in the port.
    set masters {{ type {frontend}; }}
    # The addresses of LoadBalancer Services that are in the address pool of Orchestra.
    set load_balancers {{ type {address}; }}
    # Each possible pod address of this node, paired with itself, to match source == destination.
    set hairpins {{ type {address} . {address}; elements = {{ {hairpins} }}; }}
    # The address and port of each client that was made to retry, with a counter. The kernel keeps 65,535.
    set waiting {{ type {address} . inet_service; flags dynamic, timeout; timeout 10s; }}
    # The endpoint indexes that each client address and port has just tried.
    set tried {{ typeof {ip} saddr . tcp sport . meta priority; flags dynamic, timeout; timeout 3s; }}
    """


def _dnat_chains(layout: NetworkLayout, family: FamilyRanges) -> str:
    """Returns the chains for destination NAT, which see only the first packet of each connection."""
    ip = family_keyword(family.version)
    names = layout.names
    frontend = f"{ip} daddr . meta l4proto . th dport"
    from_own_pod = f'iifname "{names.pod_device_prefix}*"'
    has_node_address = layout.address.version == family.version
    is_on_loopback = has_node_address and layout.address.is_loopback
    docker_dns = (
        f"{from_own_pod} ip daddr {DOCKER_DNS} {WITH_PORTS} dnat to meta l4proto . th dport map @docker_dns"
    )
    to_loopback_from_outside = f'iifname != "{POD_DEVICE_PREFIX}*" ip daddr 127.0.0.0/8'
    # The route to a cluster IP leads to a gateway device.
    to_cluster_ip = f'oifname "{GATEWAY_DEVICE_PREFIX}*"'
    gateway_offset = "0.0.0.1" if family.version == 4 else "::1"
    from_any_gateway = (
        f"{ip} saddr {family.cluster_cidr} {ip} saddr & {family.node_cidr.hostmask} == {gateway_offset}"
    )
    # `routing/firewall.py` tests whether the machine's firewall lets pods reach the node's DNS server. It
    # sends a packet from a pod to `firewall_test_address`, which no pod has. Real DNS queries arrive
    # at the gateway address by DNAT, and a firewall may treat translated packets differently. So the test
    # packet is translated to the gateway address too.
    return f"""
    chain arriving {{
        type nat hook prerouting priority -100;
        # A connection that began before connection tracking did must stay untranslated.
        tcp flags & syn == 0 return
        # A pod of another node on this machine is served by that node, unless it connects to the machine.
        iifname "{POD_DEVICE_PREFIX}*" iifname != "{names.pod_device_prefix}*" fib daddr type != local return
        {_if(family.version == 4, docker_dns)}
        # The kernel drops a packet from another machine to a loopback address, but only if it is not
        # translated.
        {_if(family.version == 4, f"{to_loopback_from_outside} return")}
        {ip} saddr != {family.cluster_cidr} {frontend} vmap @outside_services
        goto look_up
    }}
    chain from_host {{
        type nat hook output priority -100;
        tcp flags & syn == 0 return
        # Of the nodes on this machine, the node whose gateway address is the source serves the connection.
        {to_cluster_ip} {ip} saddr {family.gateway} goto look_up
        {_if(layout.address.is_loopback, f"{to_cluster_ip} {from_any_gateway} return")}
        # With another source, it is the node whose gateway device has the route.
        {to_cluster_ip} oifname != "{names.gateway_device}" return
        # As with kube-proxy, the traffic policy Local does not apply to programs on the node. A node on
        # loopback is the exception, because these programs are its only clients from outside the cluster.
        {_if(is_on_loopback, f"{ip} daddr {layout.address} {frontend} vmap @outside_services")}
        goto look_up
    }}
    chain look_up {{
        # No Service or hostPort may capture the VXLAN traffic between nodes.
        {_if(has_node_address, f"{ip} daddr @nodes udp dport {VXLAN_PORT} return")}
        {frontend} vmap @services
        # Reject unknown cluster IPs and ports, and the unused ports of load balancer IPs.
        {_each_service_range(family, f"{ip} daddr RANGE goto no_endpoints")}
        {ip} daddr @load_balancers fib daddr type != local {WITH_PORTS} goto no_endpoints
        # hostPorts do not apply to ::1, because the kernel cannot route such packets to a pod.
        {_if(family.version == 6, "ip6 daddr ::1 return")}
        # Nor do they apply to port 53 on loopback, even while the resolver of the machine is not listening.
        {_if(family.version == 4, f"ip daddr 127.0.0.0/8 {WITH_PORTS} th dport {DNS_PORT} return")}
        # The test packet of routing/firewall.py is translated like a DNS query.
        {from_own_pod} {ip} daddr {family.firewall_test_address} dnat to {family.gateway}
        fib daddr type local {WITH_PORTS} dnat to meta l4proto . th dport map @host_ports
    }}
    """


def _snat_chains(layout: NetworkLayout, family: FamilyRanges) -> str:
    """Returns the chains for source NAT.

    A client keeps its own address, unless the reply would then not come back through this node.

    One rule in `leaving` is for a packet that was "held". When a client connects to a Service that is scaled
    to zero, this node queues the packet until a pod has started. By then, the pod's node may have taken over
    the load balancer IP (it "announces" it by ARP). This node then forwards the packet there without NAT.
    """
    ip = family_keyword(family.version)
    node = layout.address
    # A program on this node that connects to one of the node's own node ports needs no SNAT: its source
    # address is the node's already. The exception is a packet that leaves through the VXLAN tunnel. That one
    # gets the gateway address as its source, so that the reply comes back through the tunnel too.
    from_node_to_itself = (
        f'{ip} saddr {node} ct original {ip} daddr {node} oifname != "{layout.names.tunnel_device}" return'
    )
    return f"""
    chain leaving {{
        type nat hook postrouting priority 100;
        # Remove the endpoint index from the packet.
        meta priority & ffff:0 == {endpoint_key(0)} meta priority set none
        oifname "lo" return
        # A pod cannot reply to a loopback address, nor to itself when a Service has sent it its own packet.
        {_if(family.version == 4, f"ip saddr 127.0.0.0/8 ip daddr {family.cluster_cidr} goto hide_client")}
        {ip} saddr . {ip} daddr @hairpins goto hide_client
        # The reply of a pod on this machine always comes back through this machine.
        oifname "{POD_DEVICE_PREFIX}*" return
        # The pods of this node keep their addresses, except when they leave the pod network.
        {ip} saddr {family.node_cidr} {ip} daddr != {family.cluster_cidr} goto hide_client
        {ip} saddr {family.node_cidr} return
        # The pods of other nodes on this machine are handled by the tables of those nodes.
        iifname "{POD_DEVICE_PREFIX}*" return
        # From here on, neither the client nor the endpoint is a pod on this machine.
        {_each_service_range(family, f"ct original {ip} daddr RANGE goto hide_client")}
        # A program on this node that uses its node port gets the reply, unless that would need the tunnel.
        {_if(node.version == family.version, from_node_to_itself)}
        # A packet that was held while its Service scaled from zero may be passed on without DNAT, to the node
        # that announces the load balancer IP now.
        ct status & dnat == 0 {ip} daddr @load_balancers return
        {_to_exposed_frontend(ip)} goto hide_client
    }}
    # Replaces the source address by that of the node.
    chain hide_client {{
        {ip} daddr {family.cluster_cidr} snat to {family.gateway} fully-random
        masquerade fully-random
    }}
    """


def _to_exposed_frontend(ip: str) -> str:
    """Returns the match for connections whose destination before DNAT is in the set `exposed`."""
    return f"{WITH_PORTS} ct original {ip} daddr . meta l4proto . ct original proto-dst @exposed"


def _filter_chains(layout: NetworkLayout, family: FamilyRanges) -> str:
    """Returns the chains that drop spoofed and unwanted packets, and that clamp the MSS."""
    ip = family_keyword(family.version)
    names = layout.names
    loopback_nodes = layout.loopback_nodes
    except_nodes = _if(loopback_nodes is not None, f"ip daddr != {loopback_nodes}")
    # Pods cannot reach an API server at 127.0.0.1, which in a pod is the pod itself. So such a server also
    # listens on LOCAL_API_HOST, a fixed loopback address for which each pod has a route to its node.
    to_local_api_server = f"ip daddr {LOCAL_API_HOST} ip daddr . meta l4proto . th dport @masters"
    drop_from_other_machines = (
        f'oifname "{names.pod_device_prefix}*" iifname != "{POD_DEVICE_PREFIX}*" '
        "ct state new ct status & dnat == 0 drop"
    )
    return f"""
    # This chain runs after connection tracking (-200), and before DNAT (-100).
    chain received {{
        type filter hook prerouting priority -150;
        {_REFUSAL} jump refused
        # A pod must not forge its source address to inject packets into an established flow. TCP packets
        # skip this reverse path check, because their sequence numbers prevent that.
        meta l4proto != 6 iifname "{names.pod_device_prefix}*" fib saddr . iif oif missing drop
        ct state established return
        iifname "{names.pod_device_prefix}*" goto from_pod
        # The DNS server at the gateway address is only for pods and for this machine.
        {ip} daddr {family.gateway} {ip} saddr != {family.cluster_cidr} iifname != "lo" {WITH_PORTS} drop
    }}
    chain from_pod {{
        fib saddr . iif oif missing drop
        # An invalid packet would leave untranslated, and its receiver would reset a healthy connection.
        meta l4proto 6 ct state invalid drop
        # The sysctl route_localnet lets Services forward to and from loopback addresses. Pods must not use
        # it to reach loopback directly, except for DNS, the API server and the nodes of their own cluster.
        {_if(family.version == 4, f"{to_local_api_server} return")}
        {_if(family.version == 4, f"ip daddr {DOCKER_DNS} {WITH_PORTS} th dport {DNS_PORT} return")}
        {_if(family.version == 4, f"ip daddr 127.0.0.0/8 {except_nodes} drop")}
    }}
    chain forwarded {{
        type filter hook forward priority 0;
        # Other machines cannot reach a node on loopback, so they must not reach its pods directly either.
        {_if(layout.address.is_loopback, drop_from_other_machines)}
        # Clamp the MSS to the MTU of the route, which may be smaller than the MTU of the pod.
        tcp flags & syn == syn {ip} daddr {family.cluster_cidr} tcp option maxseg size set rt mtu
        tcp flags & syn == syn {ip} saddr {family.cluster_cidr} tcp option maxseg size set rt mtu
    }}
    """


def _retry_chains(layout: NetworkLayout, family: FamilyRanges, with_timeouts: bool) -> str:
    """Returns the chains that make a TCP client retransmit its SYN, where kube-proxy would let it fail."""
    ip = family_keyword(family.version)
    client = f"ct original {ip} saddr . ct original proto-src"
    # The rate limit serves as a counter: a rule matches only the first one or two packets of each client.
    drop_once, drop_twice = (
        f"meta l4proto 6 add @waiting {{ {client} limit rate 1/hour burst {times} packets }} drop"
        for times in (1, 2)
    )
    # The timeouts are in seconds. A connection with its own timeout policy ignores the sysctl for close_wait
    # (only one peer has closed), so the policy sets that too, to the value that kube-proxy uses.
    timeouts = f"syn_sent: 1, close_wait: {CLOSE_WAIT_SECONDS}"
    # A client may connect to a new Service's node port before this node has received that Service. Nothing
    # listens there, so the kernel answers with an RST. Dropping the first one makes the client retry a second
    # later. 30000-32767 is the default node port range.
    from_unknown_node_port = f"{ip} saddr {layout.address} tcp sport 30000-32767 {drop_once}"
    return f"""
    {_if(with_timeouts, f"ct timeout unanswered {{ protocol tcp; policy = {{ {timeouts} }}; }}")}
    # If the endpoint does not answer in a second, the tracking entry expires and the next SYN picks again.
    chain impatient {{
        {_if(with_timeouts, 'meta l4proto 6 ct timeout set "unanswered"')}
    }}
    # It drops everything between the transactions of one change, when some Services may still be missing.
    chain incomplete {{
    }}
    # The first SYN is only dropped, because this node may be about to learn of the Service or an endpoint.
    chain no_endpoints {{
        jump incomplete
        {drop_once}
        meta l4proto 6 reject with tcp reset
        reject
    }}
    chain sent {{
        type filter hook output priority -150;
        {_REFUSAL} jump refused
    }}
    # A refusal deletes the tracking entry. If the client never gets the refusal, its next SYN picks again.
    chain refused {{
        # The refusal may be for a new node port that this node does not know yet.
        {_if(layout.address.version == family.version, from_unknown_node_port)}
        ct status & dnat == 0 return
        # Retry only where this node has picked the endpoint: for its own pods, and for outside clients.
        ct original {ip} saddr {family.node_cidr} {drop_twice}
        ct original {ip} saddr != {family.cluster_cidr} {_to_exposed_frontend(ip)} {drop_twice}
    }}
    """


def tunnel_guard(layout: NetworkLayout) -> str:
    """Returns the rules that let only nodes send packets into the tunnel, as VXLAN has no authentication."""
    version = layout.address.version
    # Packets for this node carry its VXLAN network identifier, which is derived from its pod CIDR (on a
    # dual-stack node, the first of the two).
    vni = vni_of(layout.families[0].node_cidr)
    return f"""table {family_keyword(version)} {layout.names.table} {{
    # The addresses of all nodes of the cluster.
    set nodes {{ type ipv{version}_addr; }}
    chain tunnelled {{
        type filter hook input priority 0;
        # The 24 bits at offset 96 from the UDP header are the VXLAN network identifier.
        udp dport {VXLAN_PORT} @th,96,24 {vni} {family_keyword(version)} saddr != @nodes drop
    }}
    # The packet of a pod would be masqueraded, and would then pass the check above on the receiving node.
    chain not_tunnelled {{
        type filter hook forward priority 0;
        iifname "{POD_DEVICE_PREFIX}*" {family_keyword(version)} daddr @nodes udp dport {VXLAN_PORT} drop
    }}
    }}"""
