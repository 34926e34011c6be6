"""Users' texts in the forms that keep them text in HAProxy's configuration, maps and commands. Pure.

Source: HAProxy's configuration manual, 2.2 (quoting) and 8.2.4 (formats).
"""

import hashlib
import re
from typing import Final

# Each text has to fit into one of HAProxy's buffers, also after escaping.
TEXT_BYTES_MAX: Final = 4096
# A match that takes more steps fails. Patterns are written for RE2, but HAProxy's PCRE backtracks.
_PATTERN_STEPS_MAX: Final = 100_000
_SPECIAL: Final = re.compile(rb"[^!%&(-\[\]-~]")
_TOKEN: Final = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class Unservable(Exception):
    """Why a rule cannot be served as it is written."""


def digest(*parts: object) -> str:
    """A name for these values, which is safe everywhere."""
    return hashlib.blake2b(repr(parts).encode(), digest_size=10).hexdigest()


def shown(text: str) -> str:
    """A user's text for a message."""
    return repr(text if len(text) <= 60 else text[:60] + "...")


def bounded(text: str, what: str) -> str:
    """Returns a text that HAProxy can hold. Raises: Unservable."""
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise Unservable(f"{what} {shown(text)} is longer than {TEXT_BYTES_MAX} bytes")
    if "\0" in text:
        raise Unservable(f"{what} {shown(text)} contains a null character")
    return text


def word(text: str) -> str:
    """One word of the configuration, of a text that is not empty."""
    data = text.encode(errors="surrogateescape")
    return _SPECIAL.sub(lambda found: b"\\x%02x" % found[0][0], data).decode()


def argument(text: str) -> str:
    """One argument of a sample fetch or a converter, to be put into a `word`."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def literal(text: str) -> str:
    """A part of a format, to be put into a `word`."""
    return text.replace("%", "%%")


def token(text: str, what: str) -> str:
    """Returns a method or the name of a header. Raises: Unservable."""
    if not _TOKEN.fullmatch(bounded(text, what)):
        raise Unservable(f"{what} {shown(text)} has characters that HTTP does not allow there")
    return text


def header_value(text: str) -> str:
    """A header's value as a word. Raises: Unservable."""
    if _CONTROL.search(bounded(text, "the header value")):
        raise Unservable(f"the header value {shown(text)} contains a control character")
    return word(literal(text.strip(" \t")) or "%[str()]")


def whole_pattern(pattern: str) -> str:
    """A pattern that has to match all of a text, within a bounded time. Raises: Unservable."""
    # \E ends an open \Q, and means nothing otherwise.
    return rf"(*LIMIT_MATCH={_PATTERN_STEPS_MAX})^(?:{bounded(pattern, 'the pattern')}\E)\z"
