"""Compiles a routing rule's cross-origin resource sharing (`Cors`) into directives of its HAProxy backend.

The headers are added by `http-after-response`, so a browser can also read the responses that the proxy makes
itself, such as a 401 or a 503.

Source: the Fetch standard, 3.3 (CORS protocol).
"""

import re
from collections.abc import Sequence
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_token,
    escape_word,
    header_value,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase

_ORIGINS_MAX: Final = 256
# The groups are the scheme, the host and the port.
_ORIGIN: Final = re.compile(
    r"([a-z][-+.a-z0-9]{0,30})://(\*|(?:\*\.)?[-.\w]{1,253}|\[[0-9a-f:.]{2,45}\])(?::([0-9]{1,5}))?", re.ASCII
)
_USUAL_PORTS: Final = {"http": "80", "https": "443"}
# The condition that the request's origin is allowed. The variable has the value for the response's header.
_IS_ALLOWED: Final = "{ var(txn.cors_origin) -m found }"


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    filters = builder.rule.filters
    if builder.backend is not None and builder.backend.filters.HasField("cors"):
        filters = builder.backend.filters
    if not filters.HasField("cors"):
        return
    cors = filters.cors
    lines = _origin_lines(cors)
    lines += _allowing_lines("methods", "access-control-request-method", cors.methods)
    lines += _allowing_lines("headers", "access-control-request-headers", cors.headers)
    if cors.allows_credentials:
        lines.append(_response_header("allow-credentials", "true"))
    # With credentials, a browser would read `*` as the name of a header.
    drops_wildcard = cors.allows_credentials and not cors.sends_wildcard
    exposed = [name for name in cors.exposed_headers if name != "*" or not drops_wildcard]
    if exposed:
        lines.append(_response_header("expose-headers", _token_list(exposed)))
    if cors.HasField("max_age_seconds"):
        lines.append(_response_header("max-age", str(cors.max_age_seconds)))
    is_preflight = "{ req.fhdr(origin) -m found } { req.fhdr(access-control-request-method) -m found }"
    condition = _IS_ALLOWED if cors.answers_all_options else is_preflight
    lines.append(f"http-request return status 204 if METH_OPTIONS {condition}")
    builder.add(Phase.PREFLIGHT, *lines)


def _origin_lines(cors: routes.Cors) -> list[str]:
    """Returns the directives that decide whether the origin is allowed, and that name it in the response."""
    if len(cors.origins) > _ORIGINS_MAX:
        raise UnservableRule(f"a rule allows more than {_ORIGINS_MAX} origins")
    naming = _response_header("allow-origin", "%[var(txn.cors_origin)]")
    if "*" in cors.origins and cors.sends_wildcard:
        return ["http-request set-var(txn.cors_origin) str(*)", naming]
    return [
        *(
            f"http-request set-var(txn.cors_origin) req.fhdr(origin) if {{ req.fhdr(origin) -i -m reg -- "
            f"{escape_word(_origin_pattern(origin, cors.one_label))} }}"
            for origin in cors.origins
        ),
        naming,
        # Otherwise a cache would give one origin the response that was meant for another.
        "http-after-response add-header vary Origin unless { res.hdr(vary) -i -m str origin * }",
    ]


def _origin_pattern(origin: str, one_label: bool) -> str:
    """Returns the regular expression for the whole Origin header. Raises: UnservableRule."""
    if origin == "*":
        return r"^[!-~]{1,400}\z"
    if origin == "null":
        return r"^null\z"
    parts = _ORIGIN.fullmatch(origin.lower())
    if parts is None:
        raise UnservableRule(f"{quote_for_message(origin)} is no origin")
    scheme, host, port = parts.groups()
    wildcard = r"[-\w]{1,63}" if one_label and host != "*" else r"[-.\w]{1,253}"
    host_pattern = re.escape(host).replace(r"\*", wildcard)
    port_pattern = f":{port}" if port else ""
    usual_port = _USUAL_PORTS.get(scheme)
    if usual_port and port in (None, usual_port):
        port_pattern = f"(?::{usual_port})?"
    return rf"^{re.escape(scheme)}://{host_pattern}{port_pattern}\z"


def _allowing_lines(subject: str, request_header: str, names: Sequence[str]) -> list[str]:
    """Returns the directives for the header Access-Control-Allow-SUBJECT."""
    if "*" not in names:
        return [_response_header(f"allow-{subject}", _token_list(names))] if names else []
    # A browser ignores the wildcard if the request has credentials. Repeating the request always works.
    variable = f"txn.cors_{subject}"
    return [
        f"http-request set-var({variable}) req.fhdr({request_header})",
        _response_header(f"allow-{subject}", f"%[var({variable})]") + f" {{ var({variable}) -m found }}",
    ]


def _token_list(names: Sequence[str]) -> str:
    return header_value(", ".join(checked_token(name, "the method or header") for name in names))


def _response_header(name: str, escaped_value: str) -> str:
    return f"http-after-response set-header access-control-{name} {escaped_value} if {_IS_ALLOWED}"
