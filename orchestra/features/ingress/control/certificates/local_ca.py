"""A certificate authority (CA) for the HTTPS sites that a cluster serves under private DNS names.

It is meant for a home network, for example, and is separate from the CA of the Kubernetes API. Users install
its root certificate in their browsers, so the root is restricted by name constraints and an extended key
usage. Clients reject anything that its key signs for a name outside its domains, for an IP address, or for a
purpose other than a TLS server.

Keys and certificates are PEM. A parameter named `key` is the CA's private key.
"""

import ipaddress
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orchestra.base.errors import BadRequest
from orchestra.security.pki.certificates import base_certificate
from orchestra.security.pki.keys import key_id, load_private, public_key_of

# The lifetime of a site's certificate. It must not exceed 825 days: Apple's systems reject a longer one, even
# under a root that the user has added.
LIFE_SECONDS: Final = 90 * 86400
# A certificate is valid from this long before it was issued, for clients whose clocks are behind.
BACKDATE_SECONDS: Final = 86400
_COMMON_NAME_MAX: Final = 64
_FOR_SERVERS: Final = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
_ALL_ADDRESSES: Final = [x509.IPAddress(ipaddress.ip_network(each)) for each in ("0.0.0.0/0", "::/0")]


def _x509_name(common_name: str) -> x509.Name:
    """Returns a distinguished name. A common name that is too long for X.509 is left out."""
    parts = ((NameOID.ORGANIZATION_NAME, "Orchestra"), (NameOID.COMMON_NAME, common_name))
    return x509.Name(x509.NameAttribute(oid, text) for oid, text in parts if len(text) <= _COMMON_NAME_MAX)


def _root_name(key: bytes) -> x509.Name:
    return _x509_name(f"Orchestra home authority {key_id(public_key_of(key))[:8]}")


def _sign(builder: x509.CertificateBuilder, key: bytes) -> bytes:
    signer = load_private(key)
    return (
        builder.issuer_name(_root_name(key))
        .add_extension(_FOR_SERVERS, critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
        .sign(signer, hashes.SHA256())
        .public_bytes(serialization.Encoding.PEM)
    )


def root_certificate(key: bytes, domains: Iterable[str]) -> bytes:
    """Returns the CA's root certificate, constrained to these domains. It never expires.

    When the domains change, a new root is created for the same key, and it has the same subject. So a client
    that trusts only the old root accepts newly issued certificates too, if they are for the old domains.

    Raises: BadRequest for an invalid key.
    """
    builder = base_certificate(_root_name(key), load_private(key).public_key(), is_authority=True)
    constraints = x509.NameConstraints(
        permitted_subtrees=list(map(x509.DNSName, dict.fromkeys(domains))), excluded_subtrees=_ALL_ADDRESSES
    )
    return _sign(builder.add_extension(constraints, critical=True), key)


def permitted_domains(root: bytes, key: bytes) -> list[str]:
    """Returns a root's domains. `root` and `key` are the entries tls.crt and tls.key of the CA's Secret.

    Raises: BadRequest unless `root_certificate` created the root for this key.
    """
    try:
        certificate = x509.load_pem_x509_certificate(root)
        permitted = certificate.extensions.get_extension_for_class(x509.NameConstraints).value
        if certificate.subject == _root_name(key):
            return [str(each.value) for each in permitted.permitted_subtrees or ()]
    except (ValueError, x509.ExtensionNotFound, x509.InvalidVersion, x509.DuplicateExtension):
        pass
    raise BadRequest("tls.crt is not the root that Orchestra has made of tls.key")


def site_certificate(hosts: Sequence[str], site_key: bytes, key: bytes, now: int) -> bytes:
    """Issues a server certificate for DNS names. `site_key` is the server's key, and `now` a Unix time."""
    begins = max(now - BACKDATE_SECONDS, 0)
    builder = base_certificate(
        _x509_name(hosts[0]),
        load_private(site_key).public_key(),
        is_authority=False,
        begin=datetime.fromtimestamp(begins, UTC),
        end=datetime.fromtimestamp(begins + LIFE_SECONDS, UTC),
    )
    names = x509.SubjectAlternativeName(map(x509.DNSName, hosts))
    return _sign(builder.add_extension(names, critical=False), key)
