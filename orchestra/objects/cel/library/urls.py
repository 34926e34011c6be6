"""URLs as Go's net/url reads them: absolute ones, and absolute paths."""

import re
from typing import Final
from urllib.parse import quote, unquote, unquote_plus

from orchestra.base.records import dataclass
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.library.costs import parsable, parsing, reading_first
from orchestra.objects.cel.library.overloads import function, method
from orchestra.objects.cel.types import BOOL, STRING, list_of, map_of, object_type
from orchestra.objects.cel.values import Opaque, shown, utf8

URL: Final = object_type("kubernetes.URL", {})

_SCHEME: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*+:")
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2}).{0,2}")
# A host may escape only bytes beyond ASCII, and the percent sign before a zone.
_BAD_HOST_ESCAPE: Final = re.compile(r"%(?!25|[89A-Fa-f][0-9A-Fa-f]).{0,2}")
_BAD_HOST_CHARACTER: Final = re.compile(r"[ #/?@\\^`{|}]")
_USER: Final = re.compile(r"[-A-Za-z0-9._:~!$&'()*+,;=%@]*+")
_ESCAPED_PATH: Final = re.compile(r"[-A-Za-z0-9._~!$&'()*+,;=:@\[\]%/]*+")


@dataclass(frozen=True, slots=True)
class Url(Opaque):
    """A URL's parts. The path and the query are as they were written."""

    type_name = URL.name
    scheme: str
    user: str = ""
    hostname: str = ""
    host: str = ""
    port: str = ""
    path: str = ""
    query: str = ""
    rest: str = ""


def request_uri(text: str) -> Url:
    """Parses what could stand in an HTTP request. Raises: ValueError."""
    return _parsed(text, text, is_request=True)


def _url(text: str) -> Url:
    try:
        request_uri(text)
        return _parsed(text, *text.split("#", 1))
    except ValueError as problem:
        raise ValueError(f"URL parse error during conversion from string: {problem}") from None


def _parsed(whole: str, text: str, fragment: str = "", *, is_request: bool = False) -> Url:
    def refused(problem: str) -> ValueError:
        return ValueError(f'parse "{shown(whole)}": {problem}')

    if re.search(r"[\x00-\x1f\x7f]", text):
        raise refused("net/url: invalid control character in URL")
    if not text or text.startswith(":"):
        raise refused("missing protocol scheme" if text else "empty url")
    scheme = found[0] if (found := _SCHEME.match(text)) else ""
    path, _, query = text[len(scheme) :].partition("?")
    scheme = scheme[:-1].lower()
    authority = ""
    if not path.startswith("/") and text != "*":
        if not scheme:
            raise refused("invalid URI for request")
        return Url(scheme, query=query, rest=f"{path}#{fragment}")
    if path.startswith("//") and (scheme or not (is_request or path.startswith("///"))):
        authority, slash, path = path[2:].partition("/")
        path = slash + path
    user, _, host = authority.rpartition("@")
    if host.startswith("["):
        hostname, bracket, port = host[1:].rpartition("]")
        if not bracket:
            raise refused("missing ']' in host")
    else:
        hostname, port = (host[: host.rfind(":")], host[host.rfind(":") :]) if ":" in host else (host, "")
    if not re.fullmatch(r"(:[0-9]*+)?", port):
        raise refused(f'invalid port "{shown(port)}" after host')
    if found := _BAD_HOST_CHARACTER.search(host):
        raise refused(f'invalid character "{found[0]}" in host name')
    if not _USER.fullmatch(user):
        raise refused("net/url: invalid userinfo")
    if found := _BAD_HOST_ESCAPE.search(host) or _BAD_ESCAPE.search(f"{user}\n{path}\n{fragment}"):
        raise refused(f'invalid URL escape "{found[0]}"')
    return Url(scheme, user, unquote(hostname), unquote(host), port[1:], path, query, fragment)


def _escaped_path(run: Run, url: Url) -> str:
    run.work(8 + len(url.path))
    return url.path if _ESCAPED_PATH.fullmatch(url.path) else quote(utf8(unquote(url.path)), "$&+,/:;=@")


def _query(run: Run, url: Url) -> dict[str, list[str]]:
    run.work(8 + len(url.query))
    found: dict[str, list[str]] = {}
    for pair in url.query.split("&"):
        if pair and ";" not in pair and not _BAD_ESCAPE.search(pair):
            key, _, value = pair.partition("=")
            found.setdefault(unquote_plus(key), []).append(unquote_plus(value))
    return found


OVERLOADS: Final = (
    function("url", (STRING,), URL, parsing(_url), reading_first),
    function("isURL", (STRING,), BOOL, parsable(request_uri)),
    method("getScheme", (URL,), STRING, lambda _, url: url.scheme),
    method("getHost", (URL,), STRING, lambda _, url: url.host),
    method("getHostname", (URL,), STRING, lambda _, url: url.hostname),
    method("getPort", (URL,), STRING, lambda _, url: url.port),
    method("getEscapedPath", (URL,), STRING, _escaped_path),
    method("getQuery", (URL,), map_of(STRING, list_of(STRING)), _query),
)
