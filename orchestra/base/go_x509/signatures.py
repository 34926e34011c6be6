"""Parses public keys and checks certificate signatures, for the algorithms that Go's crypto/x509 accepts.

The error messages are Go's too. The library `cryptography` does the computation.
"""

from typing import Final, NamedTuple

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

from orchestra.base.go_x509 import der
from orchestra.base.go_x509.der import CONSTRUCTED, DerReader, Malformed

RSA_BITS_MIN: Final = 1024

# Object identifiers (OIDs) of algorithms and curves.
_RSA: Final = "1.2.840.113549.1.1.1"
_RSA_PSS: Final = "1.2.840.113549.1.1.10"
_MGF1: Final = "1.2.840.113549.1.1.8"
_ECDSA: Final = "1.2.840.10045.2.1"
_ED25519: Final = "1.3.101.112"
_CURVES: Final[dict[str, ec.EllipticCurve]] = {
    "1.3.132.0.33": ec.SECP224R1(),
    "1.2.840.10045.3.1.7": ec.SECP256R1(),
    "1.3.132.0.34": ec.SECP384R1(),
    "1.3.132.0.35": ec.SECP521R1(),
}
_RSA_HASHES: Final[dict[str, hashes.HashAlgorithm]] = {
    "1.2.840.113549.1.1.11": hashes.SHA256(),
    "1.2.840.113549.1.1.12": hashes.SHA384(),
    "1.2.840.113549.1.1.13": hashes.SHA512(),
}
_ECDSA_HASHES: Final[dict[str, hashes.HashAlgorithm]] = {
    "1.2.840.10045.4.3.2": hashes.SHA256(),
    "1.2.840.10045.4.3.3": hashes.SHA384(),
    "1.2.840.10045.4.3.4": hashes.SHA512(),
}
_PSS_HASHES: Final[dict[str, hashes.HashAlgorithm]] = {
    "2.16.840.1.101.3.4.2.1": hashes.SHA256(),
    "2.16.840.1.101.3.4.2.2": hashes.SHA384(),
    "2.16.840.1.101.3.4.2.3": hashes.SHA512(),
}
# The signature algorithms that Go refuses, with their names in its error message.
_INSECURE: Final = {
    "1.2.840.113549.1.1.4": "MD5-RSA",
    "1.2.840.113549.1.1.5": "SHA1-RSA",
    "1.3.14.3.2.29": "SHA1-RSA",
    "1.2.840.10045.4.1": "ECDSA-SHA1",
}

PublicKey = rsa.RSAPublicNumbers | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey


class Algorithm(NamedTuple):
    """An AlgorithmIdentifier. `parameters` is the DER encoding of its parameters, or empty."""

    oid: str
    parameters: bytes


def parse_algorithm(fields: DerReader) -> Algorithm:
    """Parses the fields of an AlgorithmIdentifier. Raises: Malformed."""
    return Algorithm(fields.read_oid(), fields.read_encoded() if fields else b"")


def parse_public_key(fields: DerReader) -> PublicKey | None:
    """Parses a SubjectPublicKeyInfo. Returns None for a key type that Go cannot verify signatures with.

    Raises: Malformed.
    """
    algorithm = parse_algorithm(fields.enter())
    key = fields.read_aligned_bits()
    try:
        if algorithm.oid == _RSA:
            numbers = DerReader(key, what="RSA public key").enter()
            modulus = numbers.read_integer()
            exponent = numbers.read_int64()
            if algorithm.parameters != der.NULL_ELEMENT or modulus <= 0 or exponent <= 0:
                raise numbers.malformed()
            return rsa.RSAPublicNumbers(exponent, modulus)
        if algorithm.oid == _ECDSA:
            curve = _CURVES.get(DerReader(algorithm.parameters, what="ECDSA parameters").read_oid())
            if curve is None:
                raise Malformed("x509: unsupported elliptic curve")
            # Go accepts only uncompressed points.
            if not key.startswith(b"\x04"):
                raise Malformed("x509: failed to unmarshal elliptic curve point")
            return ec.EllipticCurvePublicKey.from_encoded_point(curve, key)
        if algorithm.oid == _ED25519:
            if algorithm.parameters:
                raise fields.malformed()
            return ed25519.Ed25519PublicKey.from_public_bytes(key)
    except ValueError:
        raise fields.malformed() from None
    return None


def signature_problem(key: PublicKey, algorithm: Algorithm, signed: bytes, signature: bytes) -> str:
    """Returns why a signature is refused, or "" if it is valid."""
    if algorithm.oid in _INSECURE:
        return f"x509: cannot verify signature: insecure algorithm {_INSECURE[algorithm.oid]}"
    unsupported = "x509: cannot verify signature: algorithm unimplemented"
    try:
        if isinstance(key, rsa.RSAPublicNumbers):
            if key.n.bit_length() < RSA_BITS_MIN:
                return f"crypto/rsa: {key.n.bit_length()}-bit keys are insecure"
            if key.e >= 2**31:
                return "crypto/rsa: public exponent too large"
            if algorithm.oid in _RSA_HASHES:
                key.public_key().verify(signature, signed, padding.PKCS1v15(), _RSA_HASHES[algorithm.oid])
            elif algorithm.oid == _RSA_PSS:
                digest = _pss_hash(algorithm.parameters)
                if digest is None:
                    return unsupported
                scheme = padding.PSS(padding.MGF1(digest), digest.digest_size)
                key.public_key().verify(signature, signed, scheme, digest)
            else:
                return unsupported
        elif isinstance(key, ec.EllipticCurvePublicKey) and algorithm.oid in _ECDSA_HASHES:
            key.verify(signature, signed, ec.ECDSA(_ECDSA_HASHES[algorithm.oid]))
        elif isinstance(key, ed25519.Ed25519PublicKey) and algorithm == (_ED25519, b""):
            key.verify(signature, signed)
        else:
            return unsupported
    except Malformed:
        return unsupported
    except (InvalidSignature, ValueError):
        if isinstance(key, rsa.RSAPublicNumbers):
            return "crypto/rsa: verification error"
        return f"x509: {'Ed25519' if algorithm.oid == _ED25519 else 'ECDSA'} verification failure"
    return ""


def _pss_hash(parameters: bytes) -> hashes.HashAlgorithm | None:
    """Returns the hash algorithm in RSA-PSS parameters, or None if Go does not support them.

    Go requires that MGF1 uses the same hash, and that the salt is as long as the digest. Raises: Malformed.
    """
    # RFC 4055 tags the four fields [0] to [3].
    fields = DerReader(parameters, what="RSA-PSS parameters").enter()
    message_hash = parse_algorithm(fields.enter(CONSTRUCTED).enter())
    mask = parse_algorithm(fields.enter(CONSTRUCTED + 1).enter())
    mask_hash = parse_algorithm(DerReader(mask.parameters, what="RSA-PSS parameters").enter())
    salt_length = fields.enter(CONSTRUCTED + 2).read_int64()
    trailer = fields.enter(CONSTRUCTED + 3).read_int64() if fields.is_at(CONSTRUCTED + 3) else 1
    digest = _PSS_HASHES.get(message_hash.oid)
    if digest is None or (mask.oid, mask_hash.oid, trailer) != (_MGF1, message_hash.oid, 1):
        return None
    has_parameters = {message_hash.parameters, mask_hash.parameters} - {b"", der.NULL_ELEMENT}
    return digest if salt_length == digest.digest_size and not has_parameters else None
