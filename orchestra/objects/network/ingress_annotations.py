"""Parses the Ingress annotations that Helm charts write for other ingress controllers.

Orchestra's ingress controller honors the common annotations of ingress-nginx, and warns about those that it
ignores. If an unsupported annotation would restrict access, the controller refuses to serve the Ingress,
because otherwise the application would be open to everybody.

`parse_ingress_settings` is the entry point. Its callers include `control.edge.ingress.translation`, which
turns Ingresses into routes for HAProxy, the reverse proxy on the nodes.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.objects import names

_NGINX_PREFIX: Final = "nginx.ingress.kubernetes.io"
# An older annotation prefix, which ingress-nginx and several other controllers read.
_LEGACY_PREFIX: Final = "ingress.kubernetes.io"
# The annotation prefixes of well-known ingress controllers.
_CONTROLLER_PREFIXES: Final = re.compile(
    r"(.*\.)?ingress\.kubernetes\.io|nginx\.(org|com)|haproxy\.(org|com)|haproxy-ingress\.github\.io"
    r"|haproxy\.router\.openshift\.io|konghq\.com|k8s\.apisix\.apache\.org|ingress\.pomerium\.io"
)
# The names (without prefix) of annotations that restrict access, or that can contain such restrictions.
_ACCESS_CONTROL_NAMES: Final = re.compile(
    r"^o?auth|-auth(-|$)|^jwt-|(white|allow|black|block|deny)-?list|snippet$|modsecurity$|^enable-owasp|^waf"
    r"|^proxy-ssl-verify$|^inbound-cidrs$|^router\.(middlewares|tls\.options)$|^plugins$|^polic(y|ies)$"
    r"|^config-(backend|frontend)$"
)
# With one of these values, an access control annotation restricts nothing.
_DISABLED_VALUES: Final = frozenset(("", "false", "off", "none"))
# These annotations adjust limits and buffers that Orchestra's HAProxy does not have. They cause no warning.
_IRRELEVANT_NAMES: Final = re.compile(
    r"proxy-(body-size|(request-)?buffering|buffer-size|buffers-number|max-temp-file-size|http-version"
    r"|connect-timeout)|client-body-buffer-size"
)
_BOOLEANS: Final = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
_PROTOCOLS: Final = ("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS")
_VALUE_LENGTH_MAX: Final = 1024
_PATH: Final = r"/[A-Za-z0-9._~!&'()*+,;=:@%/-]*"
# A path in which $1 to $9 refer to the groups of the regular expression that has matched the request's path.
_REWRITE_TARGET: Final = re.compile(r"(?:/|\$[1-9])(?:[A-Za-z0-9._~!&'()*+,;=:@%/-]|\$[1-9])*")
# A redirect URL. Its groups are the scheme, the host, the port, and either $request_uri or a path.
_URL: Final = re.compile(rf"(https?)://([a-z0-9.-]+)(?::([0-9]{{1,5}}))?(?:(/?\$request_uri)|({_PATH}))?")
_REDIRECT_CODES: Final = ("301", "302", "303", "307", "308")


class RedirectUrl(NamedTuple):
    """The destination of a redirect."""

    scheme: str
    host: str
    # 0 means the scheme's default port.
    port: int
    # "" keeps the request's path.
    path: str


@dataclass(slots=True)
class IngressSettings:
    """The settings of one Ingress. `_PARSERS` shows which ingress-nginx annotation sets each field."""

    use_regex: bool = False
    rewrite_target: str = ""
    ssl_redirect: bool = True
    force_ssl_redirect: bool = False
    # One of _PROTOCOLS, or "" to use the appProtocol of the Service's port.
    backend_protocol: str = ""
    # The longer of the read and the send timeout, or 0 if neither is set.
    timeout_seconds: int = 0
    redirect: RedirectUrl | None = None
    redirect_code: int = 0
    # The path to which requests for "/" are redirected.
    app_root: str = ""
    # Whether www.HOST redirects to HOST, or the reverse if the Ingress's host begins with "www.".
    from_to_www: bool = False
    # The values of the headers Host and X-Forwarded-Prefix in requests to the backend.
    upstream_host: str = ""
    forwarded_prefix: str = ""
    # In ingress-nginx, a canary Ingress repeats a host and path of a main Ingress, and gets a share of its
    # requests. Orchestra refuses it. The paths of a refused Ingress normally respond with 503, but a canary's
    # rules are dropped altogether, so that the main Ingress keeps serving those paths.
    is_canary: bool = False
    # Messages for the user, each a sentence without a full stop. With any refusal, the Ingress is not served.
    refusals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def parse_ingress_settings(annotations: Mapping[str, str]) -> IngressSettings:
    """Returns the settings that an Ingress's annotations ask for. Invalid values never raise an error."""
    settings = IngressSettings()
    settings.force_ssl_redirect = annotations.get("kubernetes.io/ingress.allow-http") == "false"
    unenforceable = []
    ignored = []
    # Sorting puts _NGINX_PREFIX after _LEGACY_PREFIX, so that its value wins if both are present. It also
    # puts "permanent-redirect-code" after "permanent-redirect", whose default code it overrides.
    for key in sorted(annotations):
        domain, _, name = key.rpartition("/")
        if not _CONTROLLER_PREFIXES.fullmatch(domain):
            continue
        value = annotations[key].strip()
        is_nginx = domain in (_NGINX_PREFIX, _LEGACY_PREFIX)
        # Snippets are raw nginx configuration, which may restrict access. _ACCESS_CONTROL_NAMES matches the
        # singular, "server-snippet". The controller of nginx.org uses the plural, "server-snippets".
        if _ACCESS_CONTROL_NAMES.search(name) or (domain == "nginx.org" and name.endswith("snippets")):
            if _restricts_access(name, value):
                unenforceable.append(key)
        elif is_nginx and name in _PARSERS:
            _apply_annotation(settings, key, name, value)
        elif not (is_nginx and _IRRELEVANT_NAMES.fullmatch(name)):
            ignored.append(key)
    if unenforceable:
        settings.refusals.append(
            f"Orchestra cannot enforce {_annotations_phrase(unenforceable)}, and would leave the application "
            "open. Remove what you do not need, or use another ingress controller"
        )
    if ignored:
        settings.warnings.append(f"Orchestra ignores {_annotations_phrase(ignored)}")
    return settings


