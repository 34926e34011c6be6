"""Encrypts stored values with AES-256-GCM."""

import os
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


def seal(key: bytes, data: bytes, place: bytes) -> bytes:
    """Encrypts data that will be stored at `place`. The result cannot be decrypted for any other place."""
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + AESGCM(key).encrypt(nonce, data, place)


def unseal(key: bytes, sealed: bytes, place: bytes) -> bytes:
    """Decrypts what `seal` has made. Raises: ValueError if it is damaged, or the key or place differs."""
    try:
        return AESGCM(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], place)
    except InvalidTag:
        raise ValueError("it is damaged, or encrypted with another key") from None
