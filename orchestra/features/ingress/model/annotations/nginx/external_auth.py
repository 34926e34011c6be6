"""The ingress-nginx annotations and global settings for external authentication.

The proxy asks a service such as oauth2-proxy or Authelia about each request. An Ingress names that service
with `auth-url`. Without it, the settings `global-auth-*` apply, which have the same meanings.
"""

import re
from collections.abc import Callable
from typing import Final, TypeVar
from urllib.parse import parse_qs

from orchestra.features.ingress.model.annotations.declarations import Declaration, no_effect, supported
from orchestra.features.ingress.model.annotations.destinations import parse_destination
from orchestra.features.ingress.model.annotations.nginx.access import is_set, parse_essential_setting
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import (
    choice_parser,
    parse_boolean,
    pattern_parser,
    split_list,
)
from orchestra.objects.kinds import CONFIG_MAP

T = TypeVar("T")

_KEEPALIVE: Final = no_effect("The proxy always reuses its connections to the authentication service.")
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "auth-url": supported(
        "The host is a Service, `$host`, or an outside name or address. As in ingress-nginx, the server's "
        "certificate is not verified. The service has 30 s to respond."
    ),
    "auth-method": supported(),
    "auth-signin": supported(),
    "auth-signin-redirect-param": supported(),
    "auth-response-headers": supported(
        "A client's own copies of these headers are removed, except on the paths of `no-auth-locations`."
    ),
    "auth-request-redirect": supported(),
    "auth-proxy-set-headers": supported(),
    "auth-always-set-cookie": supported("The client gets up to eight cookies, and not only the first."),
    "auth-cache-key": supported("Each node has its own cache, which is emptied when its proxy reloads."),
    "auth-cache-duration": supported(),
    "auth-keepalive": _KEEPALIVE,
    "auth-keepalive-requests": _KEEPALIVE,
    "auth-keepalive-share-vars": _KEEPALIVE,
    "auth-keepalive-timeout": _KEEPALIVE,
    "enable-global-auth": supported(),
}
SETTINGS: Final[dict[str, Declaration]] = {
    "global-auth-url": supported("It does not apply to Gateway API routes."),
    "global-auth-method": supported(),
    "global-auth-signin": supported(),
    "global-auth-signin-redirect-param": supported(),
    "global-auth-response-headers": supported(),
    "global-auth-request-redirect": supported(),
    "global-auth-always-set-cookie": supported(),
    "global-auth-cache-key": supported(),
    "global-auth-cache-duration": supported(),
}

_HEADER_NAME: Final = re.compile(r"[-\w]{1,128}", re.ASCII)
_HEADERS_MAX: Final = 64
_URL_LENGTH_MAX: Final = 3000
_parse_method: Final = choice_parser("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE")
_parse_parameter: Final = pattern_parser(r"[-.~A-Za-z0-9_]+", "the name of a query parameter")
_UNIT_SECONDS: Final = {
    "ms": 0,
    "s": 1,
    "m": 60,
    "h": 3600,
    "d": 86400,
    "w": 604800,
    "M": 2592000,
    "y": 31536000,
}
_DURATION: Final = re.compile(rf"([0-9]{{1,9}})({'|'.join(_UNIT_SECONDS)})")
_DEFAULT_CACHE_SECONDS: Final = {200: 300, 202: 300, 401: 300}
_RETURN_URL: Final = "${scheme}://${http_host}${escaped_request_uri}"
# The headers that ingress-nginx sets in its request to the service, as templates.
_HEADERS: Final = {
    "x-request-id": "${request_id}",
    "x-original-url": "${scheme}://${http_host}${request_uri}",
    "x-original-method": "${request_method}",
    "x-sent-from": "nginx-ingress-controller",
    "x-real-ip": "${remote_addr}",
    "x-forwarded-for": "${remote_addr}",
}
# The service does not get these. The proxy sets the first ones only for backends. A client could use the
# others to make the service believe that another URL is requested.
_REMOVED_HEADERS: Final = (
    *("x-forwarded-proto", "x-forwarded-host", "x-forwarded-port", "x-forwarded-scheme", "x-scheme"),
    *("x-original-forwarded-for", "x-original-forwarded-host"),
    *("x-original-uri", "x-forwarded-uri", "x-forwarded-method"),
)


