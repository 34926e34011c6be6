"""Small certificate authorities for tests of client certificates and of verified backends."""

from datetime import datetime
from itertools import count

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from orchestra.pb import core

_START = datetime(2020, 1, 1)
_END = datetime(2120, 1, 1)
_SERIALS = count(1)


class Identity:
    """A certificate and its key. Without an `issuer` it is self-signed."""

    def __init__(self, subject, issuer=None, *, names=(), is_authority=False, path_length=None, ends=_END):
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.subject = x509.Name.from_rfc4514_string(subject)
        self.serial = next(_SERIALS)
        signer = issuer or self
        builder = x509.CertificateBuilder(
            signer.subject, self.subject, self.key.public_key(), self.serial, _START, ends
        ).add_extension(x509.BasicConstraints(is_authority, path_length), critical=True)
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), False)
        self.certificate = builder.sign(signer.key, hashes.SHA256()).public_bytes(Encoding.PEM)
        self.key_pem = self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        # The certificates up to the root, which is left out.
        self.chain = self.certificate + (issuer.chain if issuer and not issuer.is_root else b"")
        self.is_root = issuer is None

    def revoking(self, *identities) -> bytes:
        builder = x509.CertificateRevocationListBuilder(self.subject, _START, _END)
        for each in identities:
            builder = builder.add_revoked_certificate(
                x509.RevokedCertificateBuilder(each.serial, _START).build()
            )
        return builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)


def authority(name="ca", issuer=None, **options) -> Identity:
    return Identity(f"CN={name}", issuer, is_authority=True, **options)


def secret_of(name, trusted=None, own=None, namespace="default", **files) -> core.Secret:
    """A Secret with the ca.crt of `trusted`, and the tls.crt of `own`. `_` in a file's name is a dot."""
    data = {"ca.crt": trusted.certificate} if trusted else {}
    if own:
        data |= {"tls.crt": own.chain, "tls.key": own.key_pem}
    data |= {key.replace("_", "."): content for key, content in files.items()}
    return core.Secret(metadata={"namespace": namespace, "name": name}, data=data)
