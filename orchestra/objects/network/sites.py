"""Names and constants for clusters that span several sites, shared by masters, agents and the command line.

A site is a group of machines that reach each other without NAT over a private network, such as a home LAN.
The mesh is the WireGuard network that connects the sites. `mesh_v1.proto` has its messages.
"""

from ipaddress import ip_network
from typing import Final

from orchestra.linux.ip import Ip

# The Node label that names the node's site.
SITE_LABEL: Final = "orchestra.dev/site"
# The UDP port of WireGuard on every node. It is not WireGuard's usual port 51820, which users' own VPNs take.
MESH_PORT: Final = 7072
# The most machines in a mesh. Each of them has a tunnel to all others.
MESH_MEMBERS_MAX: Final = 500

# `Ip.is_private` cannot be used: it omits carrier-grade NAT, and includes the ranges for documentation.
_PRIVATE_RANGES: Final = (
    "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16",
    "fc00::/7", "fe80::/10", "::1/128",
)  # fmt: skip


def is_private(ip: Ip) -> bool:
    """Returns whether an address belongs to a range that the internet does not route."""
    return any(ip in ip_network(each) for each in _PRIVATE_RANGES)
