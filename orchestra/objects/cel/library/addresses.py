"""IP addresses and networks. An address has no zone, and is not IPv4 written as IPv6."""

import re
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.library.costs import parsable, parsing, reading, reading_first
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.types import BOOL, INT, STRING, Type
from orchestra.objects.cel.values import Opaque, shown

IP: Final = Type("opaque", "net.IP")
CIDR: Final = Type("opaque", "net.CIDR")

_LENGTH_MAX: Final = 64
_PREFIX: Final = re.compile(r"0|[1-9][0-9]{0,2}")


@dataclass(frozen=True, slots=True)
class Ip(Opaque):
    """An address."""

    type_name = IP.name
    address: IPv4Address | IPv6Address

    def is_link_local_multicast(self) -> bool:
        """Whether it is in 224.0.0.0/24, or in ff02::/16 with any flags."""
        number = int(self.address)
        return number >> 8 == 0xE00000 if self.address.version == 4 else number >> 112 & 0xFF0F == 0xFF02

    def is_global_unicast(self) -> bool:
        """Whether it can be a host's address beyond its link. Private addresses can."""
        one = self.address
        is_broadcast = one.version == 4 and int(one) == 2**32 - 1
        return not (
            one.is_unspecified or one.is_loopback or one.is_multicast or one.is_link_local or is_broadcast
        )


@dataclass(frozen=True, slots=True)
class Cidr(Opaque):
    """An address and the length of its network's prefix."""

    type_name = CIDR.name
    address: IPv4Address | IPv6Address
    prefix: int

    def masked(self) -> "Cidr":
        """The network itself."""
        hosts = self.address.max_prefixlen - self.prefix
        return Cidr(type(self.address)(int(self.address) >> hosts << hosts), self.prefix)

    def contains(self, other: "Ip | Cidr") -> bool:
        """Whether an address or a whole network is inside."""
        if other.address.version != self.address.version:
            return False
        is_smaller = isinstance(other, Ip) or other.prefix >= self.prefix
        hosts = self.address.max_prefixlen - self.prefix
        return is_smaller and int(other.address) >> hosts == int(self.address) >> hosts


def _ip(text: str) -> Ip:
    try:
        address = ip_address(text[:_LENGTH_MAX])
    except ValueError:
        raise ValueError(
            f'IP Address "{shown(text)}" parse error during conversion from string: unable to parse IP'
        ) from None
    if "%" in text:
        raise ValueError(f'IP address "{shown(text)}" with zone value is not allowed')
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        raise ValueError(f'IPv4-mapped IPv6 address "{text}" is not allowed')
    return Ip(address)


def _cidr(text: str) -> Cidr:
    address, slash, prefix = text.rpartition("/")
    try:
        if not slash:
            raise ValueError(f"\"{shown(text)}\" has no '/'")
        found = _ip(address).address
        if not _PREFIX.fullmatch(prefix) or int(prefix) > found.max_prefixlen:
            raise ValueError(f'"{shown(text)}": prefix length out of range')
    except ValueError as problem:
        raise ValueError(f"network address parse error during conversion from string: {problem}") from None
    return Cidr(found, int(prefix))


_parse_ip: Final = parsing(_ip)
_parse_cidr: Final = parsing(_cidr)
OVERLOADS: Final = (
    function("ip", (STRING,), IP, _parse_ip, reading_first),
    function("isIP", (STRING,), BOOL, parsable(_ip), reading_first),
    function(
        "ip.isCanonical",
        (STRING,),
        BOOL,
        lambda run, text: str(_parse_ip(run, text).address) == text,
        lambda text: reading(2 * len(text)),
    ),
    function("string", (IP,), STRING, lambda _, ip: str(ip.address)),
    method("family", (IP,), INT, lambda _, ip: ip.address.version),
    method("isUnspecified", (IP,), BOOL, lambda _, ip: ip.address.is_unspecified),
    method("isLoopback", (IP,), BOOL, lambda _, ip: ip.address.is_loopback),
    method("isLinkLocalUnicast", (IP,), BOOL, lambda _, ip: ip.address.is_link_local),
    method("isLinkLocalMulticast", (IP,), BOOL, lambda _, ip: ip.is_link_local_multicast()),
    method("isGlobalUnicast", (IP,), BOOL, lambda _, ip: ip.is_global_unicast()),
    function("cidr", (STRING,), CIDR, _parse_cidr, reading_first),
    function("isCIDR", (STRING,), BOOL, parsable(_cidr), reading_first),
    function("string", (CIDR,), STRING, lambda _, cidr: f"{cidr.address}/{cidr.prefix}"),
    method("ip", (CIDR,), IP, lambda _, cidr: Ip(cidr.address)),
    method("masked", (CIDR,), CIDR, lambda _, cidr: cidr.masked()),
    method("prefixLength", (CIDR,), INT, lambda _, cidr: cidr.prefix),
    method("containsIP", (CIDR, IP), BOOL, lambda _, cidr, other: cidr.contains(other)),
    method("containsIP", (CIDR, STRING), BOOL, lambda run, cidr, text: cidr.contains(_parse_ip(run, text))),
    method("containsCIDR", (CIDR, CIDR), BOOL, lambda _, cidr, other: cidr.contains(other)),
    method(
        "containsCIDR", (CIDR, STRING), BOOL, lambda run, cidr, text: cidr.contains(_parse_cidr(run, text))
    ),
)
