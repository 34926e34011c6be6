"""Parses one DER certificate (RFC 5280, §4.1). It refuses the same certificates as Go's crypto/x509."""

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from orchestra.base.go_x509 import der
from orchestra.base.go_x509.der import CONSTRUCTED, PRIMITIVE, DerReader, Malformed
from orchestra.base.go_x509.extensions import Extensions, parse_extensions
from orchestra.base.go_x509.signatures import Algorithm, PublicKey, parse_algorithm, parse_public_key

_COMMON_NAME: Final = "2.5.4.3"
_UTF8_STRING: Final = 0x0C
_BMP_STRING: Final = 0x1E
# The allowed bytes by ASN.1 tag, for NumericString, PrintableString, T61String and IA5String.
_ALPHABETS: Final = {
    0x12: re.compile(rb"[0-9 ]*"),
    0x13: re.compile(rb"[A-Za-z0-9'()+,./ :=?*&-]*"),
    0x14: re.compile(rb"[\x00-\xff]*"),
    0x16: re.compile(rb"[\x00-\x7f]*"),
}


@dataclass(frozen=True, slots=True)
class Certificate:
    """The parts of a certificate that are needed to verify a certificate chain."""

    encoded: bytes
    # 1, 2 or 3.
    version: int
    # The DER encodings of the distinguished names. Go compares their bytes.
    issuer: bytes
    subject: bytes
    common_name: str
    not_before: datetime
    not_after: datetime
    # The DER encoding of the SubjectPublicKeyInfo.
    encoded_key: bytes
    # None for a key type that Go cannot verify signatures with.
    public_key: PublicKey | None
    extensions: Extensions
    # The algorithm of the issuer's signature.
    algorithm: Algorithm
    signature: bytes
    # The bytes that the signature covers: the DER encoding of the TBSCertificate.
    signed: bytes


def parse_certificate(encoded: bytes) -> Certificate:
    """Parses a certificate. Raises: Malformed."""
    whole = DerReader(encoded, what="certificate")
    outer = whole.enter()
    signed = outer.read_encoded()
    fields = DerReader(signed, what="tbs certificate").enter()
    version = fields.enter(CONSTRUCTED, what="version").read_int64() + 1 if fields.is_at(CONSTRUCTED) else 1
    if version not in (1, 2, 3):
        raise Malformed("x509: invalid version")
    if fields.read_integer() < 0:
        raise Malformed("x509: negative serial number")
    algorithm = fields.enter(what="signature algorithm identifier")
    if outer.read(der.SEQUENCE) != algorithm.data:
        raise Malformed("x509: inner and outer signature algorithm identifiers don't match")
    issuer = fields.read_encoded()
    _common_name(issuer)  # Only to validate the name.
    validity = fields.enter(what="validity")
    not_before = validity.read_time()
    not_after = validity.read_time()
    subject = fields.read_encoded()
    encoded_key = fields.read_encoded()
    if version > 1:
        # The unique identifiers of the issuer and of the subject.
        for tag in (PRIMITIVE + 1, PRIMITIVE + 2):
            if fields.is_at(tag):
                fields.read(tag)
    extensions = Extensions()
    if version == 3 and fields.is_at(CONSTRUCTED + 3):
        extensions = parse_extensions(fields.enter(CONSTRUCTED + 3, what="extensions").enter())
    if whole:
        raise Malformed("x509: trailing data")
    return Certificate(
        encoded=encoded,
        version=version,
        issuer=issuer,
        subject=subject,
        common_name=_common_name(subject),
        not_before=not_before,
        not_after=not_after,
        encoded_key=encoded_key,
        public_key=parse_public_key(DerReader(encoded_key, what="public key").enter()),
        extensions=extensions,
        algorithm=parse_algorithm(algorithm),
        signature=outer.read_aligned_bits(),
        signed=signed,
    )


def _common_name(name: bytes) -> str:
    """Checks all attributes of a distinguished name, and returns its last common name. Raises: Malformed."""
    found = ""
    parts = DerReader(name, what="distinguished name").enter()
    while parts:
        attributes = parts.enter(der.SET)
        while attributes:
            attribute = attributes.enter()
            oid = attribute.read_oid()
            text = _read_string(attribute)
            if oid == _COMMON_NAME:
                found = text
    return found


def _read_string(attribute: DerReader) -> str:
    tag, contents = attribute.read_any()
    if tag == _UTF8_STRING:
        try:
            return contents.decode()
        except UnicodeDecodeError:
            raise attribute.malformed() from None
    if tag == _BMP_STRING and len(contents) % 2 == 0:
        return contents.decode("utf-16-be", errors="replace").removesuffix("\0")
    if tag in _ALPHABETS and _ALPHABETS[tag].fullmatch(contents):
        return contents.decode("latin-1")
    raise attribute.malformed()
