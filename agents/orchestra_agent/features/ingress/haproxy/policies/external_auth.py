"""Compiles a routing rule's external authentication into directives of its HAProxy backend.

`../lua/external_auth.lua` asks the authentication service, and sets the variables that the directives here
read.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_header_text,
    checked_token,
    digest,
    escape_word,
)
from orchestra_agent.features.ingress.haproxy.lua_scripts import lua_resources
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import error_response_rule
from orchestra_agent.features.ingress.haproxy.subrequests import add_destination

# The conditions for the service's verdicts.
IS_ADMITTED: Final = "{ var(txn.auth) -m str admitted }"
IS_UNAUTHORIZED: Final = "{ var(txn.auth) -m str unauthorized }"
# The service may build a URL from the Host header. "app.example:@open.example" is routed as app.example, but
# in a URL it names the host open.example.
_NOT_IN_HOST: Final = escape_word(r"[^]0-9A-Za-z.:_[-]")
_DEFAULT_TIMEOUT_MS: Final = 30_000
_SETTINGS_BYTES_MAX: Final = 16_384
# How many of the service's cookies the client can get with one response.
_COOKIES_MAX: Final = 8
# The statuses with which nginx's `add_header` adds a header, unless it has the flag `always`.
_COOKIE_STATUSES: Final = "200 201 204 206 301 302 303 304 307 308"


def add_check(builder: BackendBuilder, external: routes.ExternalAuth, *, removes_authorization: bool) -> None:
    """Adds the directives that ask the service, and that refuse the request if there is no verdict.

    With `removes_authorization`, the client's Authorization header reaches the service but not the backend.
    Raises: UnservableRule.
    """
    timeout_ms = external.timeout_ms if external.timeout_ms > 0 else _DEFAULT_TIMEOUT_MS
    # The service may close an idle connection just as it is reused. The request has no body, so repeat it.
    backend_lines = [f"timeout server {timeout_ms}", "retry-on conn-failure empty-response"]
    if external.forwards_refusal:
        # By this header the script tells the service's error from HAProxy's own, such as after a failed TLS
        # handshake. `http-response` does not run for the latter.
        backend_lines.append("http-response set-header x-orchestra-service-error 1 if { status ge 500 }")
    settings = [
        ("backend", add_destination(builder, external.destination, backend_lines)),
        ("timeout_ms", str(timeout_ms)),
        *_request_settings(builder, external),
        *_response_settings(external),
        *(("replaced_status", str(status)) for status in _replaced_refusals(builder.rule, external)),
    ]
    if external.destination.front:
        settings.append(("is_own_proxy",))
    if removes_authorization:
        settings.append(("removed_header", "authorization"))
    # No setting has a control character other than a tab.
    argument = "\n".join("\x1f".join(each) for each in settings)
    if len(argument.encode()) > _SETTINGS_BYTES_MAX:
        raise UnservableRule(f"the settings of the authentication have more than {_SETTINGS_BYTES_MAX} bytes")
    builder.resources |= lua_resources("external_auth")
    failure = escape_word(
        "500: the request to the authentication service has failed: %[var(txn.auth_failure)]\n"
    )
    builder.add(
        Phase.ACCESS,
        f"http-request deny deny_status 400 if {{ var(txn.host) -m reg {_NOT_IN_HOST} }}",
        f"http-request lua.external_auth {escape_word(argument)}",
        f"http-request return status 500 content-type text/plain lf-string {failure}"
        " unless { var(txn.auth) -m found }",
        "http-after-response add-header www-authenticate %[var(txn.auth_challenge)]"
        " if { var(txn.auth_challenge) -m found } { status 401 }",
    )
    if external.cookies:
        statuses = "" if external.always_set_cookies else f" {{ status {_COOKIE_STATUSES} }}"
        for number in range(1, _COOKIES_MAX + 1):
            cookie = f"var(txn.auth_cookie_{number})"
            builder.add(
                Phase.ACCESS,
                f"http-after-response add-header set-cookie %[{cookie}] if {{ {cookie} -m found }}{statuses}",
            )


def refusal(builder: BackendBuilder, external: routes.ExternalAuth) -> str:
    """Returns the directive that responds if the service has responded with 401. Raises: UnservableRule."""
    if external.sign_in_url:
        location = builder.template(external.sign_in_url)
        return f"http-request redirect code 302 location {location} if {IS_UNAUTHORIZED}"
    return f"{error_response_rule(401, 'authentication is required')} if {IS_UNAUTHORIZED}"


def _request_settings(builder: BackendBuilder, external: routes.ExternalAuth) -> Iterator[tuple[str, ...]]:
    def template(text: str) -> str:
        """Validates a template, and has the backend store its variables for the script."""
        builder.template(text)
        return text

    yield "method", template(external.method or "GET")
    yield "path", template(external.path or "/")
    for name in external.request_headers:
        yield "request_header", _header_name(name)
    # A later header replaces an earlier one of the same name.
    for name, header in {_header_name(each.name): each for each in external.set_headers}.items():
        if _canonical(name).startswith("x-orchestra-"):
            raise UnservableRule(f"the header {name} is the proxy's own, and cannot be changed")
        value = header.value if header.is_template else checked_header_text(header.value).replace("$", "$$")
        yield "set_header", name, template(value)
    if external.cache_key:
        yield "cache_key", template(external.cache_key)
        # The service may decide differently for each rule, so rules never share cached responses.
        rule = builder.rule
        yield (
            "cache_scope",
            digest(rule.source, rule.path.value, external.SerializeToString(deterministic=True)),
        )
        for status, seconds in sorted(external.cache_seconds.items()):
            yield "cache_seconds", str(status), str(seconds)


def _response_settings(external: routes.ExternalAuth) -> Iterator[tuple[str, ...]]:
    for name in external.response_headers:
        if name == "*":
            yield ("all_headers",)
        else:
            yield "response_header", _canonical(name)
            yield "removed_header", _canonical(name)
    for header in external.renamed_headers:
        if _canonical(header.name) in ("content-length", "transfer-encoding"):
            raise UnservableRule(f"the header {header.name} cannot be changed")
        yield "renamed_header", _header_name(header.name), _canonical(header.value)
        yield "removed_header", _canonical(header.name)
    for name in external.cookies:
        yield "cookie", checked_token(name, "the cookie name")
    if external.forwards_refusal:
        yield ("forwards_refusal",)
    if external.requires_200:
        yield ("requires_200",)


def _replaced_refusals(rule: routes.Rule, external: routes.ExternalAuth) -> list[int]:
    """Returns the service's statuses for which the client gets the sign-in page or an error page."""
    statuses = (
        set() if rule.error_pages.spares_refusals else {401, 403}.intersection(rule.error_pages.statuses)
    )
    return sorted(statuses | {401} if external.sign_in_url else statuses)


def _header_name(name: str) -> str:
    return checked_token(name, "the header name").lower()


def _canonical(name: str) -> str:
    """Returns the form in which the script compares the names of headers."""
    return _header_name(name).replace("_", "-")
