"""Checks whether something keeps a machine from having a pod network.

Each check returns a sentence that tells users what is in the way, or "" if nothing is.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.linux.rtnetlink import ORCHESTRA_PROTOCOL, Route, Rtnetlink
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.network import HOST, NOT_ROOT
from orchestra_agent.network.addressing.layout import GATEWAY_DEVICE_PREFIX, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.node import user_ids
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root

# Routes with shorter prefixes count as default routes, which VPNs split in halves.
_NETWORK_BITS_MIN: Final = 8


def check_agent(wanted: str, isolation: str) -> str:
    """Checks that the agent is allowed and equipped to make a pod network.

    `wanted` is the value of the flag --network, and `isolation` is how the runtime isolates pods.
    """
    if wanted == HOST:
        return "the agent runs with --network=host"
    if not is_host_root() and not netns.pod_network.is_rootless:
        return user_ids.own.why_not or netns.pod_network.unavailable_reason or NOT_ROOT
    if isolation != NAMESPACES:
        return "the agent runs pods without namespaces"
    if not nftables.find_program():
        return "the program nft is missing: install the package nftables, and restart the agent"
    return ""


def check_address(layout: NetworkLayout) -> str:
    """Checks that an ordinary user's pod network can serve a node at the layout's address."""
    if netns.pod_network.is_rootless and layout.address.version == 6:
        return "an ordinary user's pod network needs a node with an IPv4 address"
    if (
        netns.pod_network.is_rootless
        and not layout.address.is_loopback
        and netns.pod_network.tunnel_source is None
    ):
        return "the node has left the machine's loopback: run the agent once with --stop-pods"
    return ""


@netns.in_pod_network
def check_overlap(layout: NetworkLayout) -> str:
    """Checks that the cluster's ranges overlap none of the machine's networks. Blocks. Raises: OSError."""
    with Rtnetlink() as kernel:
        routes = kernel.routes()
        return find_overlap(layout, routes, {link.ifindex: link.name for link in kernel.links()})


def find_overlap(layout: NetworkLayout, routes: Iterable[Route], links: Mapping[int, str]) -> str:
    """Makes the check of `check_overlap` against the given routes. `links` maps device numbers to names."""
    for route in routes:
        family = layout.family(route.to.version)
        device = links.get(route.link, "")
        if family is None or route.protocol == ORCHESTRA_PROTOCOL or route.to.prefixlen < _NETWORK_BITS_MIN:
            continue
        if (
            device.startswith(GATEWAY_DEVICE_PREFIX)
            and device != layout.names.gateway_device
            and family.gateway in route.to
        ):
            return (
                f"another cluster on this machine uses {family.node_cidr}: "
                "give one of them another --pod-cidr"
            )
        if not device or device.startswith("orch"):
            continue
        for flag, ours in (
            ("--pod-cidr", family.cluster_cidr),
            *(("--service-cidr", each) for each in family.service_cidrs),
        ):
            # A wider route through a router, such as a VPN's 10.0.0.0/8, does not say that anything is there.
            if route.to[0] in ours or (ours[0] in route.to and route.via is None):
                return (
                    f"the cluster's {flag} {ours} overlaps this machine's network {route.to} on {device}: "
                    "change one of them, and restart the agent"
                )
    return ""
