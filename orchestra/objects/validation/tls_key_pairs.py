"""Checks that a TLS Secret holds a certificate and the matching private key.

A Secret that fails the check is still stored, but the client gets a warning. As in kube-apiserver, the
warnings are the error messages of Go's `tls.X509KeyPair`.
"""

import re
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

# A line that begins or ends a PEM block. The groups are BEGIN or END, and the block's type: printable ASCII
# without "-".
_BOUNDARY = re.compile(r"(?m)^-----(BEGIN|END) ([ -,.-~]{0,100})-----[ \t\r]*$")
_TYPES_SHOWN_MAX = 10


class _Input(NamedTuple):
    """One of the two PEM texts of a key pair."""

    name: str
    is_wanted: Callable[[str], bool]
    # How an error describes the wanted block.
    block: str
    # The error for a text whose only block belongs in the other input.
    swapped: str


_CHAIN = _Input(
    "certificate",
    lambda block_type: block_type == "CERTIFICATE",
    '"CERTIFICATE" PEM block',
    "failed to find certificate PEM data in certificate input, but did find a private key; "
    "PEM inputs may have been switched",
)
_KEY = _Input(
    "key",
    lambda block_type: block_type.endswith("PRIVATE KEY"),
    'PEM block with type ending in "PRIVATE KEY"',
    "found a certificate rather than a key in the PEM for the private key",
)


def key_pair_problem(chain: bytes, key: bytes) -> str | None:
    """Returns why the PEM texts are not a certificate chain and its private key, or None if they are."""
    pair = []
    for pem, this, other in ((chain, _CHAIN, _KEY), (key, _KEY, _CHAIN)):
        blocks = _pem_blocks(pem)
        wanted = [data for block_type, data in blocks if this.is_wanted(block_type)]
        if not wanted:
            return f"tls: {_describe_missing(this, other, [block_type for block_type, _ in blocks])}"
        pair.append(wanted[0])
    return _key_mismatch(*pair)


def _pem_blocks(pem: bytes) -> list[tuple[str, bytes]]:
    """Returns the type and the decoded content of each well-formed PEM block."""
    text = pem.decode("latin-1")
    decoded = []
    begin = None
    for boundary in _BOUNDARY.finditer(text):
        if boundary[1] == "END" and begin is not None and begin[2] == boundary[2]:
            # Skip header lines, such as an encrypted key's "Proc-Type: 4,ENCRYPTED".
            lines = [line for line in text[begin.end() : boundary.start()].split("\n") if ":" not in line]
            # Go skips a block that is not valid base64.
            with suppress(ValueError):
                decoded.append((boundary[2], b64decode("".join("".join(lines).split()), validate=True)))
        begin = boundary if boundary[1] == "BEGIN" else None
    return decoded


def _describe_missing(this: _Input, other: _Input, types: list[str]) -> str:
    match types:
        case []:
            return f"failed to find any PEM data in {this.name} input"
        case [only] if other.is_wanted(only):
            return this.swapped
    skipped = f"after skipping PEM blocks of the following types: [{' '.join(types[:_TYPES_SHOWN_MAX])}]"
    return f"failed to find {this.block} in {this.name} input {skipped}"


def _key_mismatch(certificate: bytes, private: bytes) -> str | None:
    """Returns why the DER certificate and the DER private key do not form a pair, or None if they do."""
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization import load_der_private_key

    try:
        certificate_key = x509.load_der_x509_certificate(certificate).public_key()
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        return "x509: malformed certificate"
    try:
        # The full check of an RSA key would block the API server for a tenth of a second or more.
        public = load_der_private_key(private, None, unsafe_skip_rsa_key_validation=True).public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return "tls: failed to parse private key"
    if type(public) is not type(certificate_key):
        return "tls: private key type does not match public key type"
    return None if public == certificate_key else "tls: private key does not match public key"
