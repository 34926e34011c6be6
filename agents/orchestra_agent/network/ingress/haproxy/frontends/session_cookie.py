"""Keeps the session cookie of protected applications, and forged identity headers, from every backend.

A browser sends the cookie with each request for its host, also to paths that an unprotected route serves. So
while any rule requires sign-in, the frontends move the cookie into a variable, which `../policies/sign_in.py`
reads. `sections.py` imports this module only then. A request that passes a frontend twice gets its cookie
back in between (see `handover.py`).
"""

from typing import Final

from orchestra_agent.network.ingress.haproxy.escaping import escape_word
from orchestra_agent.network.ingress.haproxy.spec import HAS_SESSION_COOKIE, SESSION_COOKIE


def _replace_cookies(pattern: str, replacement: str) -> str:
    arguments = f"{escape_word(pattern)} {escape_word(replacement)}"
    return f"http-request replace-header cookie {arguments} if {HAS_SESSION_COOKIE}"


HIDING_RULES: Final = (
    f"http-request set-var(txn.sign_in_cookie) req.cook({SESSION_COOKIE})",
    _replace_cookies(rf"^(.*?); *{SESSION_COOKIE}=[^;]*(.*)$", r"\1\2"),
    _replace_cookies(rf"^{SESSION_COOKIE}=[^;]*;? *(.*)$", r"\1"),
    f"http-request del-header cookie if {HAS_SESSION_COOKIE} !{{ req.fhdr(cookie) -m len 1: }}",
    # CGI and WSGI applications cannot tell X_Orchestra_User from X-Orchestra-User.
    f"http-request del-header {escape_word('^x[^a-z]orchestra[^a-z](user|groups)$')} -m reg",
)
