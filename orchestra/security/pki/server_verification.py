"""Checks the certificates of a webhook or an aggregated API against its caBundle, as Go's crypto/tls does.

`read_bundle` is re-exported for callers.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import Final

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers

from orchestra.base.go_x509.certificate import Certificate, parse_certificate
from orchestra.base.go_x509.chains import verify
from orchestra.base.go_x509.constraints import Untrusted
from orchestra.base.go_x509.der import Malformed
from orchestra.base.go_x509.pem import encoded_certificates
from orchestra.base.go_x509.signatures import RSA_BITS_MIN

_RSA_BITS_MAX: Final = 8192


def verify_server(chain: Sequence[bytes], trusted: Sequence[Certificate], host: str, now: datetime) -> None:
    """Verifies a server's certificate chain, leaf first and in PEM, for `host` against `trusted`.

    A trusted certificate may be a root, an intermediate or the server's own. Raises: Untrusted.
    """
    try:
        certificates = [parse_certificate(each) for pem in chain for each in encoded_certificates(pem)]
    except Malformed as error:
        raise Untrusted(f"failed to parse certificate from server: {error}") from None
    if not certificates:
        raise Untrusted("x509: malformed certificate: the server has shown none")
    if any(_rsa_bits(each) > _RSA_BITS_MAX for each in certificates):
        raise Untrusted(f"server sent certificate containing RSA key larger than {_RSA_BITS_MAX} bits")
    leaf, *intermediates = certificates
    verify(leaf, intermediates, trusted, host, now)
    # `parse_certificate` leaves the key None if Go cannot verify signatures with its type.
    if leaf.public_key is None:
        raise Untrusted("server's certificate contains an unsupported type of public key")
    if 0 < _rsa_bits(leaf) < RSA_BITS_MIN:
        raise Untrusted(f"crypto/rsa: {_rsa_bits(leaf)}-bit keys are insecure")


def _rsa_bits(certificate: Certificate) -> int:
    """Returns the size of a certificate's RSA key, or 0 for another type of key."""
    key = certificate.public_key
    return key.n.bit_length() if isinstance(key, RSAPublicNumbers) else 0
