"""Compiles a routing rule's sign-in (the annotation `orchestra.dev/sign-in`) into HAProxy directives.

HAProxy verifies each request's session cookie itself, so a signed-in user needs neither the masters nor the
agent. `orchestra/features/sign_in/model/tickets.py` explains the protocol and its messages.

A host has one cookie. Its value is a session, or else `n.RANDOM` while a sign-in is pending. After a sign-out
it is `p.RANDOM`, which makes the provider prompt for the user's credentials again. The frontends have moved
that value from the request into the variable txn.sign_in_cookie, and any ticket into txn.sign_in_ticket (see
`../frontends/session_cookie.py`).

If a converter fails, as for a malformed cookie, HAProxy leaves the variable unset. So every check here
requires a variable that only a successful verification sets.
"""

import base64
from collections.abc import Iterator
from typing import Final

from orchestra.features.sign_in.model import tickets
from orchestra.features.sign_in.model.pages import PAGE_HEADERS, PAGE_TYPE, page
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_header_text,
    escape_format,
    escape_word,
    quote_argument,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import (
    SESSION_COOKIE,
    SESSION_COOKIE_HIDING,
    error_response_rule,
)

_KEY_BYTES_MIN: Final = 32
# The session's own time decides when it ends, because the rules of one host may have different limits.
_COOKIE_ATTRIBUTES: Final = "Path=/; Max-Age=2592000; Secure; HttpOnly; SameSite=Lax"
# The Host header becomes part of URLs. "app.example:@other.example" is routed as app.example, but in a URL
# it names the host other.example.
_VALID_AUTHORITY: Final = escape_word(r"^[-.0-9A-Za-z]+(:[0-9]{1,5})?$")
_PENDING_COOKIE: Final = escape_word(r"^[np]\.[0-9A-F]{64}$")
_SIGN_OUT_IN_TARGET: Final = f"[?&]{tickets.SIGN_OUT_PARAMETER}(=|&|$)"
_COMMA: Final = quote_argument(",")
_HOST_NAME: Final = "var(txn.host),field(1,:),rtrim(.),lower"
# A link without a path keeps the page's own path, and replaces its query.
_TRY_AGAIN: Final = '<a href="?">{}</a>'


def add_check(builder: BackendBuilder, sign_in: routes.SignIn) -> None:
    """Adds the directives that let only the admitted users' requests pass. Raises: UnservableRule."""
    if len(sign_in.key) < _KEY_BYTES_MIN or not sign_in.url.startswith("https://"):
        raise UnservableRule("its sign-in has no key or no URL")
    builder.resources.add(SESSION_COOKIE_HIDING)
    # This is the path and the query before any rewrite.
    builder.add(Phase.VARIABLES, _set("target", "pathq"))
    builder.add(
        Phase.ACCESS,
        f"http-request deny deny_status 400 unless {{ var(txn.host) -m reg {_VALID_AUTHORITY} }}",
        error_response_rule(403, "signing in needs HTTPS") + " unless { var(txn.scheme) -m str https }",
        # The key has a line of its own, which cannot fail. HAProxy's alerts quote lines, and reach Events.
        _set("key", f"str({base64.b64encode(sign_in.key).decode()})"),
        _set("now", "date"),
        _set("host_name", _HOST_NAME),
        *_verify_session(sign_in.ttl_seconds),
        *_sign_out(),
        *_redeem_ticket(),
        *_start_sign_in(sign_in.url),
        *_admit(sign_in),
    )


def _set(name: str, expression: str, condition: str = "") -> str:
    """Returns the directive that sets the variable txn.sign_in_NAME."""
    directive = f"http-request set-var(txn.sign_in_{name}) {escape_word(expression)}"
    return f"{directive} if {condition}" if condition else directive


