"""Generates the nftables table inside a node's host namespace. It does no I/O.

The host namespace is the network namespace that the hostNetwork pods of one node of `orchestra up` share.
`pod_network/host_namespace.py` explains it.

Programs in the namespace use the node's address, such as 127.77.0.12. On the machine, that loopback address
is the machine's own, so the machine reaches the namespace at its "link address" in the node's pod CIDR. The
table translates between the two addresses.

A program in the namespace may also connect to something that the machine serves at the node's address, such
as a node port. The kernel would deliver that packet within the namespace. So the table gives it an "alias" as
its destination, for which the route leads to the machine, and restores the node's address as it leaves.

Source: nft(8).
"""

from collections.abc import Iterable
from typing import Final

from orchestra_agent.network.addressing.layout import POD_INTERFACE, NetworkLayout, host_namespace_address
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS
from orchestra_agent.network.netfilter.ruleset import table_removal_commands

# This chain always has a rule, so an empty one shows that another program has flushed the table.
MAIN_CHAIN: Final = "arriving"


def table_commands(layout: NetworkLayout, ports: Iterable[tuple[int, int]]) -> list[str]:
    """Returns the commands that replace the table. `layout.allows_host_namespace` must hold.

    `ports` has the protocol number and the port of each server in the namespace.
    """
    family = layout.family(4)
    assert family is not None
    assert layout.loopback_nodes is not None
    node = layout.address
    link_address = host_namespace_address(family.node_cidr)
    # The namespace routes all of `loopback_nodes` to the machine, and no node has its first address.
    alias = layout.loopback_nodes[0]
    elements = ", ".join(f"{protocol} . {port}" for protocol, port in sorted(ports))
    elements_line = f"elements = {{ {elements} }};" if elements else ""
    table = f"""table ip {layout.names.table} {{
    set ports {{ type inet_proto . inet_service; {elements_line} }}
    chain {MAIN_CHAIN} {{
        type nat hook prerouting priority -100;
        iifname "{POD_INTERFACE}" ip daddr {link_address} dnat to {node}
    }}
    chain leaving {{
        type nat hook postrouting priority 100;
        oifname "{POD_INTERFACE}" ip saddr != {link_address} snat to {link_address}
    }}
    chain to_own_node {{
        type nat hook output priority -100;
        ip daddr {node} {WITH_PORTS} meta l4proto . th dport != @ports dnat to {alias}
    }}
    # These two chains run after NAT and before connection tracking, which therefore see only the alias.
    chain alias_leaving {{
        type filter hook postrouting priority 200;
        ip daddr {alias} ip daddr set {node}
    }}
    chain alias_arriving {{
        type filter hook prerouting priority -300;
        iifname "{POD_INTERFACE}" ip saddr {node} ip saddr set {alias}
    }}
    }}"""
    return [*table_removal_commands(layout.names, [4]), table]
