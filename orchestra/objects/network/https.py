"""How an Ingress or a Gateway asks for certificates, and which authority a host name gets."""

from typing import Final

# On an Ingress or a Gateway. Its value names the issuer.
CERTIFICATE: Final = "orchestra.dev/certificate"
# CLUSTER for names at home, and ACME for all others.
AUTO: Final = "auto"
ACME: Final = "acme"
CLUSTER: Final = "cluster"

# No public authority certifies a name in these domains. Sources: RFC 6761, 6762 and 8375, and ICANN, which
# has reserved "internal" and does not delegate "home" and "corp". Routers use "lan" and "localdomain".
HOME_DOMAINS: Final = (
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


def is_at_home(host: str) -> bool:
    """Whether a host name in lower case is private: it is in one of HOME_DOMAINS, or has a single label."""
    return "." not in host or any(is_in_domain(host, domain) for domain in HOME_DOMAINS)