class _Options:
    """Reads the options of the authentication, either from the annotations or from the global settings."""

    def __init__(self, reader: AnnotationReader, *, is_global: bool) -> None:
        self._reader = reader
        self._is_global = is_global

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        """Returns the annotation `name`, or the setting global-`name`. An invalid value causes a refusal."""
        reader = self._reader
        if self._is_global:
            return parse_essential_setting(reader, f"global-{name}", parser, default)
        return reader.parse(name, parser, default, is_essential=True, length_max=_URL_LENGTH_MAX)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    has_own_url = is_set(reader, "auth-url")
    has_global_url = reader.global_settings.text("global-auth-url") and reader.boolean(
        "enable-global-auth", True, is_essential=True
    )
    if not has_own_url and not has_global_url:
        if is_set(reader, "auth-signin") and reader.objects is not None:
            reader.refusals.append(
                f"The annotation {reader.keys['auth-signin']} needs the annotation auth-url, or else nobody "
                "has to sign in"
            )
        return
    options = _Options(reader, is_global=not has_own_url)
    url = options.parse("auth-url", lambda text: parse_destination(reader, text), None)
    if url is None:
        return
    external = settings.rule.access.external
    external.destination.CopyFrom(url.destination)
    if not has_own_url:
        external.destination.is_approved = True
    external.path = url.path
    settings.asks_request_host = "$" in url.host
    hosts = [rule.host for rule in reader.ingress.spec.rules] or [""]
    if settings.asks_request_host and "" in hosts:
        reader.refusals.append(
            "With $host in auth-url and a rule without a host, a client could choose who admits it. Give "
            "each rule a host, or name the Service of the authentication service in auth-url"
        )
    external.method = options.parse("auth-method", _parse_method, "")
    external.response_headers.extend(options.parse("auth-response-headers", _parse_header_names, list[str]()))
    external.cookies.append("*")
    external.always_set_cookies = options.parse("auth-always-set-cookie", parse_boolean, False)

    def parse_template(text: str) -> str:
        return _printable_template(reader, text)

    headers = dict.fromkeys(_REMOVED_HEADERS, "") | {"host": url.host} | _HEADERS
    headers["x-auth-request-redirect"] = options.parse(
        "auth-request-redirect", parse_template, "${request_uri}"
    )
    if external.method:
        headers |= {"x-original-uri": "${request_uri}", "x-scheme": "${scheme}"}
    if has_own_url:
        headers |= _configured_headers(reader)
    for name, value in headers.items():
        external.set_headers.add(name=name, value=value, is_template=True)

    if sign_in_url := options.parse("auth-signin", parse_template, ""):
        parameter = options.parse("auth-signin-redirect-param", _parse_parameter, "rd")
        external.sign_in_url = _with_return_url(sign_in_url, parameter)

    cache_key = options.parse("auth-cache-key", parse_template, "")
    cache_seconds = options.parse("auth-cache-duration", _parse_cache_durations, _DEFAULT_CACHE_SECONDS)
    if cache_key:
        external.cache_key = cache_key
        external.cache_seconds.update(cache_seconds)


def _printable_template(reader: AnnotationReader, text: str) -> str:
    if not text.isprintable():
        raise ValueError("a single line without control characters")
    return reader.template(text)


def _configured_headers(reader: AnnotationReader) -> dict[str, str]:
    """Returns the headers of the ConfigMap that auth-proxy-set-headers names, as templates."""
    config_map = reader.referenced("auth-proxy-set-headers", CONFIG_MAP)
    if config_map is None:
        return {}
    headers = {}
    try:
        for name in _parse_header_names(",".join(sorted(config_map.data))):
            headers[name.lower()] = _printable_template(reader, config_map.data[name].strip())
    except ValueError as expectation:
        reader.refusals.append(
            f'The data of the ConfigMap "{config_map.metadata.name}", which auth-proxy-set-headers names, '
            f"has to be {expectation}"
        )
    return headers


def _parse_header_names(text: str) -> list[str]:
    names = split_list(text)
    if len(names) > _HEADERS_MAX or not all(map(_HEADER_NAME.fullmatch, names)):
        raise ValueError(
            f"a list of at most {_HEADERS_MAX} headers, with letters, digits, - and _ in their names"
        )
    return names


def _with_return_url(sign_in_url: str, parameter: str) -> str:
    """Adds the query parameter that tells the page for signing in where the client came from."""
    query = sign_in_url.partition("#")[0].partition("?")[2]
    if parameter in parse_qs(query):
        return sign_in_url
    # As in ingress-nginx, it goes to the end, even after a fragment.
    separator = "&" if query else "?"
    return f"{sign_in_url.removesuffix('?')}{separator}{parameter}=" + _RETURN_URL


def _parse_cache_durations(text: str) -> dict[int, int]:
    """Parses a list such as "200 202 10m, 401 1h 30m" into seconds by status, where 0 is any status."""
    seconds_by_status: dict[int, int] = {}
    for item in split_list(text):
        statuses = []
        durations = []
        for word in item.split():
            if found := _DURATION.fullmatch(word):
                durations.append(int(found[1]) * _UNIT_SECONDS[found[2]])
            elif re.fullmatch(r"[1-5][0-9][0-9]|any", word) and not durations:
                statuses.append(0 if word == "any" else int(word))
            else:
                durations.clear()
                break
        if not durations:
            raise ValueError('a list of statuses with a duration, such as "200 202 10m, 401 30s"')
        # These are nginx's statuses for a duration that names none.
        for status in statuses or (200, 301, 302):
            seconds_by_status.setdefault(status, min(sum(durations), 2**31 - 1))
    return seconds_by_status or _DEFAULT_CACHE_SECONDS
