"""Checks that a TLS Secret holds a certificate and the matching private key.

A Secret that fails the check is still stored, but the client gets a warning. As in kube-apiserver, the
warnings are the error messages of Go's `tls.X509KeyPair`.
"""

import re
from base64 import b64decode
from contextlib import suppress

# A line that begins or ends a PEM block. The groups are BEGIN or END, and the block's type: printable ASCII
# without "-".
_BOUNDARY = re.compile(r"(?m)^-----(BEGIN|END) ([ -,.-~]{0,100})-----[ \t\r]*$")
_PRIVATE_KEY = "PRIVATE KEY"
_TYPES_SHOWN_MAX = 10


def key_pair_problem(chain: bytes, key: bytes) -> str | None:
    """Returns why the PEM texts are not a certificate chain and its private key, or None if they are."""
    chain_blocks = _pem_blocks(chain)
    key_blocks = _pem_blocks(key)
    if not chain_blocks:
        return "tls: failed to find any PEM data in certificate input"
    certificate = next((data for name, data in chain_blocks if name == "CERTIFICATE"), None)
    if certificate is None:
        if len(chain_blocks) == 1 and chain_blocks[0][0].endswith(_PRIVATE_KEY):
            return (
                "tls: failed to find certificate PEM data in certificate input, but did find a private key; "
                "PEM inputs may have been switched"
            )
        skipped = _describe_skipped(chain_blocks)
        return f'tls: failed to find "CERTIFICATE" PEM block in certificate input {skipped}'
    if not key_blocks:
        return "tls: failed to find any PEM data in key input"
    private = next((data for name, data in key_blocks if name.endswith(_PRIVATE_KEY)), None)
    if private is None:
        if [name for name, _ in key_blocks] == ["CERTIFICATE"]:
            return "tls: found a certificate rather than a key in the PEM for the private key"
        return (
            f'tls: failed to find PEM block with type ending in "{_PRIVATE_KEY}" in key input '
            f"{_describe_skipped(key_blocks)}"
        )
    return _key_mismatch(certificate, private)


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


def _describe_skipped(blocks: list[tuple[str, bytes]]) -> str:
    types = " ".join(name for name, _ in blocks[:_TYPES_SHOWN_MAX])
    return f"after skipping PEM blocks of the following types: [{types}]"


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
