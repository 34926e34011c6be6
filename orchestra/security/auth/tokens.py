"""The forms of bearer tokens and of join strings.

    token         ID.SECRET
    join string   orc1.ID.SECRET.PIN@HOST:PORT,HOST:PORT

The pin is the public key of the cluster's authority. All parts are lower case letters and digits, so that no
shell and no chat program changes them.
"""

import base64
import hashlib
import re
from typing import Final, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.base.lazy_patterns import lazy_pattern

# 5 for the id, 20 for the secret.
TOKEN_RANDOM_BYTES: Final = 25
# Gives a master or an agent its join string without showing it in the list of processes.
JOIN_VARIABLE: Final = "ORCHESTRA_JOIN"
_PREFIX: Final = "orc1."
_TOKEN: Final = lazy_pattern(r"([a-z2-7]{8})\.[a-z2-7]{32}")
_JOIN: Final = lazy_pattern(
    rf"orc1\.(?P<token>{_TOKEN.pattern})\.(?P<pin>[a-z2-7]{{53}})(?:@(?P<masters>\S+))?"
)
_ADDRESS: Final = lazy_pattern(r"[^/,]+:[0-9]{1,5}")
# What editors, terminals and quoting leave around a string.
_PADDING: Final = " \t\r\n\ufeff\"'"


def new_token(random_bytes: bytes) -> str:
    """A token, from TOKEN_RANDOM_BYTES of a secure generator."""
    text = _base32(random_bytes)
    return f"{text[:8]}.{text[8:]}"


def token_id(token: str) -> str:
    """The public part of a token; "" if the text is no token of this form."""
    found = _TOKEN.fullmatch(token)
    return found[1] if found else ""


def token_hash(token: str) -> bytes:
    """What the cluster stores. The secret has 160 random bits, so a fast hash is enough."""
    return hashlib.sha256(token.encode()).digest()


class JoinString(NamedTuple):
    """All that a new machine needs. pin: the authority's public key. masters: API addresses."""

    token: str
    pin: bytes
    masters: tuple[str, ...] = ()

    def text(self) -> str:
        """As the user copies it."""
        masters = f"@{','.join(self.masters)}" if self.masters else ""
        return f"{_PREFIX}{self.token}.{_base32(self.pin)}{masters}"

    def __repr__(self) -> str:
        return f"JoinString({token_id(self.token)})"


def is_join_string(text: str) -> bool:
    """Whether the text is meant as one, even if it is damaged. A master's host may be named orc1, too."""
    text = text.strip(_PADDING)
    return text.startswith(_PREFIX) and ("@" in text or ":" not in text)


def without_join_strings(message: str) -> str:
    """A message that quotes a user's text, without the join strings in it, even damaged ones."""
    return re.sub(rf"{re.escape(_PREFIX)}[^\s\"']{{20,}}", f"{_PREFIX}…", message)


def parse_join_string(text: str) -> JoinString:
    """Splits a join string into its token, its pin and the masters' addresses.

    Raises: UsageError, whose message never repeats the secret.
    """
    found = _JOIN.fullmatch(text.strip(_PADDING))
    masters = tuple(found["masters"].split(",")) if found and found["masters"] else ()
    if found is not None and all(map(_ADDRESS.fullmatch, masters)):
        pin = base64.b32decode(found["pin"].upper() + "===")
        if _base32(pin) == found["pin"]:
            return JoinString(found["token"], pin, masters)
    raise UsageError(
        "the join string is incomplete or damaged: copy the whole line that `orchestra token create` prints "
        f"({_PREFIX}…)"
    )


def _base32(data: bytes) -> str:
    return base64.b32encode(data).decode().rstrip("=").lower()
