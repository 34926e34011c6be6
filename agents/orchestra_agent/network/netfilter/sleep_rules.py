"""Generates the part of a node's nftables table that implements scaling to zero.

The rules are added once, for the first Service that has opted in. `base_rules.py` explains the rest of the
table.

Holding connections: while a Service is asleep, the verdict map `services` sends its packets to the chain
`asleep`. That chain puts the first packet of each connection into a netfilter queue, where
`scale_to_zero/packet_holder.py` holds it until a pod has started, but at most for HOLD_SECONDS.

Measuring idle time: `ruleset.py` keeps the frontends of these Services, asleep or awake, in the set `used`.
TCP packets with SYN, FIN or RST, and all packets of other protocols, reset their frontend's timeout in that
set. `scale_to_zero/idle_time.py` computes the idle time from what is left of that timeout.
"""

from typing import Final

from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.netfilter.base_rules import WITH_PORTS, family_keyword

HOLDING_CHAIN: Final = "asleep"
# This chain is empty until `packet_holder.py` opens the queue and adds the rule that sends packets there.
QUEUE_CHAIN: Final = "to_queue"
USED_SET: Final = "used"
# The timeout of the elements of `used`. It serves as a stopwatch, and is so long that it should never run
# out: a frontend has been idle for USED_SECONDS minus the time that its element has left.
USED_SECONDS: Final = 400 * 86_400


def sleep_table(names: KernelNames, version: int) -> str:
    """Returns the nft text that adds the chains and sets to the table of one IP family."""
    ip = family_keyword(version)
    frontend = f"ipv{version}_addr . inet_proto . inet_service"
    destination = f"{ip} daddr . meta l4proto . th dport"
    original_destination = f"ct original {ip} daddr . meta l4proto . ct original proto-dst"
    # The chain `refused` exists already, and nft appends to a chain that is declared again.
    return f"""table {ip} {names.table} {{
    set {USED_SET} {{ type {frontend}; flags dynamic, timeout; timeout {USED_SECONDS // 86_400}d; }}
    # The rate limit of each frontend whose packets are being held.
    set held_pace {{ type {frontend}; flags dynamic, timeout; timeout 10s; }}
    # The frontends that have held a packet recently, so that their pods may still be starting.
    set waking {{ type {frontend}; flags dynamic, timeout; timeout {HOLD_SECONDS}s; }}
    chain {QUEUE_CHAIN} {{
    }}
    chain {HOLDING_CHAIN} {{
        # A flood must not keep the node agent busy, or crowd the packets of other Services out of the queue.
        update @held_pace {{ {destination} limit rate over 1000/second burst 1024 packets }} drop
        update @waking {{ {destination} }}
        jump {QUEUE_CHAIN}
        drop
    }}
    # This appends a rule to the chain of base_rules.py that sees each RST in reply to a SYN. A waiting client
    # retransmits its SYN, which may reach a pod that is ready but does not listen yet. Dropping the RST
    # makes the client keep trying.
    chain refused {{
        {WITH_PORTS} {original_destination} @waking drop
    }}
    # This chain runs after firewalls and NetworkPolicies, so packets that they drop do not count as use.
    chain note_use {{
        type filter hook postrouting priority 50;
        tcp flags & (syn | fin | rst) == 0 return
        {WITH_PORTS} {original_destination} @{USED_SET} update @{USED_SET} {{ {original_destination} }}
    }}
    }}"""
