"""Encrypts stored values, such as Secrets, with AES-256-GCM.

An encrypted value is a random nonce followed by the ciphertext.
"""

import os
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12
# What `seal` adds to the data: the nonce and the tag.
OVERHEAD_BYTES: Final = _NONCE_BYTES + 16


def seal(key: bytes, data: bytes, location: bytes) -> bytes:
    """Encrypts data. `location` names where it will be stored, and is authenticated as associated data.

    An encrypted value that is copied to another location therefore cannot be decrypted.
    """
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + AESGCM(key).encrypt(nonce, data, location)


def unseal(key: bytes, sealed: bytes, location: bytes) -> bytes:
    """Decrypts the result of `seal`. Raises: ValueError if it is damaged, or the key or location differs."""
    try:
        return AESGCM(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], location)
    except InvalidTag:
        raise ValueError("it is damaged, or encrypted with another key") from None
