"""Decodes URL-safe base64 alike on every Python.

The standard library accepts "+" and "/" in it too. Python 3.15 warns that later versions will not.
"""

import base64

_TO_STANDARD = bytes.maketrans(b"-_", b"+/")


def decode_base64url(text: str | bytes, *, validate: bool = False) -> bytes:
    """Like `base64.b64decode`, for both alphabets. Raises: ValueError."""
    data = text.encode("ascii") if isinstance(text, str) else text
    return base64.b64decode(data.translate(_TO_STANDARD), validate=validate)
