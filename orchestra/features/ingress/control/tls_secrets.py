"""Validates TLS Secrets, converts them into certificates for the proxies, and caches the results."""

import base64
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.x509.oid import NameOID

from orchestra.base.errors import BadRequest
from orchestra.informers import Informer
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes

# The maximum size of tls.crt and of tls.key. As DER, that is just below the 100 KiB that clients accept.
PEM_BYTES_MAX: Final = 128 * 1024
# The accepted sizes of an RSA key. As Linux distributions configure it, OpenSSL refuses fewer than 2048 bits.
_RSA_BITS: Final = range(2048, 8193)
_CURVES: Final = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
# The DER-encoded OIDs of RSA, elliptic curves and Ed25519. A PKCS #8 key names its algorithm near its start.
_ALGORITHM_OIDS: Final = tuple(
    map(bytes.fromhex, ("06092a864886f70d010101", "06072a8648ce3d0201", "06032b6570"))
)
_UNSUPPORTED_KEY_MESSAGE: Final = "tls.key is not a key of RSA, P-256, P-384, P-521 or Ed25519"
_BLOCK: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]{1,40})-----([A-Za-z0-9+/=\s]*)-----END \1-----")
# What the library `cryptography` raises for a malformed certificate or key.
_PARSE_ERRORS: Final = (
    ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class CheckedCertificate:
    """A certificate chain and its private key, which have passed validation."""

    # The chain and key as the protobuf message for the proxies. Its name is the Secret's NAMESPACE/NAME.
    certificate: routes.Certificate
    # The certificate's DNS names, in lower case. If it has none, its common name.
    names: frozenset[str]
    # When it expires, in seconds since the Unix epoch.
    not_after: int
    # When it becomes valid, in the same unit.
    not_before: int = 0

    def why_invalid(self, now: int) -> str:
        """Returns why clients refuse the certificate at this time, such as "has expired", or else ""."""
        if now >= self.not_after:
            return "has expired"
        return "is not valid yet" if now < self.not_before else ""

    def next_validity_change(self, now: int) -> int | None:
        """Returns the next time at which the result of `why_invalid` changes, or None if it never does."""
        return next((each for each in (self.not_before, self.not_after) if each > now), None)

    def covers(self, host: str) -> bool:
        """Whether the certificate is valid for a host name, which may itself be a wildcard."""
        return host in self.names or f"*.{host.partition('.')[2]}" in self.names


def check_tls_secret(secret: core.Secret) -> CheckedCertificate:
    """Validates `tls.crt` and `tls.key`, whatever the Secret's type and the order of the chain.

    Raises: BadRequest, whose message quotes nothing of the Secret.
    """
    key = _load_private_key(_pem_blocks(secret, "tls.key", b"PRIVATE KEY")[0])
    blocks = _pem_blocks(secret, "tls.crt", b"CERTIFICATE")
    try:
        chain = list(dict.fromkeys(map(x509.load_pem_x509_certificate, blocks)))
        leaf = next((each for each in chain if each.public_key() == key.public_key()), None)
        if leaf is None:
            raise BadRequest("tls.key is not the key of a certificate in tls.crt")
        chain.sort(key=lambda each: each is not leaf)
        _check_strength(chain)
        names = _dns_names(leaf)
        not_after = int(leaf.not_valid_after_utc.timestamp())
        not_before = int(leaf.not_valid_before_utc.timestamp())
    except _PARSE_ERRORS:
        raise BadRequest("tls.crt has a certificate that cannot be read") from None
    pem = b"".join(each.public_bytes(serialization.Encoding.PEM) for each in chain) + key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    name = f"{secret.metadata.namespace}/{secret.metadata.name}"
    return CheckedCertificate(routes.Certificate(name=name, pem=pem), names, not_after, not_before)


def _pem_blocks(secret: core.Secret, field: str, label: bytes) -> list[bytes]:
    """Returns the PEM blocks whose label ends with `label`, without surrounding text or extra whitespace."""
    text = secret.data.get(field, b"")
    if not text:
        raise BadRequest(f"it has no {field}")
    if len(text) > PEM_BYTES_MAX:
        raise BadRequest(f"{field} has more than {PEM_BYTES_MAX // 1024} KiB")
    if field == "tls.key" and (b"ENCRYPTED PRIVATE" in text or b",ENCRYPTED" in text):
        raise BadRequest("tls.key is encrypted: store it without a password")
    blocks = [
        b"-----BEGIN %b-----\n%b\n-----END %b-----\n" % (found, b"".join(body.split()), found)
        for found, body in _BLOCK.findall(text)
        if found.endswith(label)
    ]
    if not blocks:
        raise BadRequest(f"{field} has no {label.decode().lower()} in PEM")
    return blocks


def _load_private_key(block: bytes) -> PrivateKeyTypes:
    try:
        if not _is_supported(block):
            raise BadRequest(_UNSUPPORTED_KEY_MESSAGE)
        # OpenSSL's test that an RSA key's factors are prime would block the event loop for up to seconds. It
        # can be skipped, because this process only passes the key on to the proxies, and never signs with it.
        key = serialization.load_pem_private_key(block, None, unsafe_skip_rsa_key_validation=True)
    except _PARSE_ERRORS:
        raise BadRequest("tls.key cannot be read") from None
    if isinstance(key, rsa.RSAPrivateKey):
        if key.key_size not in _RSA_BITS:
            raise BadRequest(f"tls.key has {key.key_size} bits: an RSA key needs 2048 to 8192")
        numbers = key.private_numbers()
        if min(numbers.p, numbers.q) < 2 or numbers.p * numbers.q != numbers.public_numbers.n:
            raise BadRequest("tls.key is damaged")
    elif not isinstance(key, ed25519.Ed25519PrivateKey) and not (
        isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, _CURVES)
    ):
        raise BadRequest(_UNSUPPORTED_KEY_MESSAGE)
    return key


