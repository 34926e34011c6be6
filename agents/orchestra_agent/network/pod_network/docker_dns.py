"""Lets a pod reach the node's DNS server at 127.0.0.11, the address of Docker's embedded DNS server.

Many Compose projects name that address in the configuration of nginx or HAProxy. A pod with Docker options
sends its packets for that address to the node, and not to its own loopback device. There, the map
`docker_dns` of `netfilter/base_rules.py` translates them.
"""

from ipaddress import ip_network

from orchestra.linux.rtnetlink import LOCAL_TABLE, Route, Rtnetlink
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import DOCKER_DNS, POD_INTERFACE, NetworkLayout
from orchestra_agent.network.kernel import netns


@netns.in_pod_network
def route_docker_dns(layout: NetworkLayout, namespace: int) -> None:
    """Adds the route to a connected pod's namespace, given as a file descriptor. Blocks. Raises: OSError."""
    # The DNS server listens only in the primary IP family.
    family = layout.families[0]
    if family.version != 4:
        return
    with netns.entered(namespace), Rtnetlink() as pod:
        devices.set_sysctl(f"ipv4/conf/{POD_INTERFACE}/route_localnet", 1)
        # In the table "local", the route overrides the kernel's own for 127.0.0.0/8.
        pod.set_route(
            Route(ip_network(DOCKER_DNS), pod.link(POD_INTERFACE).ifindex, family.gateway, table=LOCAL_TABLE)
        )
