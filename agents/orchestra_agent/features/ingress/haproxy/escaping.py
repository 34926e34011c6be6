"""Validates and escapes users' texts, so that they cannot inject syntax into HAProxy's configuration.

Every path, header or pattern from a route has to pass through these functions.

Source: HAProxy's configuration manual, 2.2 (quoting) and 8.2.4 (formats).
"""

import hashlib
import re
from typing import Final

# Each text has to fit into one of HAProxy's buffers, also after escaping.
TEXT_BYTES_MAX: Final = 4096
# A regular expression fails to match after this many steps. Users' patterns are in RE2's syntax, and RE2 runs
# in linear time. But HAProxy runs them with PCRE, whose backtracking can take exponential time.
_PATTERN_STEPS_MAX: Final = 100_000
# The bytes to escape: all except printable ASCII, and also space, both quotes, #, $ and the backslash.
_SPECIAL: Final = re.compile(rb"[^!%&(-\[\]-~]")
_TOKEN: Final = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
# A header name that needs no escaping, not even as the argument of a sample fetch.
HEADER_NAME: Final = re.compile(r"[-\w]{1,100}", re.ASCII)
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class UnservableRule(Exception):
    """A routing rule cannot be served as it is written. The message explains why, for users.

    The caller then configures HAProxy to answer the rule's requests with an error, such as the status 500.
    """


def digest(*parts: object) -> str:
    """Hashes values for the name of a backend, ACL or file. The hexadecimal result needs no escaping."""
    return hashlib.blake2b(repr(parts).encode(), digest_size=10).hexdigest()


def quote_for_message(text: str) -> str:
    """Returns a user's text, shortened and quoted for an error message."""
    return repr(text if len(text) <= 60 else text[:60] + "...")


def checked_text(text: str, what: str) -> str:
    """Returns `text` if HAProxy can store it. `what` describes it in the error. Raises: UnservableRule."""
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise UnservableRule(f"{what} {quote_for_message(text)} is longer than {TEXT_BYTES_MAX} bytes")
    if "\0" in text:
        raise UnservableRule(f"{what} {quote_for_message(text)} contains a null character")
    return text


def escape_word(text: str) -> str:
    """Escapes a non-empty text so that HAProxy's configuration parser reads it as one word."""
    data = text.encode(errors="surrogateescape")
    return _SPECIAL.sub(lambda found: b"\\x%02x" % found[0][0], data).decode()


def quote_argument(text: str) -> str:
    """Quotes one argument of a sample fetch or a converter. The result still needs `escape_word`."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def escape_format(text: str) -> str:
    """Escapes literal text in a log-format string. The result still needs `escape_word`."""
    return text.replace("%", "%%")


def checked_token(text: str, what: str) -> str:
    """Returns `text` if it is an HTTP token, as methods and header names must be. Raises: UnservableRule."""
    if not _TOKEN.fullmatch(checked_text(text, what)):
        raise UnservableRule(
            f"{what} {quote_for_message(text)} has characters that HTTP does not allow there"
        )
    return text


def changeable_header(name: str) -> str:
    """Returns the escaped name of a header that a rule may change. Raises: UnservableRule."""
    # Clients share connections to backends, so nothing may change the headers that say where a message ends.
    if checked_token(name, "the header name").lower() in ("content-length", "transfer-encoding"):
        raise UnservableRule(f"the header {name} cannot be changed")
    return escape_word(name)


def checked_header_text(text: str) -> str:
    """Returns `text` if it may be the value of a header. Raises: UnservableRule."""
    if _CONTROL.search(checked_text(text, "the header value")):
        raise UnservableRule(f"the header value {quote_for_message(text)} contains a control character")
    return text


def header_value(text: str) -> str:
    """Returns a header's value as one word in log-format syntax. Raises: UnservableRule."""
    checked_header_text(text)
    # A word cannot be empty, so an empty value becomes an expression that yields nothing.
    return escape_word(escape_format(text.strip(" \t")) or "%[str()]")


def anchored_pattern(pattern: str, *, is_negated: bool = False) -> str:
    """Anchors a pattern at both ends, and limits its backtracking. Raises: UnservableRule.

    With `is_negated`, the result matches the texts that the pattern does not match.
    """
    # A pattern may use \Q to make all that follows literal. \E ends that before our `)`, or else is ignored.
    whole = rf"(?:{checked_text(pattern, 'the pattern')}\E)\z"
    return f"(*LIMIT_MATCH={_PATTERN_STEPS_MAX})^" + (f"(?!{whole})" if is_negated else whole)
