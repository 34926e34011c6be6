"""Makes certificates as operators make them for their own servers: with few extensions, or odd ones."""

from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from orchestra.security.pki.certificates import alternative_name

AUTHORITY = x509.BasicConstraints(ca=True, path_length=None)


class Made(NamedTuple):
    """A certificate and its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def with_key(self) -> bytes:
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self.pem + self.key.private_bytes(*form)


def made(name: str, issuer: Made | None, *extensions, hosts=(), ends: int = 9000) -> Made:
    """Returns a certificate that is valid from 2000 until the year `ends`. Without an issuer it signs itself."""
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        key.public_key(),
        x509.random_serial_number(),
        datetime(2000, 1, 1, tzinfo=UTC),
        datetime(ends, 1, 1, tzinfo=UTC),
    )
    if hosts:
        builder = builder.add_extension(
            x509.SubjectAlternativeName(map(alternative_name, hosts)), critical=False
        )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    return Made(builder.sign(issuer.key if issuer else key, hashes.SHA256()), key)
