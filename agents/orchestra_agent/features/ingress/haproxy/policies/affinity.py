"""Compiles sticky sessions (`Affinity`) into directives of an HAProxy backend.

The proxy keeps no state, so a session works on every node. Its cookie or header has the value TOKEN.MARK:

- The token is either that of an endpoint, which is a hash of its address and a secret salt, or a random
  number. A random token is hashed to choose an endpoint, so that new endpoints take over some sessions.
- The mark identifies the Service. By it, `../rule_expansion.py` keeps a session with one backend of a rule.

The directives use these variables, and the look-ups that `../endpoint_tables.py` explains:

    txn.token      the session's token
    txn.server     the server that the token leads to
    txn.new_token  the token to send to the client, if it needs a new one
"""

import re
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.endpoint_tables import TOKEN_DIGITS
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_token,
    digest,
    escape_word,
    header_value,
    quote_argument,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import EndpointTable

_TOKEN: Final = f"[0-9a-f]{{{TOKEN_DIGITS}}}"
_HAS_NEW_TOKEN: Final = "{ var(txn.new_token) -m found }"
_HAS_SERVER: Final = "{ var(txn.server) -m found }"
# Printable ASCII without the semicolon, which would begin another attribute.
_ATTRIBUTE_VALUE: Final = re.compile(r"[!-:<-~]{1,1024}")
# The User-Agent of the browsers that reject or misread SameSite=None: Chrome 51 to 66, all browsers on iOS
# 12, and Safari on macOS 10.14. Source: https://www.chromium.org/updates/same-site/incompatible-clients
_OLD_BROWSERS: Final = (
    r"Chrom(e|ium)/(5[1-9]|6[0-6])\.|CPU (iPhone )?OS 12_|Mac OS X 10_14.{0,80} Version/[0-9.]{1,20} Safari/"
)


def balancing_of(rule: routes.Rule, backend: routes.Backend) -> routes.Balancing:
    """Returns the settings that apply to one backend of a rule."""
    return backend.balancing if backend.HasField("balancing") else rule.balancing


def session_pattern(backend: routes.Backend, affinity: routes.Affinity) -> str:
    """Returns the regular expression for the cookie's or header's value in a session with this backend."""
    return rf"{_TOKEN}\.{_mark(backend, affinity)}"


def _mark(backend: routes.Backend, affinity: routes.Affinity) -> str:
    return digest(affinity.salt, backend.namespace, backend.service, backend.port)[:8]


def add_affinity(builder: BackendBuilder, backend: routes.Backend, affinity: routes.Affinity) -> None:
    """Adds the directives that set txn.server, and that give the client its token. Raises: UnservableRule."""
    name = checked_token(affinity.name, "the name of the session")
    mark = _mark(backend, affinity)
    builder.table = EndpointTable(is_hashed=affinity.rebalances, salt=affinity.salt)
    builder.add(Phase.VARIABLES, *_reading_lines(affinity, mark))

    lines = ["http-request set-var(txn.server) var(txn.table),concat(=,txn.token,.),map_beg(routes.map)"]
    if affinity.rebalances:
        lines += [
            "http-request set-var(txn.new_token) uuid,regsub(-,,g) unless { var(txn.token) -m found }",
            f"http-request set-var(txn.token) var(txn.new_token) if {_HAS_NEW_TOKEN}",
            "http-request set-var(txn.hash) var(txn.token),sha1,hex",
            "http-request set-var(txn.server) var(txn.table),concat(:,txn.hash),map_beg(routes.map)"
            f" unless {_HAS_SERVER}",
        ]
        if builder.rule.HasField("canary") or len(builder.rule.backends) > 1:
            # Without this backend's mark, the session's next request might go to another backend.
            lines.append(
                "http-request set-var(txn.new_token) var(txn.token) unless { var(txn.marked) -m found }"
            )

    # If another server than txn.server has responded, the session may get that server's token.
    has_moved = "!{ var(txn.responder),strcmp(txn.server) eq 0 }"
    if not affinity.moves_on_failure:
        has_moved = f"{has_moved} {_HAS_NEW_TOKEN} || !{_HAS_SERVER}"
    lines += [
        "http-response set-var(txn.responder) srv_name",
        "http-response set-var(txn.new_token) var(txn.table),concat(>,txn.responder,.),map_beg(routes.map)"
        f" if {has_moved}",
    ]
    value = f"%[var(txn.new_token)].{mark}"
    if affinity.in_header:
        lines.append(f"http-after-response set-header {escape_word(name)} {value} if {_HAS_NEW_TOKEN}")
    else:
        cookie = f"{header_value(name)}={value}{_cookie_attributes(builder, affinity)}"
        lines.append(f"http-after-response add-header set-cookie {cookie} if {_HAS_NEW_TOKEN}")
    builder.add(Phase.FORWARDING, *lines)


