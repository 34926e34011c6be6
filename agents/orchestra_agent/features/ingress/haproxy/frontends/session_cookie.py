"""Keeps the session cookie and the sign-in tickets of protected applications from every backend.

A browser sends the cookie with each request for its host, also to paths that an unprotected route serves. A
ticket can arrive at such a path too, and an attacker who has begun the sign-in could redeem it. So while any
rule requires sign-in, the frontends move both into variables, which `../policies/sign_in.py` reads. This also
keeps them out of the access log. A request that passes a frontend twice gets both back in between (see
`handover.py`).
"""

from typing import Final

from orchestra.features.sign_in.model.tickets import TICKET_PARAMETER
from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.paths import regsub
from orchestra_agent.features.ingress.haproxy.spec import HAS_SESSION_COOKIE, HAS_TICKET, SESSION_COOKIE

# The groups are the path and the query before the ticket, and the ticket. The first group always has the
# whole path, because the route is chosen by the original path.
_WITH_TICKET: Final = rf"^([^?]*+(?:\?.*?)??)[?&]{TICKET_PARAMETER}=(.*)$"
_TICKET: Final = escape_word("pathq," + regsub(_WITH_TICKET, r"\2"))
_WITHOUT_TICKET: Final = escape_word(r"\1")


def _replace_cookies(pattern: str, replacement: str) -> str:
    arguments = f"{escape_word(pattern)} {escape_word(replacement)}"
    return f"http-request replace-header cookie {arguments} if {HAS_SESSION_COOKIE}"


HIDING_RULES: Final = (
    f"http-request set-var(txn.sign_in_cookie) req.cook({SESSION_COOKIE})",
    _replace_cookies(rf"^(.*?); *{SESSION_COOKIE}=[^;]*(.*)$", r"\1\2"),
    _replace_cookies(rf"^{SESSION_COOKIE}=[^;]*;? *(.*)$", r"\1"),
    f"http-request del-header cookie if {HAS_SESSION_COOKIE} !{{ req.fhdr(cookie) -m len 1: }}",
    f"http-request set-var(txn.sign_in_ticket) {_TICKET}"
    f" if {{ query -m sub {TICKET_PARAMETER}= }} {{ pathq -m reg {escape_word(_WITH_TICKET)} }}",
    f"http-request replace-pathq {escape_word(_WITH_TICKET)} {_WITHOUT_TICKET} if {HAS_TICKET}",
)
