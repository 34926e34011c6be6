"""The syntax of IP addresses and blocks. Every check returns an error sentence, or None."""

from ipaddress import ip_address, ip_network

FAMILIES = ("IPv4", "IPv6")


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


def endpoint_problem(text: str) -> str | None:
    """Checks that a valid address is one at which other machines can reach an endpoint."""
    if not text.lower().startswith(("0", "127.", "169.254.", "224.0.0.", ":", "f")):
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
    try:
        return ip_address(text).version if "%" not in text else 0
    except ValueError:
        return 0


def cidr_problem(text: str) -> str | None:
    """Checks for a block of addresses."""
    try:
        ip_network(text, strict=False)
    except ValueError:
        return "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
    return None if "/" in text else "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