def _signature(message_type: str, *variables: str) -> str:
    """Returns the sample expression for the signature of a message whose fields are in these variables."""
    fields = "".join(f",concat(|,{variable})" for variable in variables)
    return f"str({message_type}){fields},hmac(sha256,txn.sign_in_key),hex"


def _has_expected_signature(variable: str) -> str:
    """Returns the condition that IDENTITY.SIGNATURE in a variable ends with txn.sign_in_expected."""
    return f"{{ var({variable}),field(2,.),secure_memcmp(txn.sign_in_expected) -m bool }}"


def _is_younger(seconds: int) -> str:
    """Returns the condition that the identity in txn.sign_in_identity was issued within this time."""
    age = "var(txn.sign_in_identity),ub64dec,field(1,|),neg,add(txn.sign_in_now)"
    return f"{{ {age} -m int lt {seconds} }}"


def _response(status: int, *headers: tuple[str, str], html: str = "") -> str:
    """Returns a directive that responds. The page and the headers' values are in log-format syntax."""
    body = f" content-type {escape_word(PAGE_TYPE)} lf-string {escape_word(html)}" if html else ""
    listed = "".join(f" hdr {name} {escape_word(value)}" for name, value in (*PAGE_HEADERS, *headers))
    return f"http-request return status {status}{body}{listed}"


def _cookie_header(value: str) -> tuple[str, str]:
    return "set-cookie", f"{SESSION_COOKIE}={value}; {_COOKIE_ATTRIBUTES}"


def _random_cookie(prefix: str, condition: str) -> Iterator[str]:
    """Yields the directives that replace txn.sign_in_cookie with an unpredictable value."""
    # HAProxy's random numbers are not meant for secrets, so they are passed through the HMAC.
    yield _set("random", "uuid", condition)
    yield _set("random", _signature("random", "txn.sign_in_random", "txn.sign_in_now"), condition)
    yield _set("cookie", f"str({prefix}.),concat(,txn.sign_in_random)", condition)


def _verify_session(ttl_seconds: int) -> Iterator[str]:
    """Yields the directives that set txn.sign_in_session to the decoded identity of a valid session."""
    yield _set("identity", "var(txn.sign_in_cookie),field(1,.)")
    yield _set("expected", _signature(tickets.SESSION, "txn.sign_in_host_name", "txn.sign_in_identity"))
    is_valid = f"{_has_expected_signature('txn.sign_in_cookie')} {_is_younger(ttl_seconds)}"
    yield _set("session", "var(txn.sign_in_identity),ub64dec,concat()", is_valid)
    yield "acl signed_in var(txn.sign_in_session) -m found"


def _sign_out() -> Iterator[str]:
    yield f"acl signs_out var(txn.sign_in_target) -m reg {escape_word(_SIGN_OUT_IN_TARGET)}"
    yield from _random_cookie("p", "signs_out")
    html = page("Signed out", "You are signed out of %[var(txn.host)].", _TRY_AGAIN.format("Sign in again"))
    yield _response(200, _cookie_header("%[var(txn.sign_in_cookie)]"), html=html) + " if signs_out"


def _redeem_ticket() -> Iterator[str]:
    """Yields the directives that respond to each request with a ticket. A valid one begins a session."""
    yield "acl has_ticket var(txn.sign_in_ticket) -m found"
    yield f"acl is_pending var(txn.sign_in_cookie) -m reg {_PENDING_COOKIE}"
    yield _set("identity", "var(txn.sign_in_ticket),field(1,.)", "has_ticket")
    yield _set("challenge", "var(txn.sign_in_cookie),sha2(256),hex", "has_ticket is_pending")
    expected = _signature(tickets.TICKET, "txn.host", "txn.sign_in_challenge", "txn.sign_in_identity")
    yield _set("expected", expected, "has_ticket")
    is_valid = f"{_has_expected_signature('txn.sign_in_ticket')} {_is_younger(tickets.TICKET_SECONDS)}"
    session = _signature(tickets.SESSION, "txn.sign_in_host_name", "txn.sign_in_identity")
    yield _set("signature", session, f"has_ticket is_pending {is_valid}")
    location = ("location", "https://%[var(txn.host)]%[var(txn.sign_in_target)]")
    cookie = _cookie_header("%[var(txn.sign_in_identity)].%[var(txn.sign_in_signature)]")
    yield _response(302, location, cookie) + " if { var(txn.sign_in_signature) -m found }"
    # Another tab of the browser has completed its sign-in first.
    yield _response(302, location) + " if has_ticket signed_in"
    html = page(
        "Signing in has failed",
        "This link has expired, or is for another browser. If that happens again, check that the browser "
        "accepts cookies, and that the clocks of the cluster's machines are right.",
        _TRY_AGAIN.format("Try again"),
    )
    yield _response(403, html=html) + " if has_ticket"


