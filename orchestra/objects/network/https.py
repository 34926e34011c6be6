"""How an Ingress or a Gateway asks for certificates, which authority a host gets, and how they stand."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass

# On an Ingress or a Gateway. Its value names the issuer.
CERTIFICATE: Final = "orchestra.dev/certificate"
# CLUSTER for names at home, and ACME for all others.
AUTO: Final = "auto"
ACME: Final = "acme"
CLUSTER: Final = "cluster"
# On the same object. A new value ends the wait after a failure.
RETRY: Final = "orchestra.dev/certificate-retry"
# On the same object. The leader writes the `Standing` of its certificates there, and decides nothing by it.
STANDINGS: Final = "orchestra.dev/certificate-status"
# The Secret in kube-system that holds the cluster's authority, as `tls.crt` and `tls.key`.
AUTHORITY_SECRET: Final = "orchestra-home-authority"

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


def is_for_cert_manager(annotations: Iterable[str]) -> bool:
    """Whether an object has one of cert-manager's annotations."""
    return any(key.startswith(("cert-manager.io/", "acme.cert-manager.io/")) for key in annotations)


def asked_issuer(annotations: Mapping[str, str]) -> str:
    """The issuer that an object asks for, which may be none that exists. It is "" if it asks for nothing."""
    value = annotations.get(CERTIFICATE) or (
        AUTO if annotations.get("kubernetes.io/tls-acme") == "true" else ""
    )
    return "" if value == "none" or is_for_cert_manager(annotations) else value


def is_in_domain(host: str, domain: str) -> bool:
    """Whether a host, which may be a wildcard, is the domain itself or below it."""
    return host == domain or host.endswith(f".{domain}")


def is_at_home(host: str) -> bool:
    """Whether a host name in lower case is private: it is in one of HOME_DOMAINS, or has a single label."""
    return "." not in host or any(is_in_domain(host, domain) for domain in HOME_DOMAINS)


@dataclass(frozen=True, slots=True)
class AcmeSettings:
    """The masters' settings for an ACME authority."""

    directory: str
    # The authorities of its own TLS. With "" they are the public ones.
    ca_file: str = ""
    email: str = ""
    # The external account (RFC 8555, §7.3.4), if the authority needs one.
    eab_id: str = ""
    eab_key: str = field(default="", repr=False)
    # Whether Let's Encrypt's limits of orders and certificates hold.
    is_limited: bool = True


class Standing(NamedTuple):
    """How one certificate stands. Times are Unix times, and 0 if there is none."""

    # It is "" for a mistake in the object that belongs to no Secret.
    secret: str
    # The hosts that the Secret's certificate is for, or without one the wanted hosts.
    hosts: tuple[str, ...] = ()
    # CLUSTER, the URL of an ACME directory, or "" for a Secret that Orchestra has not made.
    issuer: str = ""
    begins: int = 0
    expires: int = 0
    # When it is renewed, or tried again.
    next: int = 0
    problem: str = ""


def standings_text(standings: Iterable[Standing]) -> str:
    """The value of the annotation STANDINGS."""
    rows = [{name: value for name, value in each._asdict().items() if value} for each in standings]
    return json.dumps(rows, separators=(",", ":"))


def read_standings(annotations: Mapping[str, str]) -> list[Standing]:
    """What the annotation STANDINGS says. Any user may have written it, and a wrong one says nothing."""
    try:
        found = [Standing(**{"secret": "", **row}) for row in json.loads(annotations.get(STANDINGS, "[]"))]
        found = [each._replace(hosts=tuple(map(str, each.hosts))) for each in found]
    except (ValueError, TypeError, RecursionError):
        return []
    types = list(map(type, Standing("")))
    return found if all(list(map(type, each)) == types for each in found) else []
