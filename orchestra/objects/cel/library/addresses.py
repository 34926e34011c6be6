"""Kubernetes' CEL library for IP addresses and CIDRs: `ip()`, `cidr()` and their methods.

As in Kubernetes, addresses with a zone (`fe80::1%eth0`) and IPv4-mapped IPv6 addresses are refused.
"""

import re
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from orchestra.objects.cel.library.costs import (
    as_cel_parser,
    as_cel_predicate,
    first_argument_scan_cost,
    scan_cost_of,
)
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.types import BOOL, INT, STRING, CelType
from orchestra.objects.cel.values import Opaque, format_for_error

IP: Final = CelType("opaque", "net.IP")
CIDR: Final = CelType("opaque", "net.CIDR")

# Longer than any accepted address, so cutting a string to this length only limits the work of parsing it.
_LENGTH_MAX: Final = 64
_PREFIX_LENGTH: Final = re.compile(r"0|[1-9][0-9]{0,2}")


@dataclass(frozen=True, slots=True)
class Ip(Opaque):
    """The result of `ip()`."""

    type_name = IP.name
    address: IPv4Address | IPv6Address

    def is_link_local_multicast(self) -> bool:
        """Whether it is in 224.0.0.0/24, or in ffX2::/16, where X is any value of the multicast flags."""
        number = int(self.address)
        return number >> 8 == 0xE00000 if self.address.version == 4 else number >> 112 & 0xFF0F == 0xFF02

    def is_global_unicast(self) -> bool:
        """Whether it is a unicast address that is valid beyond its link. This includes private addresses."""
        address = self.address
        is_broadcast = address.version == 4 and int(address) == 2**32 - 1
        return not (
            address.is_unspecified
            or address.is_loopback
            or address.is_multicast
            or address.is_link_local
            or is_broadcast
        )


@dataclass(frozen=True, slots=True)
class Cidr(Opaque):
    """The result of `cidr()`: an address, which may have host bits set, and a prefix length."""

    type_name = CIDR.name
    address: IPv4Address | IPv6Address
    prefix: int

    def masked(self) -> "Cidr":
        """Returns the CIDR with its host bits cleared."""
        host_bits = self.address.max_prefixlen - self.prefix
        return Cidr(type(self.address)(int(self.address) >> host_bits << host_bits), self.prefix)

    def contains(self, other: "Ip | Cidr") -> bool:
        """Whether an address or a whole network lies inside this network."""
        if other.address.version != self.address.version:
            return False
        is_smaller = isinstance(other, Ip) or other.prefix >= self.prefix
        host_bits = self.address.max_prefixlen - self.prefix
        return is_smaller and int(other.address) >> host_bits == int(self.address) >> host_bits


def _ip_from_string(text: str) -> Ip:
    try:
        address = ip_address(text[:_LENGTH_MAX])
    except ValueError:
        raise ValueError(
            f'IP Address "{format_for_error(text)}" parse error during conversion from string: '
            "unable to parse IP"
        ) from None
    if "%" in text:
        raise ValueError(f'IP address "{format_for_error(text)}" with zone value is not allowed')
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        raise ValueError(f'IPv4-mapped IPv6 address "{text}" is not allowed')
    return Ip(address)


def _cidr_from_string(text: str) -> Cidr:
    address, slash, prefix = text.rpartition("/")
    try:
        if not slash:
            raise ValueError(f"\"{format_for_error(text)}\" has no '/'")
        parsed_address = _ip_from_string(address).address
        if not _PREFIX_LENGTH.fullmatch(prefix) or int(prefix) > parsed_address.max_prefixlen:
            raise ValueError(f'"{format_for_error(text)}": prefix length out of range')
    except ValueError as problem:
        raise ValueError(f"network address parse error during conversion from string: {problem}") from None
    return Cidr(parsed_address, int(prefix))


_cel_ip: Final = as_cel_parser(_ip_from_string)
_cel_cidr: Final = as_cel_parser(_cidr_from_string)
OVERLOADS: Final = (
    function("ip", (STRING,), IP, _cel_ip, first_argument_scan_cost),
    function("isIP", (STRING,), BOOL, as_cel_predicate(_ip_from_string), first_argument_scan_cost),
    function(
        "ip.isCanonical",
        (STRING,),
        BOOL,
        lambda run, text: str(_cel_ip(run, text).address) == text,
        lambda text: scan_cost_of(2 * len(text)),
    ),
    function("string", (IP,), STRING, lambda _, ip: str(ip.address)),
    method("family", (IP,), INT, lambda _, ip: ip.address.version),
    method("isUnspecified", (IP,), BOOL, lambda _, ip: ip.address.is_unspecified),
    method("isLoopback", (IP,), BOOL, lambda _, ip: ip.address.is_loopback),
    method("isLinkLocalUnicast", (IP,), BOOL, lambda _, ip: ip.address.is_link_local),
    method("isLinkLocalMulticast", (IP,), BOOL, lambda _, ip: ip.is_link_local_multicast()),
    method("isGlobalUnicast", (IP,), BOOL, lambda _, ip: ip.is_global_unicast()),
    function("cidr", (STRING,), CIDR, _cel_cidr, first_argument_scan_cost),
    function("isCIDR", (STRING,), BOOL, as_cel_predicate(_cidr_from_string), first_argument_scan_cost),
    function("string", (CIDR,), STRING, lambda _, cidr: f"{cidr.address}/{cidr.prefix}"),
    method("ip", (CIDR,), IP, lambda _, cidr: Ip(cidr.address)),
    method("masked", (CIDR,), CIDR, lambda _, cidr: cidr.masked()),
    method("prefixLength", (CIDR,), INT, lambda _, cidr: cidr.prefix),
    method("containsIP", (CIDR, IP), BOOL, lambda _, cidr, other: cidr.contains(other)),
    method("containsIP", (CIDR, STRING), BOOL, lambda run, cidr, text: cidr.contains(_cel_ip(run, text))),
    method("containsCIDR", (CIDR, CIDR), BOOL, lambda _, cidr, other: cidr.contains(other)),
    method("containsCIDR", (CIDR, STRING), BOOL, lambda run, cidr, text: cidr.contains(_cel_cidr(run, text))),
)