def _reading_lines(affinity: routes.Affinity, mark: str) -> list[str]:
    """Returns the directives that set txn.token, and txn.marked if the token has this backend's mark."""
    fetch = "req.fhdr" if affinity.in_header else "req.cook"
    value = escape_word(f"{fetch}({quote_argument(affinity.name)})")
    is_marked = f"{{ {value} -m reg {escape_word(rf'^{_TOKEN}[.]{mark}$')} }}"
    # A request has several cookies of one name if the paths of several Services' cookies match. An ACL tries
    # each of them, but a sample expression yields only the last.
    header = quote_argument(affinity.name if affinity.in_header else "cookie")
    marked_token = escape_word(rf'req.fhdr({header}),regsub("^.*?({_TOKEN})[.]{mark}.*$",\1)')
    any_token = f"{value},field(1,.)"
    return [
        # A token with another mark counts too. Two Services may share one cookie, and would otherwise keep
        # replacing each other's.
        f"http-request set-var(txn.token) {any_token} if {{ {value} -m found }}",
        f"http-request set-var(txn.marked) bool(1) if {is_marked}",
        f"http-request set-var(txn.token) {marked_token} if {{ var(txn.marked) -m found }}",
        f"http-request unset-var(txn.token) unless {{ var(txn.token) -m reg {escape_word(f'^{_TOKEN}$')} }}",
    ]


def _cookie_attributes(builder: BackendBuilder, affinity: routes.Affinity) -> str:
    """Returns the rest of the Set-Cookie header, escaped. Adds directives for what depends on the request."""
    attributes = [f"Path={_attribute_value(affinity.path or '/')}"]
    if affinity.domain:
        attributes.append(f"Domain={_attribute_value(affinity.domain)}")
    if affinity.HasField("expires_seconds"):
        attributes.append(f"Expires=%[date({affinity.expires_seconds}),http_date]")
    if affinity.HasField("max_age_seconds"):
        attributes.append(f"Max-Age={affinity.max_age_seconds}")
    if affinity.http_only:
        attributes.append("HttpOnly")
    # The attributes that only some requests get: (the variable that holds it, its text, the condition).
    conditional = []
    if affinity.secure:
        attributes.append("Secure")
    elif affinity.secure_with_https:
        conditional.append(("txn.secure", "Secure", "if { req.fhdr(x-forwarded-proto) -m str https }"))
    if affinity.same_site == "None" and affinity.spares_old_browsers:
        is_old = f"{{ req.fhdr(user-agent) -m reg {escape_word(_OLD_BROWSERS)} }}"
        conditional.append(("txn.same_site", "SameSite=None", f"unless {is_old}"))
    elif affinity.same_site:
        attributes.append(f"SameSite={_attribute_value(affinity.same_site)}")
    separator = escape_word("; ")
    text = "".join(separator + each for each in attributes)
    for variable, attribute, condition in conditional:
        builder.add(
            Phase.VARIABLES, f"http-request set-var({variable}) str({separator}{attribute}) {condition}"
        )
        text += f"%[var({variable})]"
    return text


def _attribute_value(text: str) -> str:
    if not _ATTRIBUTE_VALUE.fullmatch(text):
        raise UnservableRule(f"a cookie cannot have the attribute {quote_for_message(text)}")
    return header_value(text)
