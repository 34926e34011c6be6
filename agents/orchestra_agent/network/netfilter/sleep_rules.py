"""Writes the part of a node's nftables table that only Services whose pods may sleep need. Pure.

While such a Service sleeps, the map `services` leads to the chain `asleep`, which puts a connection's first
packet into the agent's queue. network/scale_to_zero/packet_holder.py goes on from there.

Its frontends are in the set `used`. The first and the last packets of a TCP connection,
and all packets of other protocols, renew the time-out of an element, so that the time left tells its age.
"""

from typing import Final

from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS, family_keyword

HOLDING_CHAIN: Final = "asleep"
# The chain is empty until the agent has a queue.
QUEUE_CHAIN: Final = "to_queue"
USED_SET: Final = "used"
USED_SECONDS: Final = 400 * 86_400


def sleep_table(names: KernelNames, version: int) -> str:
    """Returns the nft text that adds the chains and sets to the table of one IP family."""
    ip = family_keyword(version)
    frontend = f"ipv{version}_addr . inet_proto . inet_service"
    arriving = f"{ip} daddr . meta l4proto . th dport"
    asked = f"ct original {ip} daddr . meta l4proto . ct original proto-dst"
    return f"""table {ip} {names.table} {{
    set {USED_SET} {{ type {frontend}; flags dynamic, timeout; timeout {USED_SECONDS // 86_400}d; }}
    set held_pace {{ type {frontend}; flags dynamic, timeout; timeout 10s; }}
    set waking {{ type {frontend}; flags dynamic, timeout; timeout {HOLD_SECONDS}s; }}
    chain {QUEUE_CHAIN} {{
    }}
    chain {HOLDING_CHAIN} {{
        # A flood must keep neither the agent busy nor other Services out of the queue.
        update @held_pace {{ {arriving} limit rate over 1000/second burst 1024 packets }} drop
        update @waking {{ {arriving} }}
        jump {QUEUE_CHAIN}
        drop
    }}
    # A held client repeats its SYN, which may reach a pod that is ready and does not listen yet.
    chain refused {{
        {WITH_PORTS} {asked} @waking drop
    }}
    # It runs after firewalls and NetworkPolicies, so that what they drop is no use.
    chain note_use {{
        type filter hook postrouting priority 50;
        tcp flags & (syn | fin | rst) == 0 return
        {WITH_PORTS} {asked} @{USED_SET} update @{USED_SET} {{ {asked} }}
    }}
    }}"""
