"""Checks the syntax of IP addresses and CIDR blocks.

Each function `*_problem` returns Kubernetes' error message, or None if the text is valid.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv6Address, ip_address, ip_interface, ip_network

from orchestra.base.errors import Violation

FAMILIES = ("IPv4", "IPv6")
# A fast path. Every pod and endpoint has an address, and `ipaddress` takes ten times as long to parse it.
_IPV4 = re.compile(r"\.".join(["(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))
# Only addresses with these prefixes can be unspecified, loopback, link-local or link-local multicast. The
# prefix "f" covers fe80::/10 and ff02::/16.
_SPECIAL_PREFIXES = ("0", "127.", "169.254.", "224.0.0.", ":", "f")


def family_of(address: str) -> str:
    """The IP family of a valid address."""
    return "IPv6" if ":" in address else "IPv4"


def ip_problem(text: str) -> str | None:
    return None if _ip_version(text) else "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"


def ip_field_problem(text: str) -> str | None:
    """Checks an address in an object. Programs disagree about the family of `::ffff:192.0.2.1`."""
    problem = ip_problem(text)
    if problem is None and ":" in text and IPv6Address(text).ipv4_mapped is not None:
        return "must not be an IPv4-mapped IPv6 address"
    return problem


def ipv4_problem(text: str) -> str | None:
    return None if _ip_version(text) == 4 else "must be a valid IPv4 address, (e.g. 10.9.8.7)"


def ipv6_problem(text: str) -> str | None:
    if _ip_version(text) != 6:
        return "must be a valid IPv6 address, (e.g. 2001:db8::ffff)"
    return ip_field_problem(text)


def is_plain_ipv4_endpoint(text: str) -> bool:
    """A fast check for an IPv4 address that is valid for an endpoint.

    False does not mean that the text is invalid, only that the caller has to run the full checks.
    """
    return _IPV4.fullmatch(text) is not None and not text.startswith(_SPECIAL_PREFIXES)


def endpoint_problem(text: str) -> str | None:
    """Checks that a valid address can be a Service's endpoint: other machines must be able to reach it."""
    if not text.lower().startswith(_SPECIAL_PREFIXES):
        return None
    address = ip_address(text)
    address = getattr(address, "ipv4_mapped", None) or address
    if address.is_unspecified:
        return f"may not be unspecified ({text})"
    if address.is_loopback:
        return "may not be in the loopback range (127.0.0.0/8, ::1/128)"
    if address.is_link_local:
        return "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
    # In an IPv6 multicast address, these four bits are the scope, and 2 is link-local (RFC 4291).
    if address.is_multicast and (address.version == 4 or address.packed[1] & 0x0F == 2):
        return "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"
    return None


def _ip_version(text: str) -> int:
    """Returns 4 or 6, or 0 if the text is not an address. An IPv6 zone (`%eth0`) is not allowed."""
    if _IPV4.fullmatch(text):
        return 4
    try:
        return ip_address(text).version if "%" not in text else 0
    except ValueError:
        return 0


def cidr_problem(text: str) -> str | None:
    # Kubernetes rejects a bare address, a netmask (/255.0.0.0) and a zone (%eth0), which Python accepts.
    if "/" in text and text.rpartition("/")[2].isdigit() and "%" not in text:
        with suppress(ValueError):
            ip_network(text, strict=False)
            return None
    return "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"


def cidr_field_problem(text: str) -> str | None:
    """Checks a CIDR block in an object. `192.0.2.5/24` could mean either the block or the one address."""
    if (problem := cidr_problem(text)) is not None:
        return problem
    interface = ip_interface(text)
    if text.rpartition("/")[2] != str(interface.network.prefixlen):
        return "must not have leading 0s in IP or prefix length"
    if getattr(interface.ip, "ipv4_mapped", None) is not None:
        return "must not have an IPv4-mapped IPv6 address"
    if interface.ip != interface.network.network_address:
        return "must not have bits set beyond the prefix length"
    return None


def ip_warnings(text: str, path: str) -> Iterator[Violation]:
    """Warns of an address that is not in its canonical form. An IPv4-mapped one may be stored already."""
    if ":" not in text or ip_problem(text):
        return
    address = IPv6Address(text)
    if address.ipv4_mapped is not None:
        yield Violation(path, f'non-standard IP address "{text}" is invalid: use "{address.ipv4_mapped}"')
    elif str(address) != text:
        yield Violation(path, f'IPv6 address "{text}" should be in RFC 5952 canonical format ("{address}")')


def cidr_warnings(text: str, path: str) -> Iterator[Violation]:
    """Warns of a CIDR block that is not in its canonical form. One with host bits may be stored already."""
    if cidr_problem(text):
        return
    interface = ip_interface(text)
    block = interface.network
    is_ambiguous = interface.ip != block.network_address
    if is_ambiguous:
        single_address = f"{interface.ip}/{interface.max_prefixlen}"
        advice = f'should be "{block}" or "{single_address}"?'
        yield Violation(path, f'CIDR value "{text}" is ambiguous in this context ({advice})')
    if (mapped := getattr(block.network_address, "ipv4_mapped", None)) is not None:
        # An IPv4-mapped IPv6 address has 96 bits before the IPv4 address.
        ipv4_block = f"{mapped}/{block.prefixlen - 96}"
        yield Violation(path, f'non-standard CIDR value "{text}" is invalid: use "{ipv4_block}"')
    elif text.rpartition("/")[2] != str(block.prefixlen):
        yield Violation(path, f'non-standard CIDR value "{text}" is invalid: use "{block}"')
    elif interface.version == 6 and not is_ambiguous and str(block) != text:
        yield Violation(path, f'IPv6 CIDR value "{text}" should be in RFC 5952 canonical format ("{block}")')