def _annotations_phrase(keys: list[str]) -> str:
    """Names up to five annotations for a message."""
    noun = "annotations" if len(keys) > 1 else "annotation"
    more = f" and {len(keys) - 5} more" if len(keys) > 5 else ""
    return f"the {noun} {', '.join(keys[:5])}{more}"


def _restricts_access(name: str, value: str) -> bool:
    """Whether an access control annotation with this value denies any request."""
    ranges = {each.strip() for each in value.split(",")}
    allows_all = name.startswith(("whitelist", "allowlist")) and ranges - {"::/0"} == {"0.0.0.0/0"}
    return not allows_all and value.lower() not in _DISABLED_VALUES


def _apply_annotation(settings: IngressSettings, key: str, name: str, value: str) -> None:
    """Applies one supported annotation to `settings`. `name` is its `key` without the prefix."""
    try:
        if len(value) > _VALUE_LENGTH_MAX:
            raise ValueError(f"at most {_VALUE_LENGTH_MAX} characters long")
        if value:
            _PARSERS[name](settings, value)
    except ValueError as expectation:
        # Ignoring a rewrite or a redirect would serve other pages than the Ingress's author intended.
        if name in ("rewrite-target", "permanent-redirect", "temporal-redirect"):
            settings.refusals.append(f"The annotation {key} has to be {expectation}")
        else:
            settings.warnings.append(f"Orchestra ignores the annotation {key}, which has to be {expectation}")


def _parse_boolean(value: str) -> bool:
    if value.lower() not in _BOOLEANS:
        raise ValueError('"true" or "false"')
    return _BOOLEANS[value.lower()]


