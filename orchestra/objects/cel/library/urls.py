"""Kubernetes' CEL library for URLs: `url()`, `isURL()` and the getters.

It accepts absolute URLs and absolute paths, and parses them as Go's net/url does, with the same error
messages.
"""

import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote, unquote, unquote_plus

from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.library.costs import as_cel_parser, as_cel_predicate, first_argument_scan_cost
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.text import utf8
from orchestra.objects.cel.types import BOOL, STRING, list_of, map_of, object_type
from orchestra.objects.cel.values import Opaque, format_for_error

URL: Final = object_type("kubernetes.URL", fields={})

# The work of each call, besides one unit for each character that it processes.
_WORK_PER_CALL: Final = 8

_SCHEME: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*+:")
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2}).{0,2}")
# A host may percent-encode only non-ASCII bytes, and the "%" before an IPv6 zone, as in [fe80::1%25eth0].
_BAD_HOST_ESCAPE: Final = re.compile(r"%(?!25|[89A-Fa-f][0-9A-Fa-f]).{0,2}")
_BAD_HOST_CHARACTER: Final = re.compile(r"[ #/?@\\^`{|}]")
_USER: Final = re.compile(r"[-A-Za-z0-9._:~!$&'()*+,;=%@]*+")
_ESCAPED_PATH: Final = re.compile(r"[-A-Za-z0-9._~!$&'()*+,;=:@\[\]%/]*+")


@dataclass(frozen=True, slots=True)
class UrlValue(Opaque):
    """The result of `url()`. The path and the query keep their percent-encoding."""

    type_name = URL.name
    scheme: str
    user: str = ""
    # For https://[::1]:80, `hostname` is "::1" and `host` is "[::1]:80".
    hostname: str = ""
    host: str = ""
    port: str = ""
    path: str = ""
    query: str = ""
    # Text that has no getter, and is kept only so that `==` compares it. For https://a/b#c it is "c", the
    # fragment. For a URL without "/" after the scheme, such as mailto:a@b#c, it is "a@b#c".
    rest: str = ""


def parse_request_uri(text: str) -> UrlValue:
    """Parses a URL like Go's ParseRequestURI, which recognizes no fragment. Raises: ValueError."""
    return _parse(text, text, is_request=True)


def _parse_url(text: str) -> UrlValue:
    try:
        # The first call only validates the text. The second one also separates the fragment.
        parse_request_uri(text)
        return _parse(text, *text.split("#", 1))
    except ValueError as problem:
        raise ValueError(f"URL parse error during conversion from string: {problem}") from None


def _parse(whole: str, text: str, fragment: str = "", *, is_request: bool = False) -> UrlValue:
    """Parses `text`, which is the URL without `fragment`. Error messages quote the `whole` URL."""

    def parse_error(problem: str) -> ValueError:
        return ValueError(f'parse "{format_for_error(whole)}": {problem}')

    if re.search(r"[\x00-\x1f\x7f]", text):
        raise parse_error("net/url: invalid control character in URL")
    if not text or text.startswith(":"):
        raise parse_error("missing protocol scheme" if text else "empty url")
    scheme_match = _SCHEME.match(text)
    scheme = scheme_match[0] if scheme_match else ""
    path, _, query = text[len(scheme) :].partition("?")
    scheme = scheme[:-1].lower()
    authority = ""
    if not path.startswith("/") and text != "*":
        if not scheme:
            raise parse_error("invalid URI for request")
        return UrlValue(scheme, query=query, rest=f"{path}#{fragment}")
    if path.startswith("//") and (scheme or not (is_request or path.startswith("///"))):
        authority, slash, path = path[2:].partition("/")
        path = slash + path
    user, _, host = authority.rpartition("@")
    if host.startswith("["):
        hostname, bracket, port = host[1:].rpartition("]")
        if not bracket:
            raise parse_error("missing ']' in host")
    else:
        port_start = host.rfind(":") if ":" in host else len(host)
        hostname = host[:port_start]
        port = host[port_start:]
    if not re.fullmatch(r"(:[0-9]*+)?", port):
        raise parse_error(f'invalid port "{format_for_error(port)}" after host')
    if match := _BAD_HOST_CHARACTER.search(host):
        raise parse_error(f'invalid character "{match[0]}" in host name')
    if not _USER.fullmatch(user):
        raise parse_error("net/url: invalid userinfo")
    if match := _BAD_HOST_ESCAPE.search(host) or _BAD_ESCAPE.search(f"{user}\n{path}\n{fragment}"):
        raise parse_error(f'invalid URL escape "{match[0]}"')
    return UrlValue(scheme, user, unquote(hostname), unquote(host), port[1:], path, query, fragment)


def _escaped_path(run: EvalRun, url: UrlValue) -> str:
    run.charge_work(_WORK_PER_CALL + len(url.path))
    return url.path if _ESCAPED_PATH.fullmatch(url.path) else quote(utf8(unquote(url.path)), "$&+,/:;=@")


def _query(run: EvalRun, url: UrlValue) -> dict[str, list[str]]:
    run.charge_work(_WORK_PER_CALL + len(url.query))
    parameters: dict[str, list[str]] = {}
    for pair in url.query.split("&"):
        if pair and ";" not in pair and not _BAD_ESCAPE.search(pair):
            key, _, value = pair.partition("=")
            parameters.setdefault(unquote_plus(key), []).append(unquote_plus(value))
    return parameters


OVERLOADS: Final = (
    function("url", (STRING,), URL, as_cel_parser(_parse_url), first_argument_scan_cost),
    function("isURL", (STRING,), BOOL, as_cel_predicate(parse_request_uri)),
    method("getScheme", (URL,), STRING, lambda _, url: url.scheme),
    method("getHost", (URL,), STRING, lambda _, url: url.host),
    method("getHostname", (URL,), STRING, lambda _, url: url.hostname),
    method("getPort", (URL,), STRING, lambda _, url: url.port),
    method("getEscapedPath", (URL,), STRING, _escaped_path),
    method("getQuery", (URL,), map_of(STRING, list_of(STRING)), _query),
)
