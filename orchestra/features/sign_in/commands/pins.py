"""Pins: the public key of a cluster's certificate authority (CA), as a word that fits on a command line.

`orchestra sign-in status` prints the pin, and `orchestra login --pin` verifies the masters with it. It is not
a secret. A join string contains the same text.
"""

import base64
import ssl

from orchestra.base.errors import UsageError
from orchestra.security.pki.certificates import pinned_authority, subject_of

_PEM_BEGIN = "-----BEGIN CERTIFICATE-----"


def pin_of(authorities: bytes) -> str:
    """Returns the pin of the newest CA in a cluster's PEM bundle, which is the last."""
    newest = _PEM_BEGIN + authorities.decode().rpartition(_PEM_BEGIN)[2]
    public_key = subject_of(ssl.PEM_cert_to_DER_cert(newest)).public_key
    return base64.b32encode(public_key).decode().rstrip("=").lower()


def authority_of(pin: str) -> bytes:
    """Returns a CA certificate with which TLS verifies the masters of a pin's cluster. Raises: UsageError."""
    try:
        return pinned_authority(base64.b32decode(pin.upper() + "==="))
    except (ValueError, UsageError):
        raise UsageError("--pin is damaged: copy the line that `orchestra sign-in status` prints") from None
