"""Type aliases for an address and for a range of either IP family, and their checksum. Pure."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

Ip = IPv4Address | IPv6Address
IpNetwork = IPv4Network | IPv6Network


def checksum(data: bytes) -> int:
    """Returns the Internet checksum (RFC 1071), which is 0 if the data already holds the right one."""
    # 2**16 is 1 modulo 0xFFFF, so the remainder of the whole is the one's complement sum of its words.
    return -int.from_bytes(data + bytes(len(data) % 2)) % 0xFFFF
