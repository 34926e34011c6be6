"""TLS Secrets for tests."""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from orchestra.pb import core, meta


def pair(*hosts, key=None, name="test", ends=datetime(2999, 1, 1, tzinfo=UTC)):
    """A self-signed certificate and its key, as PEM."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    builder = x509.CertificateBuilder(
        subject, subject, key.public_key(), 1, datetime(1990, 1, 1), ends.replace(tzinfo=None)
    )
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
    is_edwards = isinstance(key, ed25519.Ed25519PrivateKey)
    digest, form = (
        (None, PrivateFormat.PKCS8) if is_edwards else (hashes.SHA256(), PrivateFormat.TraditionalOpenSSL)
    )
    certificate = builder.sign(key, digest).public_bytes(Encoding.PEM)
    return certificate, key.private_bytes(Encoding.PEM, form, NoEncryption())


def secret(name, certificate, key, namespace="default"):
    data = {"tls.crt": certificate, "tls.key": key}
    return core.Secret(
        metadata=meta.ObjectMeta(namespace=namespace, name=name), type="kubernetes.io/tls", data=data
    )
