"""Generates the nftables table that limits each client of the VPN to its destinations. It does no I/O.

WireGuard guarantees that a packet from the VPN's device has its client's address as the source. The table
checks every packet, and not only the first of a connection, so a change also stops open connections. It sees
a client's packets before DNAT, and the replies after the reverse translation. So both have the Service's
address. The node's table for Services does that translation, as for any other client.

The map `clients4` gives the number of the client's access, and the set `allowed4` has the destinations of
each access. nftables has no variables, so the packet's priority carries the number to the second look-up.
An element of the map times out when its client expires, even if the agent is not running. The
set `hosts4` has the pods of which an access may use every port. The clients in `proxied4` may also connect to
the ports in `fronts4`, which lead to this node's proxy.

Source: nft(8).
"""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.linux.ip import Ip
from orchestra.objects.network import vpn
from orchestra_agent.features.vpn.destinations import Destination
from orchestra_agent.network.addressing.layout import DNS_PORT, POD_DEVICE_PREFIX, FamilyRanges, KernelNames
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS, family_keyword

# This chain always has rules, unless another program has flushed the table.
MAIN_CHAIN: Final = "received"
# The bit in a packet's mark without which the routing rules of `routes.py` stop it. kube-proxy, the CNI
# plugins and Tailscale use higher bits.
CHECKED_MARK: Final = 0x1000
_SET_MARK: Final = f"meta mark set meta mark | {CHECKED_MARK:#x}"
_VERSIONS: Final = (4, 6)
_ICMP_ERROR: Final = "meta l4proto { 1, 58 } ct state related"
_PING: Final = {4: "icmp type echo-request", 6: "icmpv6 type echo-request"}
_PONG: Final = {4: "icmp type echo-reply", 6: "icmpv6 type echo-reply"}


class Client(NamedTuple):
    """A client's entry in the table."""

    # An index into `TableContent.accesses`.
    access: int
    # Unix time; 0 for never.
    expires_seconds: int


class ProxyPort(NamedTuple):
    """A TCP port at which clients reach this node's proxy, and where the proxy listens for it."""

    ip: Ip
    port: int
    listening_ip: Ip
    listening_port: int


class TableContent(NamedTuple):
    """Everything that the table depends on, apart from the time."""

    names: KernelNames
    # The node's ranges, the primary IP family first.
    families: tuple[FamilyRanges, ...]
    # The clients' IPv4 range.
    cidr: IPv4Network
    # By IPv4 address.
    clients: Mapping[str, Client]
    accesses: tuple[frozenset[Destination], ...]
    # The addresses of the clients that may connect to `proxy_ports`, in both IP families.
    proxied: frozenset[str]
    proxy_ports: frozenset[ProxyPort]


def replace_commands(content: TableContent, now_seconds: int) -> Iterator[str]:
    """Yields the commands of a transaction that creates the table, or replaces its rules and elements.

    It keeps the base chains. If it replaced them, a packet could pass the new ones just before the commit,
    and the old ones just after it, and so meet no rule.
    """
    table = f"inet {content.names.vpn_table}"
    yield f"table {table} {{{_declarations()}}}"
    yield f"flush table {table}"
    for version in _VERSIONS:
        yield f"flush map {table} clients{version}"
        for name in ("allowed", "hosts", "proxied", "fronts"):
            yield f"flush set {table} {name}{version}"
    for chain, rule in _rules(content):
        yield f"add rule {table} {chain} {rule}"
    for family in content.families:
        version = family.version
        destinations = [
            (_priority(access), destination)
            for access, of_access in enumerate(content.accesses)
            for destination in of_access
            if destination.ip.version == version
        ]
        elements = {
            f"clients{version}": _client_elements(content, version, now_seconds),
            f"allowed{version}": [
                f"{access} . {ip} . {protocol} . {port}"
                for access, (ip, protocol, port) in destinations
                if port
            ],
            f"hosts{version}": [f"{access} . {each.ip}" for access, each in destinations if not each.port],
            f"proxied{version}": [each for each in content.proxied if (":" in each) == (version == 6)],
            f"fronts{version}": [
                f"{each.ip} . {each.port}" for each in content.proxy_ports if each.ip.version == version
            ],
        }
        for name, texts in elements.items():
            if texts:
                yield f"add element {table} {name} {{ {', '.join(texts)} }}"


def _priority(access: int) -> str:
    return f"0:{access + 1:x}"


def _client_elements(content: TableContent, version: int, now_seconds: int) -> list[str]:
    elements = []
    for address, client in content.clients.items():
        timeout = ""
        if client.expires_seconds:
            days, seconds = divmod(max(1, client.expires_seconds - now_seconds), 86400)
            timeout = f" timeout {days}d{seconds}s"
        ip = vpn.client_address(content.cidr, address, version)
        elements.append(f"{ip}{timeout} : {_priority(client.access)}")
    return elements


def _declarations() -> str:
    sets = "".join(
        f"""
        map clients{version} {{ type ipv{version}_addr : classid; flags timeout; }}
        set allowed{version} {{ type classid . ipv{version}_addr . inet_proto . inet_service; }}
        set hosts{version} {{ type classid . ipv{version}_addr; }}
        set proxied{version} {{ type ipv{version}_addr; }}
        set fronts{version} {{ type ipv{version}_addr . inet_service; }}"""
        for version in _VERSIONS
    )
    return f"""{sets}
        # After connection tracking (-200), and before the chains of Services (-150 and -100).
        chain {MAIN_CHAIN} {{ type filter hook prerouting priority -160; }}
        # Before the DNAT of Services and hostPorts (-100), which must not capture the proxy's ports.
        chain arriving {{ type nat hook prerouting priority -110; }}
        chain to_machine {{ type filter hook input priority -10; }}
        # After the reverse translation of replies (-100), which restores the client's address.
        chain translated {{ type filter hook prerouting priority -90; }}
        chain from_machine {{ type route hook output priority -140; }}
        # After NetworkPolicies (0), which so see the client's address, and before the SNAT of Services (100).
        chain leaving {{ type nat hook postrouting priority 90; }}
        chain sent {{ type filter hook postrouting priority 110; }}
        chain from_client {{ }}
        chain to_proxy {{ }}
        chain to_client {{ }}
        chain passed {{ }}
    """


