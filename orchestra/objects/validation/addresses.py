"""The syntax of IP addresses and blocks. Every check returns an error sentence, or None."""

from contextlib import suppress
from ipaddress import ip_address, ip_interface, ip_network

from orchestra.base.patterns import lazy_pattern

FAMILIES = ("IPv4", "IPv6")
# Every pod and every endpoint has such an address, and the module ipaddress takes ten times as long for it.
_IPV4 = lazy_pattern(r"\.".join(["(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))
# Only an address that begins like this may be one at which no endpoint can be.
_DOUBTFUL = ("0", "127.", "169.254.", "224.0.0.", ":", "f")


def family_of(address: str) -> str:
    """The IP family of a valid address."""
    return "IPv6" if ":" in address else "IPv4"


def ip_problem(text: str) -> str | None:
    """Checks for an IPv4 or IPv6 address."""
    return None if _version(text) else "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"


def ipv4_problem(text: str) -> str | None:
    """Checks for an IPv4 address."""
    return None if _version(text) == 4 else "must be a valid IPv4 address, (e.g. 10.9.8.7)"


def ipv6_problem(text: str) -> str | None:
    """Checks for an IPv6 address."""
    return None if _version(text) == 6 else "must be a valid IPv6 address, (e.g. 2001:db8::ffff)"


def is_usual_endpoint(text: str) -> bool:
    """Whether the text is an IPv4 address that passes every check of an endpoint. Some others pass too."""
    return _IPV4.fullmatch(text) is not None and not text.startswith(_DOUBTFUL)


def endpoint_problem(text: str) -> str | None:
    """Checks that a valid address is one at which other machines can reach an endpoint."""
    if not text.lower().startswith(_DOUBTFUL):
        return None
    address = ip_address(text)
    address = getattr(address, "ipv4_mapped", None) or address
    if address.is_unspecified:
        return f"may not be unspecified ({text})"
    if address.is_loopback:
        return "may not be in the loopback range (127.0.0.0/8, ::1/128)"
    if address.is_link_local:
        return "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
    if address.is_multicast and (address.version == 4 or address.packed[1] & 0x0F == 2):
        return "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"
    return None


def _version(text: str) -> int:
    if _IPV4.fullmatch(text):
        return 4
    try:
        return ip_address(text).version if "%" not in text else 0
    except ValueError:
        return 0


def cidr_problem(text: str) -> str | None:
    """Checks for a block of addresses."""
    # Unlike Go, Python takes a bare address, a netmask and a zone.
    if "/" in text and text.rpartition("/")[2].isdigit() and "%" not in text:
        with suppress(ValueError):
            ip_network(text, strict=False)
            return None
    return "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"


def cidr_warning(text: str) -> str | None:
    """Checks that a valid block is written as it is meant."""
    written = ip_interface(text)
    block, one = written.network, f"{written.ip}/{written.max_prefixlen}"
    if written.ip != block.network_address:
        return f'CIDR value "{text}" is ambiguous in this context (should be "{block}" or "{one}"?)'
    if getattr(written.ip, "ipv4_mapped", None) is not None:
        return f'CIDR value "{text}" has IPv4 addresses in the form of IPv6, and matches no connection'
    if written.version == 6 and str(block) != text:
        return f'IPv6 CIDR value "{text}" should be in RFC 5952 canonical format ("{block}")'
    return None
