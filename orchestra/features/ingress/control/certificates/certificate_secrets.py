"""Builds and parses the TLS Secrets into which Orchestra issues certificates for Ingresses and Gateways.

Two annotations distinguish these Secrets from those that a user or cert-manager has filled, which Orchestra
never overwrites.
"""

import base64
import hashlib
from typing import Final

from cryptography import x509

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.certificates.plan import CurrentCertificate
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate, check_tls_secret
from orchestra.features.ingress.model.https import (
    DEFAULT_CERTIFICATE_SECRET,
    PLACEHOLDER_HOST,
    is_for_cert_manager,
)
from orchestra.objects.copying import copy_of
from orchestra.pb import core, meta
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

# The annotation with the issuer: "cluster" for the cluster's own CA, or the URL of an ACME directory.
ISSUER_ANNOTATION: Final = "orchestra.dev/issuer"
# The annotation with the hash of the `tls.crt` that Orchestra has written.
HASH_ANNOTATION: Final = "orchestra.dev/certificate-sha256"


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def describe_certificate(checked: CheckedCertificate, issuer: str) -> CurrentCertificate:
    """Returns what is needed to decide when to renew a certificate: its hosts, issuer, validity and ID."""
    leaf = x509.load_pem_x509_certificate(checked.certificate.pem)
    serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
    authority_key_ids = (
        it.value.key_identifier for it in leaf.extensions if isinstance(it.value, x509.AuthorityKeyIdentifier)
    )
    # The ID with which an ACME server is asked when to renew (RFC 9773, §4.1): the authority key identifier
    # and the serial number. Each normally has at most 20 bytes, so only an abnormal one is cut at 64.
    renewal_id = f"{_base64((next(authority_key_ids, None) or b'')[:64])}.{_base64(serial[:64])}"
    return CurrentCertificate(
        checked.names, issuer, int(leaf.not_valid_before_utc.timestamp()), checked.not_after, renewal_id
    )


def is_managed(secret: core.Secret) -> bool:
    """Whether Orchestra has created the Secret, and no user has put other PEM data into its `tls.crt` since.

    A Secret with one of cert-manager's annotations never counts.
    """
    annotations = secret.metadata.annotations
    chain = secret.data.get("tls.crt", b"")
    is_replaced = (
        b"-----BEGIN" in chain and annotations.get(HASH_ANNOTATION) != hashlib.sha256(chain).hexdigest()
    )
    return HASH_ANNOTATION in annotations and not is_replaced and not is_for_cert_manager(annotations)


def is_placeholder(namespace_and_name: tuple[str, str], checked: CheckedCertificate) -> bool:
    """Whether a Secret has the self-signed default certificate, which an issued certificate may replace."""
    is_default = namespace_and_name == (SYSTEM_NAMESPACE, DEFAULT_CERTIFICATE_SECRET)
    return is_default and checked.names == {PLACEHOLDER_HOST}


def secret_with_certificate(
    namespace_and_name: tuple[str, str],
    before: core.Secret | None,
    issuer: str,
    chain: bytes,
    private_key: bytes,
    root: bytes = b"",
) -> core.Secret:
    """Returns the Secret with a new certificate.

    `before` is the existing Secret. `root` is the root CA's certificate, for `ca.crt`. The Secret has no
    owner reference, so an Ingress that is deleted and created again needs no new certificate.
    """
    new = core.Secret(
        metadata=meta.ObjectMeta(namespace=namespace_and_name[0], name=namespace_and_name[1]),
        type="kubernetes.io/tls",
    )
    secret = new if before is None else copy_of(before)
    secret.metadata.annotations.update(
        {ISSUER_ANNOTATION: issuer, HASH_ANNOTATION: hashlib.sha256(chain).hexdigest()}
    )
    secret.data.pop("ca.crt", None)
    secret.data.update({"tls.crt": chain, "tls.key": private_key, **({"ca.crt": root} if root else {})})
    return secret


def validate_issued(
    chain: bytes, private_key: bytes, hosts: tuple[str, ...], issuer: str
) -> CurrentCertificate:
    """Validates a certificate that an ACME server has issued, and returns its fields. Raises: BadRequest."""
    certificate = describe_certificate(
        check_tls_secret(core.Secret(data={"tls.crt": chain, "tls.key": private_key})), issuer
    )
    if certificate.hosts != set(hosts):
        raise BadRequest("it is for other hosts than the order")
    return certificate
