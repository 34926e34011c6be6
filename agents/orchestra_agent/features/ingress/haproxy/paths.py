"""Normalizes URL paths for matching in the ingress proxy, and compiles path rewrites into HAProxy rules.

HAProxy normalizes the path of a request by `NORMALIZATION_RULES`, and `normalized_path` does the same for the
path of an Ingress or a Gateway API route. A path is compared as a backend might interpret it:
percent-decoded, without dot segments, and with one slash for any run of slashes and backslashes. Only the
bytes that a HAProxy map cannot hold stay encoded. The backend gets the path as it was sent, except that dot
segments are resolved.

A "routing rule" is a `routes.Rule`. All other "rules" here are lines of HAProxy's configuration.
"""

import re
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    anchored_pattern,
    checked_text,
    escape_format,
    escape_word,
    quote_argument,
    quote_for_message,
)

# Routes are looked up in HAProxy maps, whose keys are reliable only up to 2,047 bytes. This limit leaves room
# for the listening port and the host, which are also part of a key.
_PATH_BYTES_MAX: Final = 1750
# The bytes that stay percent-encoded in a normalized path.
_KEPT_ENCODED: Final = re.compile(rb"[\x00-\x20#%?\x7f]")
_SLASH: Final = r"(?:[/\\]|%2[fF]|%5[cC])"
_DOT: Final = r"(?:\.|%2[eE])"
# Some servers read `..;` as `..`.
DOT_SEGMENT: Final = escape_word(rf"{_SLASH}{_DOT}{{1,2}}(?:{_SLASH}|;|$)")


def regsub(pattern: str, replacement: str, flags: str = "") -> str:
    """Returns HAProxy's converter that replaces matches of a regular expression."""
    return f"regsub({quote_argument(pattern)},{quote_argument(replacement)}{',' if flags else ''}{flags})"


_MERGE_SLASHES: Final = regsub(f"{_SLASH}++", "/", "g")
# A sample expression for the request's path with each run of slashes merged.
MERGED_PATH: Final = f"path,{_MERGE_SLASHES}"
# The converters that normalize a path. To keep the bytes of _KEPT_ENCODED encoded, they first turn, for
# example, "%20" into "%2520", which `url_dec` decodes to "%20". The last step turns "%3f" into "%3F", because
# `normalized_path` writes escapes in upper case.
NORMALIZING_CONVERTERS: Final = ",".join(
    (_MERGE_SLASHES, regsub("%(?=[01].|2[035]|[37]f)", "%25", "gi"), "url_dec", regsub("%3f", "%3F", "g"))
)

# Matches the paths that may need normalization. All other paths are already normalized. When HAProxy's
# frontend evaluates this, the variable txn.path still holds the raw path.
UNUSUAL_ACL: Final = "acl unusual var(txn.path) -m sub " + " ".join(
    map(escape_word, ("%", "//", "/.", "\\", "#"))
)
# A fragment, an encoded null byte, or a percent sign that starts no valid escape.
_MALFORMED: Final = escape_word("#|%00|%(?![0-9a-fA-F]{2})")
# A segment `.` or `..` in which at least one dot is percent-encoded.
_ENCODED_DOTS: Final = escape_word(rf"/(?:%2[eE]{_DOT}?|\.%2[eE])(?:/|$)")
# The frontend rules that reject ambiguous paths, and store the normalized path in txn.path. By then the
# frontend has looked up a route for the raw path, and stored it in the variable txn.to. These rules unset
# that variable, so that the frontend repeats the look-up with the normalized path.
NORMALIZATION_RULES: Final = (
    f"http-request deny deny_status 400 if unusual {{ path -m reg {_MALFORMED} }}",
    f"http-request set-path %[path,regsub(%2e,.,gi)] if unusual {{ path -m reg {_ENCODED_DOTS} }}",
    "http-request normalize-uri path-strip-dot if unusual",
    "http-request normalize-uri path-strip-dotdot full if unusual",
    f"http-request deny deny_status 400 if unusual {{ path -m reg {DOT_SEGMENT} }}",
    "http-request unset-var(txn.to) if unusual",
    f"http-request set-var(txn.path) path,{escape_word(NORMALIZING_CONVERTERS)} if unusual",
)


