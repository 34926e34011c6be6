"""Passes the VPN's encrypted packets on from this public node to a gateway at home.

The node gets neither the gateway's key nor its clients. The packets cross the pod network, from this node's
address in it to that of the gateway's node. The rules take the place of a gateway's, in the same table.
"""

import socket
from collections.abc import Iterable
from typing import Final

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.objects.network.vpn import VPN_PORT
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.netfilter import conntrack
from orchestra_agent.network.netfilter.base_rules import family_keyword

# This chain always has rules, unless another program has flushed the table.
CHAIN: Final = "to_gateway"


def relay_table(layout: NetworkLayout, gateway_cidrs: Iterable[IpNetwork]) -> str:
    """Returns the nft text of the table. `gateway_cidrs` are the pod ranges of the gateway's node."""
    targets: dict[int, Ip] = {cidr.version: cidr[1] for cidr in gateway_cidrs}
    arriving = []
    leaving = []
    for family in layout.families:
        if target := targets.get(family.version):
            ip = family_keyword(family.version)
            arriving.append(f"meta nfproto ipv{family.version} dnat {ip} to {target}")
            leaving.append(f"{ip} daddr {target} udp dport {VPN_PORT} snat {ip} to {family.gateway}")
    return f"""table inet {layout.names.vpn_table} {{
    # Both come before the NAT of Services (-100 and 100).
    chain {CHAIN} {{
        type nat hook prerouting priority -110;
        udp dport {VPN_PORT} fib daddr type local jump redirected
    }}
    chain redirected {{ {"".join(f"{rule}; " for rule in arriving)} }}
    chain from_relay {{ type nat hook postrouting priority 90; {"".join(f"{rule}; " for rule in leaving)} }}
    }}"""


def forget_flows() -> None:
    """Deletes the tracking of clients' packets, which would keep its old translation. It blocks.

    Raises: OSError.
    """
    # The dump is still being read during the deletions, so they use a second socket.
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in (socket.AF_INET, socket.AF_INET6):
            for flow in map(conntrack.decode_entry, conntrack.dump_entries(listing, family)):
                if flow.protocol == socket.IPPROTO_UDP and flow.original_destination.port == VPN_PORT:
                    conntrack.delete(deleting, flow)
