"""The source IP address from which a node's ingress proxy connects to pods.

The proxy has an address of its own so that NetworkPolicies can distinguish its traffic from the node's other
traffic.
"""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network


def proxy_address(pod_range: IPv4Network | IPv6Network) -> IPv4Address | IPv6Address:
    """Returns the proxy's address on a node: the last address of the node's pod CIDR, which no pod gets."""
    host_bits = pod_range.max_prefixlen - pod_range.prefixlen
    return pod_range.network_address + ((1 << host_bits) - 1)
