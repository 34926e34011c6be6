"""Constants and address arithmetic of the VPN for laptops and phones.

One node is the VPN's gateway. Each client has an address in the VPN's IPv4 range, whose first host address
belongs to the gateway. In a cluster with IPv6, each also has the address at the same offset in IPV6_CIDR.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Network, ip_network
from typing import Final

from orchestra.objects.network.ranges import Address, Network

# The UDP port of WireGuard on the gateway.
VPN_PORT: Final = 7074
# The smallest MTU that IPv6 allows. It leaves room for WireGuard's headers on mobile networks, and fits
# into the tunnels between nodes.
VPN_MTU: Final = 1280
KEY_BYTES: Final = 32
IPV6_CIDR: Final = IPv6Network("fd00:10:94::/112")


def client_range(cidr: IPv4Network, version: int) -> Network:
    """Returns the range of the clients' addresses in one IP version."""
    return cidr if version == 4 else IPV6_CIDR


def client_address(cidr: IPv4Network, address: str, version: int) -> Address:
    """Returns a client's address in one IP version, given its IPv4 address in `cidr`."""
    return client_range(cidr, version)[int(IPv4Address(address)) - int(cidr.network_address)]


def gateway_address(cidr: IPv4Network, version: int) -> Address:
    """Returns the gateway's own address in the VPN, at which it answers DNS queries and pings."""
    return client_range(cidr, version)[1]


def source_address(pod_cidr: Network) -> Address:
    """Returns the source address of the clients' connections to pods of other nodes than the gateway.

    It is in the gateway's `pod_cidr`, so that replies return to the gateway. Neither a pod nor the node uses
    it, so a NetworkPolicy that admits those does not admit the clients.
    """
    return pod_cidr.network_address


def source_cidrs(cidr: IPv4Network, gateway_pod_cidrs: Iterable[str]) -> list[str]:
    """Returns the ranges that pods see as the source of the clients' connections."""
    pod_cidrs = [ip_network(each, strict=False) for each in gateway_pod_cidrs]
    own = [client_range(cidr, each.version) for each in pod_cidrs]
    return [str(each) for each in (*own, *(ip_network(source_address(each)) for each in pod_cidrs))]
