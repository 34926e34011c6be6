"""Translates the directives of nginx and of its module headers-more that change headers.

The functions raise `SnippetError`.

Source: nginx's documentation of ngx_http_headers_module and ngx_http_proxy_module, and headers-more's README.
"""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.snippets.scope import Scope
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive
from orchestra.features.ingress.model.route_scripts import FORWARDING_HEADERS, INTERNAL_HEADER_PREFIX
from orchestra.pb import routes_v1_pb2 as routes

_NAME: Final = re.compile(r"[-!#%&'+.^_`|~0-9A-Za-z]{1,200}")
# These say where a message ends. Changing them could give one client another's response.
_FRAMING_HEADERS: Final = ("content-length", "transfer-encoding")
# The proxy sets these for each connection itself, which is all that nginx's usual lines for WebSockets do.
_CONNECTION_HEADERS: Final = ("connection", "upgrade", "keep-alive")
# `expires`, and `add_header` without `always`, apply only to these.
_SUCCESS_STATUSES: Final = (200, 201, 204, 206, 301, 302, 303, 304, 307, 308)
# The Cache-Control and the Expires header for the keywords of `expires`.
_FIXED_EXPIRIES: Final = {
    "epoch": ("no-cache", "Thu, 01 Jan 1970 00:00:01 GMT"),
    "max": ("max-age=315360000", "Thu, 31 Dec 2037 23:55:55 GMT"),
}
_DAY_MS: Final = 86_400_000
_UNIT_MS: Final = {
    "y": 365 * _DAY_MS,
    "M": 30 * _DAY_MS,
    "w": 7 * _DAY_MS,
    "d": _DAY_MS,
    "h": 3_600_000,
    "m": 60_000,
    "s": 1000,
    "": 1000,
    "ms": 1,
}
_DURATION_PART: Final = re.compile(r"([0-9]{1,10}+)(ms|[yMwdhms]|\Z) *")
_SECONDS_MAX: Final = 2**31 - 1


