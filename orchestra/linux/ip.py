"""Type aliases for an address and a network of either IP family, and the checksum of IP and ICMP headers."""

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

Ip = IPv4Address | IPv6Address
IpNetwork = IPv4Network | IPv6Network


def checksum(data: bytes) -> int:
    """Returns the Internet checksum (RFC 1071). It is 0 if the data already contains a valid checksum."""
    # 2**16 is 1 modulo 0xFFFF. So the data, read as one large integer, has the same remainder as the one's
    # complement sum of its 16-bit words. Data of odd length is padded with a zero byte.
    return -int.from_bytes(data + bytes(len(data) % 2)) % 0xFFFF
