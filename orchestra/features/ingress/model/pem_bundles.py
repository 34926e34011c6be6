"""Reads the certificate authorities, revocation lists and client keys that routes take from users' objects.

The annotations auth-tls-secret and proxy-ssl-secret, a BackendTLSPolicy and a Gateway's `spec.tls` name such
objects. The functions here return clean PEM, without the text around its blocks. They check only the outer
structure, because each node's HAProxy validates the content before it uses it. They raise a ValueError whose
text completes a sentence such as "ca.crt ...".
"""

import base64
import binascii
import hashlib
import re
from collections.abc import Iterator
from typing import Final

AUTHORITIES_BYTES_MAX: Final = 256 * 1024
REVOCATIONS_BYTES_MAX: Final = 1024 * 1024

_BLOCK: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]{1,40})-----([A-Za-z0-9+/=\s]*)-----END \1-----")
_CERTIFICATE: Final = b"CERTIFICATE"
_KEY_LABELS: Final = (b"PRIVATE KEY", b"RSA PRIVATE KEY", b"EC PRIVATE KEY")

# Tags and encoded values of DER. Source: RFC 5280, sections 4.1 and 4.2.1.
_INTEGER: Final = 0x02
_OCTET_STRING: Final = 0x04
_SEQUENCE: Final = 0x30
_VERSION: Final = 0xA0
_EXTENSIONS: Final = 0xA3
_TRUE: Final = bytes.fromhex("0101ff")
_BASIC_CONSTRAINTS: Final = bytes.fromhex("0603551d13")
_SUBJECT_ALT_NAME: Final = bytes.fromhex("0603551d11")


def certificates_in(data: bytes) -> bytes:
    """Returns the certificates in a file, in their order and without repetitions. Raises: ValueError."""
    return _clean_pem(data, (_CERTIFICATE,), "certificate", AUTHORITIES_BYTES_MAX)


def revocation_lists_in(data: bytes) -> bytes:
    """Returns the certificate revocation lists in a file. Raises: ValueError."""
    return _clean_pem(data, (b"X509 CRL",), "revocation list", REVOCATIONS_BYTES_MAX)


def private_key_in(data: bytes) -> bytes:
    """Returns the private key in a file. Raises: ValueError."""
    return _clean_pem(data, _KEY_LABELS, "unencrypted private key", AUTHORITIES_BYTES_MAX)


def _clean_pem(data: bytes, labels: tuple[bytes, ...], what: str, bytes_max: int) -> bytes:
    if len(data) > bytes_max:
        raise ValueError(f"has more than {bytes_max // 1024} KiB")
    try:
        blocks = dict.fromkeys(block for block in _blocks(data) if block[0] in labels)
        for _, der in blocks:
            (outer,) = _split(der)
            _children(outer)
    except (binascii.Error, ValueError):
        raise ValueError(f"has a damaged {what}") from None
    if not blocks:
        raise ValueError(f"has no {what} in PEM")
    return b"".join(_pem(label, der) for label, der in blocks)


def _blocks(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the label and the DER of each PEM block."""
    # A file in UTF-16, as PowerShell writes it, has a null byte beside each ASCII character.
    for label, body in _BLOCK.findall(data.replace(b"\0", b"")):
        yield label, base64.b64decode(body)


def _pem(label: bytes, der: bytes) -> bytes:
    text = base64.b64encode(der)
    lines = b"\n".join(text[start : start + 64] for start in range(0, len(text), 64))
    return b"-----BEGIN %b-----\n%b\n-----END %b-----\n" % (label, lines, label)


def limit_depth(authorities: bytes, depth: int, *, may_be_servers: bool = False) -> bytes:
    """Returns a result of `certificates_in` whose roots allow at most `depth` intermediate certificates.

    HAProxy has no setting for the depth of a chain. But OpenSSL enforces the pathLenConstraint of a trusted
    root, and does not verify that root's own signature. So the limit is written into each root.

    A peer may present a trusted root as its own certificate. OpenSSL compares the two byte by byte, so it
    rejects that peer after this change. For clients, the proxy therefore also accepts the fingerprints of the
    original roots. It cannot do so for servers: with `may_be_servers`, a root that has a subjectAltName is
    taken to be a server's own certificate, and stays unchanged. Raises: ValueError.
    """
    try:
        limited = [_with_path_length(der, depth, may_be_servers) for _, der in _blocks(authorities)]
    except (ValueError, IndexError):
        raise ValueError("has a damaged certificate") from None
    return b"".join(_pem(_CERTIFICATE, der) for der in limited)


def fingerprints_in(data: bytes) -> set[str]:
    """Returns the SHA-256 fingerprints of the certificates in a file. Raises: ValueError."""
    return {hashlib.sha256(der).hexdigest().upper() for _, der in _blocks(certificates_in(data))}


def _with_path_length(certificate: bytes, depth: int, may_be_server: bool) -> bytes:
    body, *signature = _children(certificate)
    fields = _children(body)
    if fields[0][0] != _VERSION:
        # A certificate of version 1 has no extensions, and counts as an authority.
        version_3 = _encode(_VERSION, _encode(_INTEGER, b"\x02"))
        fields = [version_3, *fields, _encode(_EXTENSIONS, _encode(_SEQUENCE, _basic_constraints(depth)))]
    issuer = fields[3]
    subject = fields[5]
    if issuer != subject or fields[-1][0] != _EXTENSIONS:
        return certificate
    extensions = {_children(each)[0]: each for each in _children(_content(fields[-1]))}
    if _BASIC_CONSTRAINTS not in extensions or (may_be_server and _SUBJECT_ALT_NAME in extensions):
        return certificate
    # These are the flag cA, and then the pathLenConstraint. Both are optional.
    constraints = _children(_content(_children(extensions[_BASIC_CONSTRAINTS])[-1]))
    if constraints[:1] != [_TRUE]:
        return certificate
    own_limits = [int.from_bytes(_content(each), "big") for each in constraints[1:]]
    extensions[_BASIC_CONSTRAINTS] = _basic_constraints(min([depth, *own_limits]))
    fields[-1] = _encode(_EXTENSIONS, _encode(_SEQUENCE, *extensions.values()))
    return _encode(_SEQUENCE, _encode(_SEQUENCE, *fields), *signature)


def _basic_constraints(path_length: int) -> bytes:
    """Returns the critical extension of an authority. `path_length` is below 128."""
    value = _encode(_SEQUENCE, _TRUE, _encode(_INTEGER, bytes([path_length])))
    return _encode(_SEQUENCE, _BASIC_CONSTRAINTS, _TRUE, _encode(_OCTET_STRING, value))


def _encode(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([tag, 0x80 | len(length)]) + length + content


def _bounds(der: bytes, start: int) -> tuple[int, int]:
    """Returns where the content of the element at `start` begins and ends. Raises: ValueError."""
    begin = start + 2
    length = int.from_bytes(der[start + 1 : begin], "big")
    if length >= 0x80:
        begin += length - 0x80
        length = int.from_bytes(der[start + 2 : begin], "big")
    if begin + length > len(der):
        raise ValueError("an element is cut off")
    return begin, begin + length


def _content(element: bytes) -> bytes:
    begin, end = _bounds(element, 0)
    return element[begin:end]


def _split(der: bytes) -> list[bytes]:
    """Splits consecutive elements. Raises: ValueError."""
    elements = []
    start = 0
    while start < len(der):
        _, end = _bounds(der, start)
        elements.append(der[start:end])
        start = end
    return elements


def _children(element: bytes) -> list[bytes]:
    return _split(_content(element))
