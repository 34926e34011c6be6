"""The address from which a node's proxy connects to pods, so that network policies tell it from the node."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network


def proxy_address(own: IPv4Network | IPv6Network) -> IPv4Address | IPv6Address:
    """Returns the proxy's address on the node whose pod range is `own`: the last one, which no pod gets."""
    return own.network_address + ((1 << own.max_prefixlen - own.prefixlen) - 1)
