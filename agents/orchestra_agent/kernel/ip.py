"""Type aliases for an address and for a range of either IP family."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

Ip = IPv4Address | IPv6Address
Range = IPv4Network | IPv6Network
