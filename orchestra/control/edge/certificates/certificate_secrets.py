"""Reads and writes the Secrets of certificates, and tells Orchestra's own from all others."""

import base64
import hashlib
from typing import Final

from cryptography import x509

from orchestra.base.errors import BadRequest
from orchestra.control.edge.certificates.plan import Held
from orchestra.control.edge.tls_secrets import CheckedCertificate, check_tls_secret
from orchestra.objects.copying import copy_of
from orchestra.objects.network.https import is_for_cert_manager
from orchestra.pb import core, meta

# Annotations of the Secret: CLUSTER or the ACME directory, and the hash of the `tls.crt` that we wrote.
ISSUER: Final = "orchestra.dev/issuer"
WRITTEN: Final = "orchestra.dev/certificate-sha256"


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def held_of(checked: CheckedCertificate, issuer: str) -> Held:
    """What plans need to know of a certificate."""
    leaf = x509.load_pem_x509_certificate(checked.certificate.pem)
    serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
    keys = (
        it.value.key_identifier for it in leaf.extensions if isinstance(it.value, x509.AuthorityKeyIdentifier)
    )
    name = f"{_base64((next(keys, None) or b'')[:64])}.{_base64(serial[:64])}"
    return Held(checked.names, issuer, int(leaf.not_valid_before_utc.timestamp()), checked.not_after, name)


def is_ours(secret: core.Secret) -> bool:
    """Whether we made the Secret, and no user has put a certificate into it since, even without its key."""
    annotations = secret.metadata.annotations
    chain = secret.data.get("tls.crt", b"")
    is_replaced = b"-----BEGIN" in chain and annotations.get(WRITTEN) != hashlib.sha256(chain).hexdigest()
    return WRITTEN in annotations and not is_replaced and not is_for_cert_manager(annotations)


def filled(
    key: tuple[str, str],
    before: core.Secret | None,
    issuer: str,
    chain: bytes,
    site_key: bytes,
    root: bytes = b"",
) -> core.Secret:
    """The Secret with a new certificate. It has no owner, so an object that is made again finds it."""
    new = core.Secret(metadata=meta.ObjectMeta(namespace=key[0], name=key[1]), type="kubernetes.io/tls")
    secret = new if before is None else copy_of(before)
    secret.metadata.annotations.update({ISSUER: issuer, WRITTEN: hashlib.sha256(chain).hexdigest()})
    secret.data.pop("ca.crt", None)
    secret.data.update({"tls.crt": chain, "tls.key": site_key, **({"ca.crt": root} if root else {})})
    return secret


def received(chain: bytes, site_key: bytes, hosts: tuple[str, ...], issuer: str) -> Held:
    """Checks what an authority has issued. Raises: BadRequest."""
    held = held_of(check_tls_secret(core.Secret(data={"tls.crt": chain, "tls.key": site_key})), issuer)
    if held.hosts != set(hosts):
        raise BadRequest("it is for other hosts than the order")
    return held