def _rules(content: TableContent) -> Iterator[tuple[str, str]]:
    """Yields each rule with its chain, in order."""
    device = f'"{content.names.vpn_device}"'
    yield "passed", "meta priority set none accept"
    # In between these chains, wg-quick's rules for a default route overwrite the mark of UDP packets.
    for chain in (MAIN_CHAIN, "translated"):
        yield chain, f"iifname {device} {_SET_MARK}"
    for family in content.families:
        yield from _family_rules(content, family, device)
    yield MAIN_CHAIN, f"iifname {device} drop"
    yield "sent", f"oifname {device} drop"

    yield "from_client", f"{_ICMP_ERROR} goto passed"
    # A refusal spares the user a timeout. Packets of open connections are only dropped: a look-up can miss
    # while the set is being replaced, and that must not reset a permitted connection.
    yield "from_client", "tcp flags & (syn | ack) == syn reject with tcp reset"
    yield "from_client", "meta l4proto 17 ct state new reject"
    yield "from_client", "drop"

    # The proxy checks a stream or a WebSocket only once. The agent ends one by deleting its tracking entry.
    yield "to_proxy", "ct state established goto passed"
    yield "to_proxy", "tcp flags & (syn | ack) == syn goto passed"
    yield "to_proxy", "ct state new meta l4proto 6 reject with tcp reset"
    yield "to_proxy", "drop"

    yield "to_client", f"{_ICMP_ERROR} goto passed"
    # The refusals of this machine.
    yield "to_client", "meta iif 0 tcp flags & rst == rst goto passed"
    yield "to_client", "drop"

    # Apart from the proxy, a client reaches this machine only by DNAT: to the DNS server, or to an endpoint
    # of a permitted Service.
    yield "to_machine", f"iifname {device} meta l4proto != {{ 1, 58 }} ct status & dnat == 0 drop"


def _family_rules(content: TableContent, family: FamilyRanges, device: str) -> Iterator[tuple[str, str]]:
    version = family.version
    ip = family_keyword(version)
    gateway = vpn.gateway_address(content.cidr, version)
    clients = f"map @clients{version}"
    allowed = f"@allowed{version}"
    yield MAIN_CHAIN, f"iifname {device} meta priority set {ip} saddr {clients} goto from_client"
    # NetworkPolicies and the machine's firewall may trust the clients' addresses.
    yield MAIN_CHAIN, f'iifname != "lo" {ip} saddr {vpn.client_range(content.cidr, version)} drop'
    for chain in ("translated", "from_machine"):
        yield chain, f"{ip} daddr {vpn.client_range(content.cidr, version)} {_SET_MARK}"
    yield "sent", f"oifname {device} meta priority set {ip} daddr {clients} goto to_client"

    # Clients only get replies. Nothing in the cluster can open a connection to them.
    reply = "ct direction reply"
    to_destination = f"meta priority . {ip} daddr . meta l4proto . th dport {allowed}"
    from_destination = f"meta priority . {ip} saddr . meta l4proto . th sport {allowed}"
    yield "from_client", f"{WITH_PORTS} {to_destination} goto passed"
    yield "to_client", f"{WITH_PORTS} {reply} {from_destination} goto passed"
    yield "from_client", f"{WITH_PORTS} meta priority . {ip} daddr @hosts{version} goto passed"
    yield "to_client", f"{WITH_PORTS} {reply} meta priority . {ip} saddr @hosts{version} goto passed"
    yield from _proxy_rules(content, version, device)
    if family is content.families[0]:
        dns = "meta l4proto { 6, 17 }"
        yield "from_client", f"{ip} daddr {gateway} {dns} th dport {DNS_PORT} goto passed"
        yield "to_client", f"{ip} saddr {gateway} {dns} th sport {DNS_PORT} {reply} goto passed"
    yield "from_client", f"{ip} daddr {gateway} {_PING[version]} goto passed"
    yield "to_client", f"{ip} saddr {gateway} {_PONG[version]} goto passed"

    # Other nodes have no route to the clients. The pods of this machine see the client's own address.
    to_remote_pod = f'{ip} daddr {family.cluster_cidr} oifname != "{POD_DEVICE_PREFIX}*"'
    source = vpn.source_address(family.node_cidr)
    yield "leaving", f"iifname {device} {to_remote_pod} snat {ip} to {source} fully-random"


def _proxy_rules(content: TableContent, version: int, device: str) -> Iterator[tuple[str, str]]:
    ip = family_keyword(version)
    proxied = f"@proxied{version}"
    to_front = f"{ip} daddr . tcp dport @fronts{version}"
    yield "from_client", f"{ip} saddr {proxied} {to_front} goto to_proxy"
    from_front = f"{ip} saddr . tcp sport @fronts{version}"
    yield "to_client", f"ct direction reply {ip} daddr {proxied} {from_front} goto passed"
    # A translation to the same address and port does not count as DNAT.
    yield "to_machine", f"iifname {device} {to_front} accept"
    for each in content.proxy_ports:
        if each.ip.version == version:
            match = f"iifname {device} {ip} daddr {each.ip} tcp dport {each.port} {ip} saddr {proxied}"
            yield "arriving", f"{match} dnat {ip} to {host_port(str(each.listening_ip), each.listening_port)}"