def normalized_path(match: routes.Match) -> str:
    """Returns a routing rule's exact path or prefix in normalized form. Raises: UnservableRule.

    Bytes that are not valid UTF-8 are returned as surrogates.
    """
    path = re.sub(rb"[/\\]+", b"/", unquote_to_bytes(checked_text(match.value, what="the path")))
    if path[:1] not in (b"", b"/"):
        raise UnservableRule(f"the path {quote_for_message(match.value)} does not begin with a slash")
    path = _KEPT_ENCODED.sub(lambda found: b"%%%02X" % found[0][0], path)
    if len(path) > _PATH_BYTES_MAX:
        raise UnservableRule(
            f"the path {quote_for_message(match.value)} is longer than {_PATH_BYTES_MAX} bytes"
        )
    if match.type == routes.Match.PREFIX and not match.is_text:
        path = path.rstrip(b"/")
    return path.decode(errors="surrogateescape")


def path_rewrite_rules(change: routes.PathChange, match: routes.Match) -> list[str]:
    """Returns the backend rules that rewrite a path which `match` has matched. Raises: UnservableRule."""
    # "prefix" replaces only the matched prefix, and "template" may refer to the pattern's groups as $1 to $9.
    # "whole" is a fixed new path.
    how = change.WhichOneof("change")
    if how is None:
        return []
    path = quote(checked_text(getattr(change, how), what="the new path"), safe="/%:@!$&'()*+,;=")
    is_pattern = match.type == routes.Match.PATTERN
    if how == "template" and is_pattern:
        return _template_rules(path, match.value)
    if how == "template":
        # Without a pattern there are no groups, so references to them become empty.
        path = re.sub(r"\$[1-9]", "", path)
    path = path if path.startswith("/") else "/" + path
    if how != "prefix":
        return [f"http-request set-path {escape_word(escape_format(path))}"]
    segments = max(change.prefix_segments, 0) if is_pattern else normalized_path(match).rstrip("/").count("/")
    prefix = path.rstrip("/")
    # The first converter removes the matched segments. The second turns the slash that begins the rest, which
    # may be encoded, into "/". If the new prefix is empty, it also ensures exactly one leading slash.
    rest = (
        regsub(f"^(?>{_SLASH}++.+?(?={_SLASH}|$)){{{segments}}}", ""),
        regsub(f"^{_SLASH}" if prefix else f"^{_SLASH}*", "/"),
    )
    return [
        f"http-request set-var(txn.new) {escape_word(','.join(('path', *rest)))}",
        f"http-request set-path {escape_word(escape_format(prefix))}%[var(txn.new)]",
    ]


def _template_rules(template: str, pattern: str) -> list[str]:
    """Returns the rules that replace the path by a template, in which $1 to $9 are the pattern's groups.

    The pattern is first tried on the path as the client has encoded it, so that `/a/(.*)` captures `x%2Cy`
    from `/a/x%2Cy`. If it does not match, it is applied to the decoded path, and the result is encoded again.
    """
    anchored = anchored_pattern(pattern)
    substitution = regsub(anchored, re.sub(r"\$([1-9])", r"\\\1", template))
    encoded_again = f"var(txn.path),url_dec,{substitution},url_enc,regsub(%2F,/,g)"
    return [
        f"acl as_sent {escape_word(MERGED_PATH)} -m reg -- {escape_word(anchored)}",
        f"http-request set-var(txn.new) {escape_word(f'{MERGED_PATH},{substitution}')} if as_sent",
        f"http-request set-var(txn.new) {escape_word(encoded_again)} unless as_sent",
        "http-request set-path %[var(txn.new),regsub(^/*,/)]",
        f"http-request deny deny_status 400 if {{ path -m reg {DOT_SEGMENT} }}",
    ]