def _start_sign_in(dashboard_url: str) -> Iterator[str]:
    """Yields the directives that respond to each request without a session."""
    # A script or an image cannot follow a redirect to the provider, and a request's body would be lost.
    yield "acl cannot_sign_in req.fhdr(sec-fetch-mode) -m str cors no-cors same-origin websocket"
    yield "acl cannot_sign_in req.fhdr(upgrade) -m found"
    refusal = error_response_rule(401, "you are not signed in: load the page again")
    yield f"{refusal} if !signed_in cannot_sign_in || !signed_in !{{ method GET HEAD }}"
    # A pending cookie stays, so that several tabs can sign in at once.
    yield from _random_cookie("n", "!signed_in !is_pending")
    yield _set("challenge", "var(txn.sign_in_cookie),sha2(256),hex", "!signed_in")
    yield _set("return", "var(txn.sign_in_target),ub64enc", "!signed_in")
    signature = _signature(tickets.REQUEST, "txn.host", "txn.sign_in_challenge", "txn.sign_in_return")
    yield _set("signature", signature, "!signed_in")
    yield _set("prompt", "str(&prompt=login)", "{ var(txn.sign_in_cookie) -m beg p. }")
    location = (
        f"{escape_format(checked_header_text(dashboard_url))}{tickets.APPLICATION_PATH}"
        "?authority=%[var(txn.host)]&challenge=%[var(txn.sign_in_challenge)]"
        "&target=%[var(txn.sign_in_return)]&signature=%[var(txn.sign_in_signature)]%[var(txn.sign_in_prompt)]"
    )
    cookie = _cookie_header("%[var(txn.sign_in_cookie)]")
    yield _response(302, ("location", location), cookie) + " if !signed_in"


def _admit(sign_in: routes.SignIn) -> Iterator[str]:
    """Yields the directives that refuse the users who are not listed, and tell the backend the user."""
    user = "var(txn.sign_in_session),field(2,|)"
    groups = "var(txn.sign_in_session),field(3,|)"
    yield f"acl is_listed {'always_true' if sign_in.admits_any_user else 'always_false'}"
    for name in sign_in.users:
        yield f"acl is_listed {user} -m str -- {escape_word(tickets.escape_name(name))}"
    for name in sign_in.groups:
        yield f"acl is_listed {groups} -m sub -- {escape_word(f',{tickets.escape_name(name)},')}"
    html = page(
        "No access",
        # The name is escaped, and has no markup.
        f"You are signed in as <b>%[{user}]</b>, and this account may not use %[var(txn.host)]. Ask the "
        "owner of the application to add you.",
        f'<a href="?{tickets.SIGN_OUT_PARAMETER}">Sign out</a>',
    )
    yield _response(403, html=html) + " unless signed_in is_listed"
    yield f"http-request set-header x-orchestra-user %[{user}]"
    listed_groups = escape_word(f"%[{groups},ltrim({_COMMA}),rtrim({_COMMA})]")
    yield f"http-request set-header x-orchestra-groups {listed_groups}"