def _pattern_parser(pattern: str | re.Pattern[str], expectation: str) -> Callable[[str], str]:
    """Returns a parser that accepts only values that match `pattern`, and returns them unchanged."""

    def parse(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise ValueError(expectation)
        return value

    return parse


def _setter(attribute: str, parse: Callable[[str], object]) -> Callable[[IngressSettings, str], None]:
    """Returns a function that parses a value, and stores the result in this attribute of the settings."""
    return lambda settings, value: setattr(settings, attribute, parse(value))


def _parse_protocol(value: str) -> str:
    if value.upper() not in _PROTOCOLS:
        raise ValueError("HTTP, HTTPS, GRPC or GRPCS")
    return value.upper()


def _set_timeout(settings: IngressSettings, value: str) -> None:
    if not re.fullmatch(r"[0-9]{1,9}s?", value):
        raise ValueError("a number of seconds")
    # The upper bound is there because HAProxy stores timeouts as milliseconds in 31 bits.
    settings.timeout_seconds = min(max(settings.timeout_seconds, int(value.removesuffix("s"))), 2_000_000)


def _parse_url(value: str) -> RedirectUrl:
    found = _URL.fullmatch(value)
    # `dns_subdomain` returns error messages, so its result is empty for a valid host name.
    if found is None or names.dns_subdomain(found[2]) or int(found[3] or 0) >= 1 << 16:
        raise ValueError("an http or https URL without a query, in which only $request_uri is a variable")
    scheme, host, port, request_uri, path = found.groups()
    return RedirectUrl(scheme, host, int(port or 0), "" if request_uri else path or "/")


def _set_permanent_redirect(settings: IngressSettings, value: str) -> None:
    settings.redirect = _parse_url(value)
    settings.redirect_code = 301


def _set_temporal_redirect(settings: IngressSettings, value: str) -> None:
    settings.redirect = _parse_url(value)
    settings.redirect_code = 302


def _set_redirect_code(settings: IngressSettings, value: str) -> None:
    if value not in _REDIRECT_CODES:
        raise ValueError(f"one of {', '.join(_REDIRECT_CODES)}")
    settings.redirect_code = int(value)


def _set_secure_backends(settings: IngressSettings, value: str) -> None:
    if _parse_boolean(value):
        settings.backend_protocol = settings.backend_protocol or "HTTPS"


def _set_ssl_passthrough(settings: IngressSettings, value: str) -> None:
    if _parse_boolean(value):
        _set_secure_backends(settings, value)
        settings.force_ssl_redirect = True
        settings.warnings.append(
            "The proxy passes no TLS through: it ends TLS, and calls the Service over HTTPS"
        )


def _set_canary(settings: IngressSettings, value: str) -> None:
    if _parse_boolean(value):
        settings.is_canary = True
        settings.refusals.append(
            "Orchestra has no canary Ingresses: give the backends of an HTTPRoute weights"
        )


# The supported annotations, by their name without the prefix. A parser rejects a value with a ValueError
# whose text completes the sentence "The annotation has to be ...".
_PARSERS: Final[Mapping[str, Callable[[IngressSettings, str], None]]] = {
    "use-regex": _setter("use_regex", _parse_boolean),
    "rewrite-target": _setter(
        "rewrite_target", _pattern_parser(_REWRITE_TARGET, "a path, in which $1 to $9 may stand")
    ),
    "ssl-redirect": _setter("ssl_redirect", _parse_boolean),
    "force-ssl-redirect": _setter("force_ssl_redirect", _parse_boolean),
    "backend-protocol": _setter("backend_protocol", _parse_protocol),
    "secure-backends": _set_secure_backends,
    "ssl-passthrough": _set_ssl_passthrough,
    "proxy-read-timeout": _set_timeout,
    "proxy-send-timeout": _set_timeout,
    "permanent-redirect": _set_permanent_redirect,
    "permanent-redirect-code": _set_redirect_code,
    "temporal-redirect": _set_temporal_redirect,
    "temporal-redirect-code": _set_redirect_code,
    "app-root": _setter("app_root", _pattern_parser(f"(?!//){_PATH}", "a path")),
    "from-to-www-redirect": _setter("from_to_www", _parse_boolean),
    "upstream-vhost": _setter(
        "upstream_host", _pattern_parser(r"[A-Za-z0-9.-]+(:[0-9]{1,5})?", "a host name")
    ),
    "x-forwarded-prefix": _setter("forwarded_prefix", _pattern_parser(_PATH, "a path")),
    "canary": _set_canary,
}
