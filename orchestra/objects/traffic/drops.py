"""The message of the Event that reports packets which NetworkPolicies have dropped.

A node's agent writes the message, but knows only the IP address of the remote side. The master then adds the
name of the pod or node that has this address.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.objects.traffic.peers import DNS_PORT, Role, TrafficEndpoint

# The reason of these Events. Their count is the number of dropped packets.
POLICY_DROPPED_REASON: Final = "PolicyDropped"
_NAMES_SHOWN: Final = 3
_PROTOCOLS: Final = {1: "ICMP", 6: "TCP", 17: "UDP", 58: "ICMPv6", 132: "SCTP"}
# Finds the direction (group 1) and the remote IP address (group 2) in a result of `drop_message`.
_PEER: Final = re.compile(r"(?<=^Dropped packets )(from|to) ([0-9a-f.:]{2,45})(?=,)")


def drop_message(direction: str, peer: str, protocol: int, port: int, policies: Sequence[str]) -> str:
    """Returns the Event's message. `direction` is "ingress" or "egress".

    `peer` is the remote IP address, and `protocol` the IP protocol number. One Event may combine the drops of
    many addresses (`peer` is "") or many ports (`protocol` is 0). `policies` names the policies that isolate
    the pod.
    """
    protocol_name = _PROTOCOLS.get(protocol, f"protocol {protocol}")
    if not protocol:
        ports = "many ports"
    else:
        ports = f"port {port}/{protocol_name}" if port else protocol_name
    names = ", ".join(policies[:_NAMES_SHOWN])
    if len(policies) > _NAMES_SHOWN:
        names += f" and {len(policies) - _NAMES_SHOWN} more"
    kind = "NetworkPolicy" if len(policies) == 1 else "NetworkPolicies"
    return (
        f"Dropped packets {'from' if direction == 'ingress' else 'to'} {peer or 'other addresses'}, {ports}: "
        f"no {direction} rule of {kind} {names} allows them"
    )


def with_peer_name(message: str, endpoint_at: Callable[[str], TrafficEndpoint | None]) -> str:
    """Adds the name of the remote pod or node to a message, if `endpoint_at` finds it by its IP address."""
    found = _PEER.search(message)
    if found is None:
        return message
    endpoint = endpoint_at(found[2])
    if endpoint is None:
        return message
    name = f"node {endpoint.node}"
    if endpoint.role is Role.POD:
        name = f"pod {endpoint.namespace}/{endpoint.name}"
    elif endpoint.role is Role.PROXY and found[1] == "from":
        name = f"the proxy of {name}"
    elif found[1] == "to" and message.startswith(f", port {DNS_PORT}/", found.end()):
        name = f"the DNS server of {name}"
    return f"{message[: found.start(2)]}{name} ({found[2]}){message[found.end() :]}"
