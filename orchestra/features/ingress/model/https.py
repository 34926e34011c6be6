"""The annotations and settings of automatic TLS certificates for Ingresses and Gateways.

A user requests certificates with an annotation. They come from an ACME server such as Let's Encrypt, or from
a certificate authority (CA) that the cluster keeps for this purpose, which can also certify private host
names. The leader issues them, and reports their status in another annotation.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

# This annotation of an Ingress or a Gateway requests certificates. Its value is "none", or names the issuer:
# AUTO, ACME or CLUSTER.
CERTIFICATE: Final = "orchestra.dev/certificate"
# AUTO means CLUSTER (the cluster's CA) for private host names, and ACME for all others.
AUTO: Final = "auto"
ACME: Final = "acme"
CLUSTER: Final = "cluster"
# Changing the value of this annotation ends the back-off after a failed attempt to get a certificate.
RETRY: Final = "orchestra.dev/certificate-retry"
# In this annotation, the leader writes a JSON list with the `CertificateStatus` of each of the object's
# certificates. It is only for display: the master bases no decision on it.
STATUS_ANNOTATION: Final = "orchestra.dev/certificate-status"
# The Secret in kube-system that holds the CA of the issuer CLUSTER, as `tls.crt` and `tls.key`. This CA has a
# key of its own, and is not the one behind the API server's certificate.
AUTHORITY_SECRET: Final = "orchestra-home-authority"
# An ACME server fetches the responses to its HTTP-01 challenges from below this path.
ACME_CHALLENGE_PATH: Final = "/.well-known/acme-challenge"
# The Secret in kube-system with the default certificate, which is served for hosts that have no other. At
# first it holds a self-signed certificate for PLACEHOLDER_HOST.
DEFAULT_CERTIFICATE_SECRET: Final = "orchestra-ingress-tls"
PLACEHOLDER_HOST: Final = "ingress.invalid"
# The type of the Secrets in kube-system that describe DNS zones.
DNS_ZONE_SECRET_TYPE: Final = "orchestra.dev/dns-zone"


def is_for_cert_manager(annotations: Iterable[str]) -> bool:
    """Whether an object has one of cert-manager's annotations."""
    return any(key.startswith(("cert-manager.io/", "acme.cert-manager.io/")) for key in annotations)


def requested_issuer(annotations: Mapping[str, str]) -> str:
    """Returns the issuer that an object's annotations request, or "" if Orchestra should issue nothing.

    The value is not validated, so it may name an unknown issuer.
    """
    value = annotations.get(CERTIFICATE) or (
        AUTO if annotations.get("kubernetes.io/tls-acme") == "true" else ""
    )
    return "" if value == "none" or is_for_cert_manager(annotations) else value


def is_covered_by_wildcard(host: str, names: Collection[str]) -> bool:
    """Whether `names` has the wildcard that matches a host, as *.example.org matches www.example.org."""
    return not host.startswith("*.") and f"*.{host.partition('.')[2]}" in names


def without_covered_hosts(hosts: Collection[str]) -> tuple[str, ...]:
    """Leaves out the hosts that a wildcard among them matches. Let's Encrypt refuses an order with both."""
    return tuple(host for host in hosts if not is_covered_by_wildcard(host, hosts))


class CertificateStatus(NamedTuple):
    """The status of one certificate. Field names are the keys of the JSON in the status annotation.

    Times are in seconds since the epoch, or 0 if they do not apply.
    """

    # The name of the certificate's Secret. It is "" in an extra entry whose `problem` reports mistakes in how
    # the Ingress or Gateway requests its certificates.
    secret: str
    # The hosts that the certificate covers, or the requested hosts if there is no certificate yet.
    hosts: tuple[str, ...] = ()
    # CLUSTER, the URL of an ACME directory, or "" for a Secret that Orchestra did not create.
    issuer: str = ""
    # The certificate's validity period (notBefore and notAfter).
    begins: int = 0
    expires: int = 0
    # The time of the next renewal, or of the next attempt after a failure.
    next: int = 0
    # A message for the user, or "" if all is well.
    problem: str = ""


def encode_certificate_statuses(statuses: Iterable[CertificateStatus]) -> str:
    """Returns the value of STATUS_ANNOTATION. Empty fields are omitted."""
    rows = [{name: value for name, value in each._asdict().items() if value} for each in statuses]
    return json.dumps(rows, separators=(",", ":"))


def read_certificate_statuses(annotations: Mapping[str, str]) -> list[CertificateStatus]:
    """Parses STATUS_ANNOTATION. Users can write that annotation too, so a malformed value gives []."""
    try:
        found = [
            CertificateStatus(**{"secret": "", **row})
            for row in json.loads(annotations.get(STATUS_ANNOTATION, "[]"))
        ]
        found = [each._replace(hosts=tuple(map(str, each.hosts))) for each in found]
    except (ValueError, TypeError, RecursionError):
        return []
    # Each field must have the same type as its default, and `secret` must be a string.
    types = list(map(type, CertificateStatus("")))
    return found if all(list(map(type, each)) == types for each in found) else []
