"""Recognizes data that was read before, much faster than SHA-256 does without special instructions."""

import os
from typing import Final

from cryptography.hazmat.primitives.poly1305 import Poly1305

# Poly1305 is a universal hash. Nobody can make two blocks collide while the key and the tags stay secret.
_KEY: Final = os.urandom(32)


def fingerprint(data: bytes) -> bytes:
    """Returns a hash that is valid only in this process, and must not leave it."""
    return Poly1305.generate_tag(_KEY, data)
