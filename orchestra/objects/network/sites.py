"""Names and constants for clusters that span several sites.

A site is a group of machines that reach each other without NAT over a private network, such as a home LAN.
The mesh is the WireGuard network that connects the sites. `mesh_v1.proto` has its messages.
"""

from collections.abc import Iterable
from functools import cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

from orchestra.objects.names import SUBDOMAIN_LENGTH_MAX, dns_label

# The Node label that names the node's site.
SITE_LABEL: Final = "orchestra.dev/site"
# The name of the site of the masters that have private addresses, unless a user has named it.
DEFAULT_SITE: Final = "default"
# The Node annotation in which the masters record how the node's machine is connected.
UPLINK_ANNOTATION: Final = "orchestra.dev/uplink"
# The values of the cluster's setting for encryption: no traffic, the traffic between sites, or all traffic
# between nodes.
OFF: Final = "off"
SITES: Final = "sites"
ALL: Final = "all"
# The key in the masters' store whose value is the message StoredMesh of `sites_v1.proto`.
MESH_KEY: Final = b"/orchestra/mesh"
# The UDP port of WireGuard on every node. It is not WireGuard's usual port 51820, which users' own VPNs take.
MESH_PORT: Final = 7072
# The most machines in a mesh. Each of them has a tunnel to all others.
MESH_MEMBERS_MAX: Final = 500
# The beginning of a path's problem if its tunnels work, so that opening a port would not help.
POD_TRAFFIC_LOST: Final = "packets between pods do not pass"
# What `parse_endpoint` accepts, for error messages.
ENDPOINT_SYNTAX: Final = (
    "an IP address or a full DNS name, with an optional port, such as 203.0.113.5 or home.example.org:4000"
)

# The `is_private` of `ipaddress` cannot be used: it omits carrier-grade NAT, and includes the ranges for
# documentation.
PRIVATE_RANGES: Final = (
    "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16",
    "fc00::/7", "fe80::/10", "::1/128",
)  # fmt: skip


def is_private(ip: IPv4Address | IPv6Address) -> bool:
    """Returns whether an address belongs to a range that the internet does not route."""
    return any(ip in each for each in _private_networks())


def is_public(host: str) -> bool:
    """Returns whether a text is an IP address that the internet routes. A host name is not."""
    try:
        return not is_private(ip_address(host))
    except ValueError:
        return False


@cache
def _private_networks() -> list[IPv4Network | IPv6Network]:
    return [ip_network(each) for each in PRIVATE_RANGES]


def parse_encryption(text: str) -> str:
    """Checks a value of the setting for encryption, and returns it. Raises: ValueError."""
    if text not in (OFF, SITES, ALL):
        raise ValueError(f"must be {OFF}, {SITES} or {ALL}")
    return text


def is_dns_name(host: str) -> bool:
    """Returns whether a text is a DNS name in lower case with at least two labels."""
    labels = host.split(".")
    # A name whose last label begins with a digit is a mistyped IP address.
    has_domain = len(labels) > 1 and labels[-1][:1].isalpha()
    return has_domain and len(host) <= SUBDOMAIN_LENGTH_MAX and not any(map(dns_label, labels))


def parse_endpoint(text: str) -> str:
    """Returns HOST or HOST:PORT as HOST:PORT, by default with MESH_PORT. Raises: ValueError.

    HOST is a DNS name or an IP address. In the result, an IPv6 address is in brackets.
    """
    host = text
    port = str(MESH_PORT)
    if "]:" in text or text.count(":") == 1:
        host, _, port = text.rpartition(":")
    if not port.isdecimal() or not 0 < int(port) < 65536:
        raise ValueError("must have a port from 1 to 65535")
    name = host.lower().removesuffix(".")
    if is_dns_name(name):
        return f"{name}:{int(port)}"
    ip = ip_address(host.removeprefix("[").removesuffix("]"))
    if "%" in host or ip.is_unspecified or ip.is_multicast:
        raise ValueError(f"must be {ENDPOINT_SYNTAX}")
    return f"{ip}:{int(port)}" if ip.version == 4 else f"[{ip}]:{int(port)}"


def public_host(public_address: str) -> str:
    """Returns the IP address or DNS name in a text that `parse_endpoint` accepts. Raises: ValueError."""
    return parse_endpoint(public_address).rpartition(":")[0].strip("[]")


def network_with(address: str, networks: Iterable[IPv4Network]) -> IPv4Network | None:
    try:
        ip = ip_address(address)
    except ValueError:
        return None
    return max((each for each in networks if ip in each), key=lambda each: each.prefixlen, default=None)
