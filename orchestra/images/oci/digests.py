"""Checks and computes digests, ALGORITHM:HEX. Source: the OCI image specification, descriptor.md."""

import hashlib
import re
from typing import Final

from orchestra.images.oci.errors import FormatError

_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")


def is_digest(text: str) -> bool:
    """Returns whether a text is a digest of a known algorithm. Such a digest is safe as a file name."""
    return _DIGEST.fullmatch(text) is not None


def check_digest(text: object) -> str:
    """Returns `text` if it is a valid digest, and raises FormatError otherwise."""
    if not isinstance(text, str) or not is_digest(text):
        raise FormatError(f"{text!r:.150} is not a digest: write sha256: and 64 lowercase hexadecimal digits")
    return text


class Digester:
    """Computes a digest incrementally.

    The algorithm is the part of `like` before the colon, so a caller can pass the digest that it expects.
    """

    def __init__(self, like: str = "sha256:") -> None:
        self._hash = hashlib.new(like.partition(":")[0])
        self.update = self._hash.update

    def digest(self) -> str:
        """Returns the digest of all bytes so far."""
        return f"{self._hash.name}:{self._hash.hexdigest()}"


def digest_of(data: bytes, like: str = "sha256:") -> str:
    """Returns the digest of `data`. The algorithm is the part of `like` before the colon."""
    digester = Digester(like)
    digester.update(data)
    return digester.digest()
