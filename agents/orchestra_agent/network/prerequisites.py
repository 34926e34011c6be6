"""Checks whether a machine can have a pod network, in which pods get addresses of their own.

If a check fails, pods use the machine's own network instead. Each check returns a message for users about the
obstacle, or "" if there is none.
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

# A route with a shorter prefix counts as a default route, which VPNs often split into two /1 routes.
_PREFIX_LENGTH_MIN: Final = 8
# Several agents can run on one machine. The names of their pod networks' devices begin with this.
_AGENT_DEVICE_PREFIX: Final = "orch"
_FOREIGN_NETWORK: Final = (
    "the agent runs in a container that may not configure its network: "
    "give the container a network of its own, and the capabilities NET_ADMIN and SYS_ADMIN"
)
# The one result of `check_agent` that can change while the agent runs.
NFT_MISSING: Final = "the program nft is missing: install the package nftables"


def check_agent(network_flag: str, isolation: str) -> str:
    """Checks that the agent's flags, privileges and tools allow a pod network.

    `network_flag` is the value of --network, and `isolation` is how the container runtime isolates pods.
    """
    if network_flag == HOST:
        return "the agent runs with --network=host"
    if not user_ids.owns_network() and not netns.pod_network.is_rootless:
        if user_ids.is_container_root():
            return _FOREIGN_NETWORK
        user_namespace_error = user_ids.agent_namespace.why_not
        network_namespace_error = netns.pod_network.unavailable_reason
        # These messages say why a namespace could not be created. NOT_ROOT is the fallback if both are "".
        return user_namespace_error or network_namespace_error or NOT_ROOT
    if isolation != NAMESPACES:
        return "the agent runs pods without namespaces"
    if not nftables.find_program():
        return NFT_MISSING
    return ""


def check_address(layout: NetworkLayout) -> str:
    """Checks that a rootless agent's pod network works with the node's address."""
    if not netns.pod_network.is_rootless:
        return ""
    if layout.address.version == 6:
        return "an ordinary user's pod network needs a node with an IPv4 address"
    # A node with a non-loopback address needs a VXLAN tunnel to other machines. The network namespace has
    # none (`tunnel_source` is None) if it was created while the node's address was on loopback. The agent
    # creates a new namespace only at a start without running pods, and --stop-pods stops them when it exits.
    if not layout.address.is_loopback and netns.pod_network.tunnel_source is None:
        return "the node's address is no longer on loopback: run the agent once with --stop-pods"
    return ""


@netns.in_pod_network
def check_overlap(layout: NetworkLayout) -> str:
    """Checks that the cluster's CIDRs overlap none of the machine's networks. Blocks. Raises: OSError.

    For a rootless agent, only the routes inside its own network namespace count.
    """
    with Rtnetlink() as kernel:
        routes = kernel.routes()
        return find_overlap(layout, routes, {link.ifindex: link.name for link in kernel.links()})


def find_overlap(layout: NetworkLayout, routes: Iterable[Route], links: Mapping[int, str]) -> str:
    """Does the work of `check_overlap` for the given routes. `links` maps each ifindex to a device name."""
    for route in routes:
        family = layout.family(route.to.version)
        device = links.get(route.link, "")
        if family is None or route.protocol == ORCHESTRA_PROTOCOL or route.to.prefixlen < _PREFIX_LENGTH_MIN:
            continue
        # If a route on another agent's gateway device covers this node's gateway, their pod CIDRs overlap.
        is_other_gateway = device.startswith(GATEWAY_DEVICE_PREFIX) and device != layout.names.gateway_device
        if is_other_gateway and family.gateway in route.to:
            return (
                f"another cluster on this machine uses {family.node_cidr}: "
                "give one of them another --pod-cidr"
            )
        if not device or device.startswith(_AGENT_DEVICE_PREFIX):
            continue
        for flag, cidr in (
            ("--pod-cidr", family.cluster_cidr),
            *(("--service-cidr", each) for each in family.service_cidrs),
        ):
            # A wider route conflicts only if it has no next hop (`via`). One through a router, such as a
            # VPN's 10.0.0.0/8, does not mean that the cluster's addresses are in use there.
            if route.to[0] in cidr or (cidr[0] in route.to and route.via is None):
                return (
                    f"the cluster's {flag} {cidr} overlaps this machine's network {route.to} on {device}: "
                    "change one of them"
                )
    return ""
