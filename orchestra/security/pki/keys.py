"""Creates and parses the cluster's P-256 keys, and encrypts data for the holder of a key.

P-256 is used because every TLS client accepts it. As bytes, a private key is PEM, and a public key is a
compressed point of 33 bytes.
"""

import hashlib
from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hpke, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from orchestra.base.errors import BadRequest

_CURVE: Final = ec.SECP256R1()
_PUBLIC_KEY_BYTES: Final = 33
_SUITE: Final = hpke.Suite(hpke.KEM.P256, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
# HPKE's `info`, an arbitrary label that must be the same in `wrap` and `unwrap`.
_PURPOSE: Final = b"orchestra keyring"


def new_key() -> bytes:
    """Returns a random private key."""
    return _pem(ec.generate_private_key(_CURVE))


def derived_key(secret: str, salt: str) -> bytes:
    """Derives a private key from a secret such as a token. It is deliberately slow, to resist guessing."""
    seed = hashlib.scrypt(
        secret.encode(errors="surrogateescape"), salt=salt.encode(), n=1 << 14, r=8, p=1, dklen=31
    )
    return key_from_seed(seed)


def key_from_seed(seed: bytes) -> bytes:
    """Derives a private key from at least 31 secret, random bytes."""
    # A number of 31 bytes is always below the order of the curve. Adding 1 avoids the invalid key 0.
    return _pem(ec.derive_private_key(int.from_bytes(seed[:31]) + 1, _CURVE))


def public_key_of(private_key: bytes) -> bytes:
    """Returns the public key of a private key in PEM, as a compressed point. Raises: BadRequest."""
    return compressed_point(load_private(private_key).public_key())


def key_id(public_key: bytes) -> str:
    """Returns the ID of a public key: the first 32 hexadecimal digits of its SHA-256."""
    return hashlib.sha256(public_key).hexdigest()[:32]


def wrap(data: bytes, public_key: bytes) -> bytes:
    """Encrypts data for the holder of a key, with HPKE (RFC 9180). Raises: BadRequest."""
    return _SUITE.encrypt(data, load_public_key(public_key), info=_PURPOSE)


def unwrap(wrapped: bytes, private_key: bytes) -> bytes:
    """Decrypts what `wrap` returned. Raises: BadRequest."""
    try:
        return _SUITE.decrypt(wrapped, load_private(private_key), info=_PURPOSE)
    except (InvalidTag, ValueError):
        raise BadRequest("the keys are damaged, or encrypted for another master") from None


@lru_cache(maxsize=8)
def load_private(private_key: bytes) -> ec.EllipticCurvePrivateKey:
    """Parses an elliptic-curve private key from PEM. Raises: BadRequest."""
    try:
        key = serialization.load_pem_private_key(private_key, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise BadRequest("the private key is damaged") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise BadRequest("the private key is not a P-256 key")
    return key


def load_public_key(public_key: bytes) -> ec.EllipticCurvePublicKey:
    """Parses a public key. Only the compressed form is accepted, so that equal keys have equal bytes.

    Raises: BadRequest.
    """
    invalid_key = BadRequest("the public key is not a compressed point of the curve P-256")
    if len(public_key) != _PUBLIC_KEY_BYTES:
        raise invalid_key
    try:
        return ec.EllipticCurvePublicKey.from_encoded_point(_CURVE, public_key)
    except ValueError:
        raise invalid_key from None


def compressed_point(key: ec.EllipticCurvePublicKey) -> bytes:
    """Serializes a public key. It is the inverse of `load_public_key`."""
    return key.public_bytes(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
