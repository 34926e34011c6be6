"""Finds the certificates in a caBundle, as Go's `CertPool.AppendCertsFromPEM` does.

Text between the PEM blocks, blocks of other types than CERTIFICATE, and unparsable blocks are skipped.
"""

import binascii
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from orchestra.base.go_x509.certificate import Certificate, parse_certificate
from orchestra.base.go_x509.der import Malformed

# BEGIN and END must each start a line. As in Go, a block with PEM headers (`Name: value` lines) is skipped.
_BLOCK: Final = re.compile(
    rb"^-----BEGIN CERTIFICATE-----[ \t]*\r?\n([A-Za-z0-9+/= \t\r\n]*+)"
    rb"^-----END CERTIFICATE-----[ \t]*(?:\r?\n|\Z)",
    re.MULTILINE,
)
# `bundle_problem` runs on a master's event loop, so the data that it parses is limited.
_CHECKED_BYTES_MAX: Final = 16 * 1024
_CHECKED_BLOCKS_MAX: Final = 100


def _decode(body: bytes) -> bytes:
    text = body.translate(None, b" \t\r\n")
    if len(text) % 4 == 0 and not text.endswith(b"==="):
        with suppress(binascii.Error):
            return binascii.a2b_base64(text, strict_mode=True)
    raise Malformed("x509: malformed base64")


def encoded_certificates(bundle: bytes) -> Iterator[bytes]:
    """Yields the DER bytes of each CERTIFICATE block."""
    for block in _BLOCK.finditer(bundle):
        with suppress(Malformed):
            yield _decode(block[1])


def read_bundle(bundle: bytes) -> list[Certificate]:
    """Returns the certificates of a caBundle."""
    found = []
    for encoded in encoded_certificates(bundle):
        with suppress(Malformed):
            found.append(parse_certificate(encoded))
    return found


def bundle_problem(bundle: bytes) -> str:
    """Returns why a caBundle has no certificate, or "" if it has one.

    Only the start of a large bundle is parsed. The rest is assumed to have a certificate, which gives "".
    """
    problem = ""
    size = 0
    for number, block in enumerate(_BLOCK.finditer(bundle)):
        size += len(block[1])
        if size > _CHECKED_BYTES_MAX or number >= _CHECKED_BLOCKS_MAX:
            return ""
        try:
            parse_certificate(_decode(block[1]))
        except Malformed as error:
            problem = problem or f"failed to parse certificate: {error}"
        else:
            return ""
    return problem or "unable to parse bytes as PEM block"
