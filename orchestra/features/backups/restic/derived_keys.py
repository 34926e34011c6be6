"""Derives keys from passwords, and remembers the latest in memory.

A derivation takes a second on a server, and several on a Raspberry Pi. So a master carries `remembered` from
each of its jobs to the next. Only the same password finds an entry, so a wrong one still costs a derivation.
The entries are as secret as the passwords.
"""

import hmac
from typing import Final

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

_REMEMBERED_MAX: Final = 64


class _Keys(dict[bytes, bytes]):
    """Each key by a digest of all its inputs. The one that was used last comes last."""

    # A job that began in an earlier generation must not bring its keys back.
    generation = 0

    def forget(self) -> None:
        self.generation += 1
        self.clear()


remembered: Final = _Keys()


def derive(password: str, salt: bytes, length: int, *, n: int, r: int, p: int) -> bytes:
    """Returns the result of scrypt (RFC 7914). It blocks."""
    digest = hmac.digest(repr((salt, length, n, r, p)).encode(), password.encode(), "sha256")
    key = remembered.get(digest) or Scrypt(salt, length, n, r, p).derive(password.encode())
    remember({digest: key})
    return key


def remember(keys: dict[bytes, bytes]) -> None:
    """Adds entries to `remembered`, and forgets the oldest."""
    for digest, key in keys.items():
        remembered.pop(digest, None)
        remembered[digest] = key
    for digest in list(remembered)[:-_REMEMBERED_MAX]:
        remembered.pop(digest, None)
