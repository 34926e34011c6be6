"""What Orchestra's ingress controller makes of the annotations that charts write for other controllers.

It heeds the usual ones of ingress-nginx. One that would restrict access, and that it does not heed, makes it
refuse the Ingress: otherwise the application would be open to everybody.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.objects import names

_NGINX: Final = "nginx.ingress.kubernetes.io"
# The older spelling, which several controllers read.
_SHARED: Final = "ingress.kubernetes.io"
_CONTROLLERS: Final = re.compile(
    r"(.*\.)?ingress\.kubernetes\.io|nginx\.(org|com)|haproxy\.(org|com)|haproxy-ingress\.github\.io"
    r"|haproxy\.router\.openshift\.io|konghq\.com|k8s\.apisix\.apache\.org|ingress\.pomerium\.io"
)
_PROTECTS: Final = re.compile(
    r"^o?auth|-auth(-|$)|^jwt-|(white|allow|black|block|deny)-?list|snippet$|modsecurity$|^enable-owasp|^waf"
    r"|^proxy-ssl-verify$|^inbound-cidrs$|^router\.(middlewares|tls\.options)$|^plugins$|^polic(y|ies)$"
    r"|^config-(backend|frontend)$"
)
# With these values such an annotation restricts nothing.
_OPEN: Final = frozenset(("", "false", "off", "none"))
# They lift limits and buffers of nginx that the proxy does not have.
_NEEDLESS: Final = re.compile(
    r"proxy-(body-size|(request-)?buffering|buffer-size|buffers-number|max-temp-file-size|http-version"
    r"|connect-timeout)|client-body-buffer-size"
)
_FLAGS: Final = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
_PROTOCOLS: Final = ("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS")
_VALUE_LENGTH_MAX: Final = 1024
_PATH: Final = r"/[A-Za-z0-9._~!&'()*+,;=:@%/-]*"
_TARGET: Final = re.compile(r"(?:/|\$[1-9])(?:[A-Za-z0-9._~!&'()*+,;=:@%/-]|\$[1-9])*")
_URL: Final = re.compile(rf"(https?)://([a-z0-9.-]+)(?::([0-9]{{1,5}}))?(?:(/?\$request_uri)|({_PATH}))?")
_REDIRECT_CODES: Final = ("301", "302", "303", "307", "308")


class Url(NamedTuple):
    """Where a redirect leads."""

    scheme: str
    host: str
    # 0 for the scheme's usual one.
    port: int
    # "" keeps the request's path.
    path: str


@dataclass(slots=True)
class Settings:
    """The settings of one Ingress."""

    use_regex: bool = False
    rewrite_target: str = ""
    ssl_redirect: bool = True
    force_ssl_redirect: bool = False
    # One of _PROTOCOLS, or "" to go by the port's appProtocol.
    backend_protocol: str = ""
    timeout_seconds: int = 0
    redirect: Url | None = None
    redirect_code: int = 0
    app_root: str = ""
    from_to_www: bool = False
    upstream_host: str = ""
    forwarded_prefix: str = ""
    # It asks for a share of another Ingress's requests, so it must not take that one's paths.
    is_canary: bool = False
    # Why the Ingress is not served, and what is ignored. Each is a sentence without a full stop.
    refusals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def settings_of(annotations: Mapping[str, str]) -> Settings:
    """Reads the annotations of an Ingress."""
    settings = Settings()
    settings.force_ssl_redirect = annotations.get("kubernetes.io/ingress.allow-http") == "false"
    protecting = []
    ignored = []
    # In this order ingress-nginx's spelling wins.
    for key in sorted(annotations):
        domain, _, name = key.rpartition("/")
        if not _CONTROLLERS.fullmatch(domain):
            continue
        value = annotations[key].strip()
        is_nginx = domain in (_NGINX, _SHARED)
        # ingress-nginx knows no "snippets", which some charts set, but NGINX's own controller does.
        if _PROTECTS.search(name) or (domain == "nginx.org" and name.endswith("snippets")):
            if _restricts(name, value):
                protecting.append(key)
        elif is_nginx and name in _READERS:
            _read(settings, key, name, value)
        elif not (is_nginx and _NEEDLESS.fullmatch(name)):
            ignored.append(key)
    if protecting:
        settings.refusals.append(
            f"Orchestra cannot enforce {_listed(protecting)}, and would leave the application open. "
            "Remove what you do not need, or use another ingress controller"
        )
    if ignored:
        settings.warnings.append(f"Orchestra ignores {_listed(ignored)}")
    return settings


def _listed(keys: list[str]) -> str:
    more = f" and {len(keys) - 5} more" if len(keys) > 5 else ""
    return f"the annotation{'s' * (len(keys) > 1)} {', '.join(keys[:5])}{more}"


def _restricts(name: str, value: str) -> bool:
    ranges = {each.strip() for each in value.split(",")}
    allows_all = name.startswith(("whitelist", "allowlist")) and ranges - {"::/0"} == {"0.0.0.0/0"}
    return not allows_all and value.lower() not in _OPEN


def _read(settings: Settings, key: str, name: str, value: str) -> None:
    try:
        if len(value) > _VALUE_LENGTH_MAX:
            raise ValueError(f"at most {_VALUE_LENGTH_MAX} characters long")
        if value:
            _READERS[name](settings, value)
    except ValueError as wanted:
        # Without its rewrite or redirect, a path would lead to other pages than its author has chosen.
        if name in ("rewrite-target", "permanent-redirect", "temporal-redirect"):
            settings.refusals.append(f"The annotation {key} has to be {wanted}")
        else:
            settings.warnings.append(f"Orchestra ignores the annotation {key}, which has to be {wanted}")


def _flag(value: str) -> bool:
    if value.lower() not in _FLAGS:
        raise ValueError('"true" or "false"')
    return _FLAGS[value.lower()]


def _matching(pattern: str | re.Pattern[str], wanted: str) -> Callable[[str], str]:
    def read(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise ValueError(wanted)
        return value

    return read


def _setting(attribute: str, read: Callable[[str], object]) -> Callable[[Settings, str], None]:
    return lambda settings, value: setattr(settings, attribute, read(value))


def _protocol(value: str) -> str:
    if value.upper() not in _PROTOCOLS:
        raise ValueError("HTTP, HTTPS, GRPC or GRPCS")
    return value.upper()


def _timeout(settings: Settings, value: str) -> None:
    if not re.fullmatch(r"[0-9]{1,9}s?", value):
        raise ValueError("a number of seconds")
    # HAProxy counts milliseconds in 31 bits.
    settings.timeout_seconds = min(max(settings.timeout_seconds, int(value.removesuffix("s"))), 2_000_000)


def _url(value: str) -> Url:
    found = _URL.fullmatch(value)
    if found is None or names.dns_subdomain(found[2]) or int(found[3] or 0) >= 1 << 16:
        raise ValueError("an http or https URL without a query, in which only $request_uri is a variable")
    return Url(found[1], found[2], int(found[3] or 0), "" if found[4] else found[5] or "/")


def _permanent_redirect(settings: Settings, value: str) -> None:
    settings.redirect = _url(value)
    settings.redirect_code = 301


def _temporal_redirect(settings: Settings, value: str) -> None:
    settings.redirect = _url(value)
    settings.redirect_code = 302


def _redirect_code(settings: Settings, value: str) -> None:
    if value not in _REDIRECT_CODES:
        raise ValueError(f"one of {', '.join(_REDIRECT_CODES)}")
    settings.redirect_code = int(value)


def _secure_backends(settings: Settings, value: str) -> None:
    if _flag(value):
        settings.backend_protocol = settings.backend_protocol or "HTTPS"


def _passthrough(settings: Settings, value: str) -> None:
    if _flag(value):
        _secure_backends(settings, value)
        settings.force_ssl_redirect = True
        settings.warnings.append(
            "The proxy passes no TLS through: it ends TLS, and calls the Service over HTTPS"
        )


def _canary(settings: Settings, value: str) -> None:
    if _flag(value):
        settings.is_canary = True
        settings.refusals.append(
            "Orchestra has no canary Ingresses: give the backends of an HTTPRoute weights"
        )


_READERS: Final[Mapping[str, Callable[[Settings, str], None]]] = {
    "use-regex": _setting("use_regex", _flag),
    "rewrite-target": _setting("rewrite_target", _matching(_TARGET, "a path, in which $1 to $9 may stand")),
    "ssl-redirect": _setting("ssl_redirect", _flag),
    "force-ssl-redirect": _setting("force_ssl_redirect", _flag),
    "backend-protocol": _setting("backend_protocol", _protocol),
    "secure-backends": _secure_backends,
    "ssl-passthrough": _passthrough,
    "proxy-read-timeout": _timeout,
    "proxy-send-timeout": _timeout,
    "permanent-redirect": _permanent_redirect,
    "permanent-redirect-code": _redirect_code,
    "temporal-redirect": _temporal_redirect,
    "temporal-redirect-code": _redirect_code,
    "app-root": _setting("app_root", _matching(f"(?!//){_PATH}", "a path")),
    "from-to-www-redirect": _setting("from_to_www", _flag),
    "upstream-vhost": _setting("upstream_host", _matching(r"[A-Za-z0-9.-]+(:[0-9]{1,5})?", "a host name")),
    "x-forwarded-prefix": _setting("forwarded_prefix", _matching(_PATH, "a path")),
    "canary": _canary,
}