def parse_seconds(directive: Directive, text: str) -> int:
    """Parses a duration in nginx's syntax, such as `90` or `1h 30m`, and rounds it up to whole seconds."""
    if not text or _DURATION_PART.sub("", text):
        raise directive.error("The value has to be a time, such as 60s or 30d")
    milliseconds = sum(int(number) * _UNIT_MS[unit] for number, unit in _DURATION_PART.findall(text))
    return min((milliseconds + 999) // 1000, _SECONDS_MAX)


def is_managed(name: str) -> bool:
    """Whether the proxy manages a header itself, so that a directive for it has no effect."""
    return name.lower() in _CONNECTION_HEADERS


def checked_name(directive: Directive, name: str, *, may_be_prefix: bool = False) -> str:
    """Returns the name of a header that a snippet may change. With `may_be_prefix`, it may end with `*`."""
    stem = name.removesuffix("*") if may_be_prefix else name
    if not _NAME.fullmatch(stem):
        raise directive.error(f"{name[:64]!r} is not the name of a header")
    removes_internal = (
        "_input_" in directive.name and stem != name and INTERNAL_HEADER_PREFIX.startswith(stem.lower())
    )
    if removes_internal or stem.lower().startswith(INTERNAL_HEADER_PREFIX):
        raise directive.error(
            f"The headers {INTERNAL_HEADER_PREFIX}* are the proxy's own. Name other headers"
        )
    for framing in _FRAMING_HEADERS:
        if framing == stem.lower() or (stem != name and framing.startswith(stem.lower())):
            raise directive.error(f"The proxy sets the header {framing} itself. Remove this line")
    return name


def translate_add_header(directive: Directive, scope: Scope) -> list[routes.HeaderEdit]:
    """Translates `add_header`."""
    directive.expect_arguments(2, 3, "NAME VALUE [always]")
    name, value, *flags = directive.arguments
    if flags not in ([], ["always"]):
        raise directive.error("Only `always` may follow the value. Put a value with spaces into quotes")
    # The usual responses to CORS preflights have this line. The proxy's empty response has the header anyway.
    if is_managed(name) or (name.lower(), value) == ("content-length", "0"):
        return []
    edit = routes.HeaderEdit(
        operation=routes.HeaderEdit.ADD,
        name=checked_name(directive, name),
        value=_value(directive, scope, value),
        statuses=() if flags else _SUCCESS_STATUSES,
    )
    return [edit]


def translate_hide_header(directive: Directive) -> list[routes.HeaderEdit]:
    """Translates `proxy_hide_header`."""
    directive.expect_arguments(1, 1, "NAME")
    name = checked_name(directive, directive.arguments[0])
    return [] if is_managed(name) else [routes.HeaderEdit(operation=routes.HeaderEdit.HIDE, name=name)]


def translate_set_header(directive: Directive, scope: Scope) -> list[routes.HeaderEdit]:
    """Translates `proxy_set_header`."""
    directive.expect_arguments(2, 2, "NAME VALUE")
    name, value = directive.arguments
    if is_managed(name):
        return []
    return [routes.HeaderEdit(name=checked_name(directive, name), value=_value(directive, scope, value))]


def translate_more_headers(directive: Directive, scope: Scope) -> list[routes.HeaderEdit]:
    """Translates `more_set_headers`, `more_clear_headers`, and their variants for the request ("input")."""
    options: dict[str, list[str]] = {"-s": [], "-t": []}
    headers = []
    words = iter(directive.arguments)
    for word in words:
        if not word.startswith("-"):
            headers.append(word)
        elif word in options and "_input_" not in directive.name:
            options[word] += next(words, "").split()
        else:
            raise directive.error(f"The option {word[:20]!r} is not supported here. Use an `if` instead")
    if not headers:
        raise directive.error("It needs a header")
    if len(options["-s"]) > 20 or not all(re.fullmatch("[1-5][0-9][0-9]", each) for each in options["-s"]):
        raise directive.error("The option -s needs up to 20 statuses, such as '404 500'")
    media_type = re.compile(r"[-+.\w]{1,60}/[-+.\w]{1,100}", re.ASCII)
    if len(options["-t"]) > 10 or not all(media_type.fullmatch(each) for each in options["-t"]):
        raise directive.error("The option -t needs up to 10 media types, such as 'text/html text/css'")
    edits = []
    for header in headers:
        name, _, value = header.partition(":")
        name = name.strip()
        value = "" if "_clear_" in directive.name else value.strip()
        # In ingress-nginx, this removes only the client's header, which the proxy replaces anyway.
        clears_forged = "_input_" in directive.name and not value and name.lower() in FORWARDING_HEADERS
        if not is_managed(name) and not clears_forged and (name.lower(), value) != ("content-length", "0"):
            edit = routes.HeaderEdit(
                name=checked_name(directive, name, may_be_prefix=not value),
                value=_value(directive, scope, value),
                statuses=map(int, options["-s"]),
                media_types=options["-t"],
            )
            edits.append(edit)
    return edits


def translate_expires(directive: Directive) -> list[routes.HeaderEdit]:
    """Translates `expires`, which sets the headers Cache-Control and Expires."""
    if len(directive.arguments) != 1 or directive.arguments[0].startswith(("@", "$")):
        raise directive.error(
            "Only a fixed time, epoch, max and off are supported. Use `add_header Cache-Control`"
        )
    time = directive.arguments[0]
    if time == "off":
        return []
    if time in _FIXED_EXPIRIES:
        cache_control, expires = _FIXED_EXPIRIES[time]
    else:
        seconds = parse_seconds(directive, time.lstrip("+-"))
        is_past = time.startswith("-") and seconds > 0
        cache_control = "no-cache" if is_past else f"max-age={seconds}"
        expires = f"${{date_{'minus' if is_past else 'plus'}_{seconds}}}"
    return [
        routes.HeaderEdit(name="Expires", value=expires, statuses=_SUCCESS_STATUSES),
        routes.HeaderEdit(name="Cache-Control", value=cache_control, statuses=_SUCCESS_STATUSES),
    ]


def _value(directive: Directive, scope: Scope, text: str) -> str:
    # A long Content-Security-Policy is often written on several lines, which HTTP/1.1 reads as one.
    return scope.single_line_template(directive, re.sub(r"\r?\n[ \t]*", " ", text).strip(" \t"))
