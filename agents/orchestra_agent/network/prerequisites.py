"""Checks whether something keeps a machine from having a pod network.

Each check returns a sentence that tells users what is in the way, or "" if nothing is.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.linux.rtnetlink import OUR_PROTOCOL, Route, Rtnetlink
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.network import HOST, NOT_ROOT
from orchestra_agent.network.addressing.layout import GATEWAYS, Layout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.node import user_ids
from orchestra_agent.runtime.spawner.syscalls import is_host_root

# Routes with shorter prefixes count as default routes, which VPNs split in halves.
_NETWORK_BITS_MIN: Final = 8


def missing_privilege(wanted: str, isolation: str) -> str:
    """Checks that the agent is allowed and equipped to make a pod network.

    `wanted` is the value of the flag --network, and `isolation` is how the runtime isolates pods.
    """
    if wanted == HOST:
        return "the agent runs with --network=host"
    if not is_host_root() and not netns.node.is_apart:
        return user_ids.own.why_not or netns.node.why_not or NOT_ROOT
    if isolation != NAMESPACES:
        return "the agent runs pods without namespaces"
    if not nftables.program():
        return "the program nft is missing: install the package nftables, and restart the agent"
    return ""


def unfit_address(layout: Layout) -> str:
    """Checks that an ordinary user's pod network can serve a node at the layout's address."""
    if netns.node.is_apart and layout.address.version == 6:
        return "an ordinary user's pod network needs a node with an IPv4 address"
    if netns.node.is_apart and not layout.address.is_loopback and netns.node.tunnel_source is None:
        return "the node has left the machine's loopback: run the agent once with --stop-pods"
    return ""


@netns.of_node
def overlap(layout: Layout) -> str:
    """Checks that the cluster's ranges overlap none of the machine's networks. Blocks. Raises: OSError."""
    with Rtnetlink() as kernel:
        routes = kernel.routes()
        return overlap_with(layout, routes, {link.number: link.name for link in kernel.links()})


def overlap_with(layout: Layout, routes: Iterable[Route], links: Mapping[int, str]) -> str:
    """Makes the check of `overlap` against the given routes. `links` maps device numbers to names."""
    for route in routes:
        family = layout.family(route.to.version)
        device = links.get(route.link, "")
        if family is None or route.protocol == OUR_PROTOCOL or route.to.prefixlen < _NETWORK_BITS_MIN:
            continue
        if device.startswith(GATEWAYS) and device != layout.names.gateway and family.gateway in route.to:
            return f"another cluster on this machine uses {family.own}: give one of them another --pod-cidr"
        if not device or device.startswith("orch"):
            continue
        for flag, ours in (
            ("--pod-cidr", family.pods),
            *(("--service-cidr", each) for each in family.services),
        ):
            # A wider route through a router, such as a VPN's 10.0.0.0/8, does not say that anything is there.
            if route.to[0] in ours or (ours[0] in route.to and route.via is None):
                return (
                    f"the cluster's {flag} {ours} overlaps this machine's network {route.to} on {device}: "
                    "change one of them, and restart the agent"
                )
    return ""
