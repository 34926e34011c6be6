"""Tells private host names, which no public authority certifies, from public ones."""

from typing import Final

# No public authority certifies a name in these domains. Sources: RFC 6761, 6762 and 8375, and ICANN, which
# has reserved "internal" and does not delegate "home" and "corp". Routers use "lan" and "localdomain".
PRIVATE_DOMAINS: Final = (
    "localhost",
    "local",
    "localdomain",
    "lan",
    "home",
    "home.arpa",
    "corp",
    "internal",
    "test",
    "example",
)


def is_in_domain(host: str, domain: str) -> bool:
    """Whether a host, which may be a wildcard, is the domain itself or below it."""
    return host == domain or host.endswith(f".{domain}")


def is_private_host(host: str) -> bool:
    """Whether a lower-case host name is private: it is in one of PRIVATE_DOMAINS, or has a single label."""
    return "." not in host or any(is_in_domain(host, domain) for domain in PRIVATE_DOMAINS)
