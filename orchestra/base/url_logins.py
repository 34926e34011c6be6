"""The login of a URL: USER:PASSWORD in SCHEME://USER:PASSWORD@HOST/PATH.

Users paste passwords as they are. Parsers end the host at the first "/", "?" or "#", and disagree about a
second "@" or ":". So they take a part of such a password for the host.
"""

import re
from typing import Final
from urllib.parse import quote, unquote

HOW_TO_ESCAPE: Final = (
    'in a user name or a password, write "/" as %2F, "?" as %3F, "#" as %23 and "%" as %25, and after the '
    'host write "@" as %40'
)
_PARTS: Final = re.compile(r"((?:[A-Za-z][A-Za-z0-9+.-]*://)?)([^/?#]*)(.*)", re.DOTALL)


def _split(url: str) -> tuple[str, str, str]:
    """Returns SCHEME:// or "", the login with the host and the port, and the rest."""
    match = _PARTS.fullmatch(url)
    assert match is not None
    return match[1], match[2], match[3]


def has_unclear_host(url: str) -> bool:
    """Whether an "@" after the apparent host may be the end of a login."""
    scheme, authority, rest = _split(url)
    before, at, _ = rest.rpartition("@")
    # Without a colon there is no password, and webhooks such as those of Teams have an "@" in their path.
    is_plain = re.fullmatch(r"[\w-]+(\.[\w-]+)+|localhost", authority) and ":" not in before
    return bool(at) and not (is_plain and scheme.lower() in ("http://", "https://"))


def with_escaped_login(url: str) -> str:
    """Escapes the login of a URL whose host is clear. Existing escapes stay."""
    scheme, authority, rest = _split(url)
    return scheme + _escaped_before_host(authority) + rest


def with_escaped_proxy_login(url: str) -> str:
    """Escapes the login of a proxy's URL. That has no path, so its last "@" ends any password."""
    scheme, authority, rest = _split(url)
    return scheme + _escaped_before_host(authority + rest)


def has_escape_in_login(url: str) -> bool:
    """Whether a login has an escape that may have been meant literally."""
    return bool(re.search("%(?!25)[0-9A-Fa-f]{2}", _split(url)[1].rpartition("@")[0]))


def with_login_for_latin1(url: str) -> str:
    """Returns the URL for a library that sends a login as Latin-1, so that it sends the bytes of UTF-8."""
    scheme, authority, rest = _split(with_escaped_login(url))
    login, at, host = authority.rpartition("@")
    parts = (quote(unquote(each, encoding="latin-1"), safe="") for each in login.split(":", 1))
    return scheme + ":".join(parts) + at + host + rest


def _escaped_before_host(text: str) -> str:
    login, at, host = text.rpartition("@")
    parts = (quote(each, safe="%", errors="surrogateescape") for each in login.split(":", 1))
    return ":".join(parts) + at + host
