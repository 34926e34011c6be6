"""The one form in which the paths of requests and of rules are compared, and changes of paths. Pure.

A path is compared as a server may read it: decoded, without dot segments, with one slash for any run of
slashes and backslashes. Only the bytes that a map cannot hold stay encoded. The backend gets the path as it
was sent, except that dot segments are resolved.
"""

import re
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.escaping import (
    Unservable,
    argument,
    bounded,
    literal,
    shown,
    whole_pattern,
    word,
)

# HAProxy's maps confuse keys that share more than 2,047 bytes. A key also has the host and the front.
_PATH_BYTES_MAX: Final = 1750
_KEPT_ENCODED: Final = re.compile(rb"[\x00-\x20#%?\x7f]")
_SLASH: Final = r"(?:[/\\]|%2[fF]|%5[cC])"
_DOT: Final = r"(?:\.|%2[eE])"
# Some servers read `..;` as `..`.
_DOT_SEGMENT: Final = word(rf"{_SLASH}{_DOT}{{1,2}}(?:{_SLASH}|;|$)")


def _replacing(pattern: str, replacement: str, flags: str = "") -> str:
    return f"regsub({argument(pattern)},{argument(replacement)}{',' if flags else ''}{flags})"


_MERGED: Final = "path," + _replacing(f"{_SLASH}++", "/", "g")
_COMPARED: Final = ",".join(
    (_MERGED, _replacing("%(?=[01].|2[035]|[37]f)", "%25", "gi"), "url_dec", _replacing("%3f", "%3F", "g"))
)

# Any other path is in the compared form already.
UNUSUAL_ACL: Final = "acl unusual var(txn.path) -m sub " + " ".join(map(word, ("%", "//", "/.", "\\", "#")))
_ENCODED_DOTS: Final = word(rf"/(?:%2[eE]{_DOT}?|\.%2[eE])(?:/|$)")
# Rules of a frontend, which leave the compared form in txn.path.
NORMALIZING: Final = (
    f"http-request deny deny_status 400 if unusual {{ path -m reg {word('#|%00|%(?![0-9a-fA-F]{2})')} }}",
    f"http-request set-path %[path,regsub(%2e,.,gi)] if unusual {{ path -m reg {_ENCODED_DOTS} }}",
    "http-request normalize-uri path-strip-dot if unusual",
    "http-request normalize-uri path-strip-dotdot full if unusual",
    f"http-request deny deny_status 400 if unusual {{ path -m reg {_DOT_SEGMENT} }}",
    "http-request unset-var(txn.to) if unusual",
    f"http-request set-var(txn.path) {word(_COMPARED)} if unusual",
)


def compared_form(match: routes.Match) -> str:
    """The exact path or the prefix of a rule. Bytes that are not UTF-8 are surrogates. Raises: Unservable."""
    path = re.sub(rb"[/\\]+", b"/", unquote_to_bytes(bounded(match.value, "the path")))
    if path[:1] not in (b"", b"/"):
        raise Unservable(f"the path {shown(match.value)} does not begin with a slash")
    path = _KEPT_ENCODED.sub(lambda found: b"%%%02X" % found[0][0], path)
    if len(path) > _PATH_BYTES_MAX:
        raise Unservable(f"the path {shown(match.value)} is longer than {_PATH_BYTES_MAX} bytes")
    if match.type == routes.Match.PREFIX:
        path = path.rstrip(b"/")
    return path.decode(errors="surrogateescape")


def changing(change: routes.PathChange, match: routes.Match) -> list[str]:
    """The rules of a backend that change a path which `match` has matched. Raises: Unservable."""
    how = change.WhichOneof("change")
    if how is None:
        return []
    path = quote(bounded(getattr(change, how), "the new path"), safe="/%:@!$&'()*+,;=")
    is_pattern = match.type == routes.Match.PATTERN
    if how == "template" and is_pattern:
        return _by_template(path, match.value)
    if how == "template":
        path = re.sub(r"\$[1-9]", "", path)
    path = path if path.startswith("/") else "/" + path
    if how != "prefix":
        return [f"http-request set-path {word(literal(path))}"]
    segments = 0 if is_pattern else compared_form(match).rstrip("/").count("/")
    prefix = path.rstrip("/")
    rest = (
        _replacing(f"^(?>{_SLASH}++.+?(?={_SLASH}|$)){{{segments}}}", ""),
        _replacing(f"^{_SLASH}" if prefix else f"^{_SLASH}*", "/"),
    )
    return [
        f"http-request set-var(txn.new) {word(','.join(('path', *rest)))}",
        f"http-request set-path {word(literal(prefix))}%[var(txn.new)]",
    ]


def _by_template(template: str, pattern: str) -> list[str]:
    """The groups keep the client's encoding, unless the pattern matches only the decoded path."""
    whole = whole_pattern(pattern)
    filled = _replacing(whole, re.sub(r"\$([1-9])", r"\\\1", template))
    encoded_again = f"var(txn.path),url_dec,{filled},url_enc,regsub(%2F,/,g)"
    return [
        f"acl as_sent {word(_MERGED)} -m reg -- {word(whole)}",
        f"http-request set-var(txn.new) {word(f'{_MERGED},{filled}')} if as_sent",
        f"http-request set-var(txn.new) {word(encoded_again)} unless as_sent",
        "http-request set-path %[var(txn.new),regsub(^/*,/)]",
        f"http-request deny deny_status 400 if {{ path -m reg {_DOT_SEGMENT} }}",
    ]
