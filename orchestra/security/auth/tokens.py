"""Formats and parses Orchestra's bearer tokens and join strings.

    token         ID.SECRET
    join string   orc1.ID.SECRET.PIN@HOST:PORT,HOST:PORT

The pin is the public key of the cluster's certificate authority, with which the machine verifies the masters.
The ID, the secret and the pin are lower-case base32, so that no shell or chat program alters them.
"""

import base64
import hashlib
import re
from typing import Final, NamedTuple

from orchestra.base.errors import UsageError

# The random bytes in a token. The first 5 become the ID (8 characters), and the other 20 the secret.
TOKEN_RANDOM_BYTES: Final = 25
# The environment variable for the join string. Unlike a flag, it does not appear in the process list.
JOIN_VARIABLE: Final = "ORCHESTRA_JOIN"
_PREFIX: Final = "orc1."
_TOKEN: Final = re.compile(r"([a-z2-7]{8})\.[a-z2-7]{32}")
_JOIN: Final = re.compile(
    rf"orc1\.(?P<token>{_TOKEN.pattern})\.(?P<pin>[a-z2-7]{{53}})(?:@(?P<masters>\S+))?"
)
_ADDRESS: Final = re.compile(r"[^/,]+:[0-9]{1,5}")
# The characters that editors, terminals and quoting leave around a pasted string.
_PADDING: Final = " \t\r\n\ufeff\"'"


def new_token(random_bytes: bytes) -> str:
    """Formats a token. `random_bytes` are TOKEN_RANDOM_BYTES bytes from a secure generator."""
    text = _base32(random_bytes)
    return f"{text[:8]}.{text[8:]}"


def token_id(token: str) -> str:
    """Returns the ID, which is the public part of a token, or "" if the text is not such a token."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match else ""


def token_hash(token: str) -> bytes:
    """Returns the hash that the cluster stores. The secret has 160 random bits, so a fast hash is enough."""
    return hashlib.sha256(token.encode()).digest()


class JoinString(NamedTuple):
    """A parsed join string."""

    token: str
    # The public key of the cluster's certificate authority, as a compressed elliptic curve point (33 bytes).
    pin: bytes
    # The masters' API addresses, as HOST:PORT.
    masters: tuple[str, ...] = ()

    def text(self) -> str:
        """Returns the join string as the user copies it, including the secret."""
        masters = f"@{','.join(self.masters)}" if self.masters else ""
        return f"{_PREFIX}{self.token}.{_base32(self.pin)}{masters}"

    def __repr__(self) -> str:
        return f"JoinString({token_id(self.token)})"


def is_join_string(text: str) -> bool:
    """Whether the text is meant as a join string, even a damaged one.

    A master's address such as `orc1.example.com:443` has the same prefix, and is not a join string.
    """
    text = text.strip(_PADDING)
    return text.startswith(_PREFIX) and ("@" in text or ":" not in text)


def without_join_strings(message: str) -> str:
    """Redacts all join strings, even damaged ones, from a message that quotes a user's input."""
    return re.sub(rf"{re.escape(_PREFIX)}[^\s\"']{{20,}}", f"{_PREFIX}…", message)


def parse_join_string(text: str) -> JoinString:
    """Splits a join string into its token, its pin and the masters' addresses.

    Raises: UsageError, whose message never repeats the secret.
    """
    match = _JOIN.fullmatch(text.strip(_PADDING))
    masters = tuple(match["masters"].split(",")) if match and match["masters"] else ()
    if match is not None and all(map(_ADDRESS.fullmatch, masters)):
        pin = base64.b32decode(match["pin"].upper() + "===")
        # Decoding ignores the last character's unused bit, so encode again to detect a typo there.
        if _base32(pin) == match["pin"]:
            return JoinString(match["token"], pin, masters)
    raise UsageError(
        "the join string is incomplete or damaged: copy the whole line that `orchestra token create` prints "
        f"({_PREFIX}…)"
    )


def _base32(data: bytes) -> str:
    return base64.b32encode(data).decode().rstrip("=").lower()