def _is_supported(block: bytes) -> bool:
    """Whether a PEM key has a supported algorithm, going only by its first bytes.

    Loading a Diffie-Hellman key in order to find out would block the event loop for seconds.
    """
    # `_pem_blocks` has joined the base64 text into one line.
    begin, body, _ = block.splitlines()
    if begin.startswith((b"-----BEGIN RSA P", b"-----BEGIN EC P")):
        return True
    # In DER: SEQUENCE with its length, INTEGER (the version), SEQUENCE with its length, and then the OID.
    start = re.match(
        rb"\x30(?:[^\x80-\xff]|\x81.|\x82..)\x02\x01.\x30[^\x80-\xff](.*)",
        base64.b64decode(body[:32]),
        re.DOTALL,
    )
    return start is not None and start[1].startswith(_ALGORITHM_OIDS)


def _check_strength(chain: Sequence[x509.Certificate]) -> None:
    for each in chain:
        key = each.public_key()
        if isinstance(key, rsa.RSAPublicKey) and key.key_size < _RSA_BITS.start:
            raise BadRequest(f"tls.crt has a certificate with an RSA key of only {key.key_size} bits")
        # Clients do not verify the signature of a self-signed root, so a weak one does no harm.
        if each.issuer != each.subject and isinstance(
            each.signature_hash_algorithm, hashes.SHA1 | hashes.MD5
        ):
            raise BadRequest("tls.crt has a certificate that is signed with SHA-1 or MD5")


def _dns_names(leaf: x509.Certificate) -> frozenset[str]:
    listed = [
        name
        for each in leaf.extensions
        if isinstance(each.value, x509.SubjectAlternativeName)
        for name in each.value.get_values_for_type(x509.DNSName)
    ]
    common = (str(each.value) for each in leaf.subject.get_attributes_for_oid(NameOID.COMMON_NAME))
    return frozenset(name.lower() for name in listed or common)


class TlsSecrets:
    """Validates each version of a Secret once. To be notified of changes, subscribe to `informer`."""

    def __init__(self, secrets: Informer[core.Secret]) -> None:
        self.informer = secrets
        # (namespace, name) -> (resourceVersion, the result of `load`).
        self._results: dict[tuple[str, str], tuple[str, CheckedCertificate | str]] = {}
        secrets.subscribe(self._changed)

    def _changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        if old is not None:
            self._results.pop((old.metadata.namespace, old.metadata.name), None)

    def load(self, namespace: str, name: str) -> CheckedCertificate | str:
        """Returns a Secret's certificate, or why it has none, as a sentence without a full stop."""
        secret = self.informer.get(namespace, name)
        if secret is None:
            return f'The Secret "{name}" does not exist in the namespace "{namespace}"'
        version, found = self._results.get((namespace, name), ("", ""))
        if version != secret.metadata.resourceVersion:
            try:
                found = check_tls_secret(secret)
            except BadRequest as error:
                found = f'The Secret "{name}" is not usable: {error.message}'
            self._results[namespace, name] = secret.metadata.resourceVersion, found
        return found
