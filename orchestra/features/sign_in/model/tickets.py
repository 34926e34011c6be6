"""Defines the messages with which a proxy and the masters sign a browser in to a protected application.

The proxy's side is in the agent's `haproxy/policies/sign_in.py`, as HAProxy directives. The masters' side is
in `features/dashboard/api/sign_in`. The two never call each other: the browser carries each message in a URL.
A signature is the HMAC-SHA256, in upper-case hexadecimal, of some fields that are joined with "|". The first
field names the type of the message, so that one type cannot be used as another.

1. A browser without a session asks for https://AUTHORITY/TARGET. The proxy gives it a random cookie, and
   redirects it to APPLICATION_PATH at the dashboard's host, with a signed `SignInRequest`. The masters
   redirect only to URLs that a proxy has signed.
2. The masters take the browser through the provider, and redirect it to the original URL, with a *ticket* in
   the query parameter TICKET_PARAMETER. A ticket is IDENTITY.SIGNATURE. Its signature also covers the
   authority and the hash of the random cookie, so only the browser of step 1 can redeem it. That browser may
   be an attacker's, who has sent the link to a victim. So the proxy shows a ticket to no backend and no log.
3. The proxy verifies the ticket, and replaces the cookie with a *session*: the same IDENTITY, with a
   signature that covers the host name. From then on, each proxy admits the browser without the masters.

A public node that gets no secrets of private names signs with `away_key`, and its tickets are signed with
that too. So it can make no session that a proxy at home accepts.

IDENTITY is `SECONDS|USER|,GROUP,GROUP,` in unpadded base64url, where SECONDS is the Unix time of the sign-in.
"""

import base64
import hashlib
import hmac
import itertools
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import BadRequest

APPLICATION_PATH: Final = "/sign-in/application"
TICKET_PARAMETER: Final = "orchestra-sign-in"
# A request to a protected application with this query parameter ends the session there.
SIGN_OUT_PARAMETER: Final = "orchestra-sign-out"
# How long a ticket can be redeemed. This includes the difference between a master's and a node's clock.
TICKET_SECONDS: Final = 300
# The first fields of the signed messages.
REQUEST: Final = "request"
TICKET: Final = "ticket"
SESSION: Final = "session"
# Browsers keep cookies of up to 4096 bytes, including the name and the signature.
_IDENTITY_CHARS_MAX: Final = 3900
# The target travels through the provider, as part of the parameter `state`.
_TARGET_CHARS_MAX: Final = 1000
# All of printable ASCII, except for the separators and for the characters that are markup in HTML text.
_UNESCAPED: Final = "".join(sorted(set(map(chr, range(0x20, 0x7F))) - set("%,|<>")))


class SignInRequest(NamedTuple):
    """A proxy's request to sign a browser in."""

    # The Host header of the browser's request to the application: a name, and perhaps a port.
    authority: str
    # The SHA-256 of the browser's random cookie, in hexadecimal.
    challenge: str
    # The path and the query to which the browser returns.
    target: str
    # Whether the proxy has signed it with `away_key`.
    is_away: bool = False


def escape_name(name: str) -> str:
    """Returns a user's or a group's name as it appears in an identity, and in the application's headers."""
    escaped = quote(name, safe=_UNESCAPED, errors="surrogatepass")
    # HTTP drops spaces at the ends of a header's value, which would turn " ada" into "ada".
    return escaped if escaped == escaped.strip(" ") else escaped.replace(" ", "%20")


def _signature(key: bytes, *fields: str) -> str:
    return hmac.new(key, "|".join(fields).encode(errors="replace"), hashlib.sha256).hexdigest().upper()


def away_key(key: bytes) -> bytes:
    return hmac.digest(key, b"away", hashlib.sha256)


def parse_request(key: bytes, query: Mapping[str, str]) -> SignInRequest:
    """Verifies the query parameters of a request for APPLICATION_PATH. Raises: BadRequest."""
    authority = query.get("authority", "")
    challenge = query.get("challenge", "")
    encoded_target = query.get("target", "")
    signature = query.get("signature", "").encode(errors="replace")
    is_home, is_away = (
        hmac.compare_digest(
            _signature(each, REQUEST, authority, challenge, encoded_target).encode(), signature
        )
        for each in (key, away_key(key))
    )
    if not is_home and not is_away:
        raise BadRequest("this link is outdated, or is not from an application of this cluster")
    target = quote(decode_base64url(encoded_target + "=="), safe="!$%&'()*+,/:;=?@[]^`{|}")
    if len(target) > _TARGET_CHARS_MAX:
        target = target.partition("?")[0]
    if len(target) > _TARGET_CHARS_MAX or not target.startswith("/"):
        target = "/"
    return SignInRequest(authority, challenge, target, is_away)


def fitting_groups(user: str, groups: Sequence[str]) -> list[str]:
    """Returns the first of the groups, as many as fit into an identity with this user."""
    # Base64 has 4 characters for 3. The time and the separators need fewer than 16.
    room = _IDENTITY_CHARS_MAX * 3 // 4 - 16 - len(escape_name(user))
    sizes = itertools.accumulate(len(escape_name(group)) + 1 for group in groups)
    return [group for group, size in zip(groups, sizes, strict=True) if size <= room]


def ticket_url(key: bytes, request: SignInRequest, user: str, groups: Sequence[str], now_seconds: int) -> str:
    """Returns the URL at which the proxy redeems a user's ticket. Raises: BadRequest."""
    listed_groups = "".join(f"{escape_name(group)}," for group in groups if group)
    text = f"{now_seconds}|{escape_name(user)}|,{listed_groups}"
    identity = base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")
    if len(identity) > _IDENTITY_CHARS_MAX:
        raise BadRequest("your user name and your groups do not fit into a cookie")
    signing_key = away_key(key) if request.is_away else key
    signature = _signature(signing_key, TICKET, request.authority, request.challenge, identity)
    separator = "&" if "?" in request.target else "?"
    return f"https://{request.authority}{request.target}{separator}{TICKET_PARAMETER}={identity}.{signature}"
