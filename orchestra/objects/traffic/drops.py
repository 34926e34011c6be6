"""The events that say what NetworkPolicies have dropped. Agents know addresses, and the leader adds names."""

from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.objects.traffic.peers import DNS_PORT, End, Role

# The events' reason. Their count is the number of packets.
DROPPED: Final = "PolicyDropped"
_NAMES_SHOWN: Final = 3
_PROTOCOLS: Final = {1: "ICMP", 6: "TCP", 17: "UDP", 58: "ICMPv6", 132: "SCTP"}
_PEER: Final = lazy_pattern(r"(?<=^Dropped packets )(from|to) ([0-9a-f.:]{2,45})(?=,)")


def drop_message(direction: str, peer: str, protocol: int, port: int, policies: Sequence[str]) -> str:
    """Returns an event's message. `direction` is "ingress" or "egress".

    `peer` is "" for many addresses, and the number `protocol` is 0 for many ports.
    """
    name = _PROTOCOLS.get(protocol, f"protocol {protocol}")
    what = "many ports" if not protocol else f"port {port}/{name}" if port else name
    names = ", ".join(policies[:_NAMES_SHOWN])
    if len(policies) > _NAMES_SHOWN:
        names += f" and {len(policies) - _NAMES_SHOWN} more"
    kind = "NetworkPolicy" if len(policies) == 1 else "NetworkPolicies"
    return (
        f"Dropped packets {'from' if direction == 'ingress' else 'to'} {peer or 'other addresses'}, {what}: "
        f"no {direction} rule of {kind} {names} allows them"
    )


def with_name(message: str, end_at: Callable[[str], End | None]) -> str:
    """Puts the name of the other end into a message, if `end_at` knows what has its address."""
    found = _PEER.search(message)
    if found is None or (end := end_at(found[2])) is None:
        return message
    name = f"node {end.node}"
    if end.role is Role.POD:
        name = f"pod {end.namespace}/{end.name}"
    elif end.role is Role.PROXY and found[1] == "from":
        name = f"the proxy of {name}"
    elif found[1] == "to" and message.startswith(f", port {DNS_PORT}/", found.end()):
        name = f"the DNS server of {name}"
    return f"{message[: found.start(2)]}{name} ({found[2]}){message[found.end() :]}"
