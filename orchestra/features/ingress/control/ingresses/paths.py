"""Decides which requests a path of an Ingress matches, with what precedence, and how they are rewritten.

Kubernetes specifies the path types Exact and Prefix. The rest is up to the controller:

- A path of the type ImplementationSpecific is a text prefix, so /a also matches /ab. For the class "nginx"
  it is a Prefix, as in ingress-nginx.
- With use-regex or rewrite-target, the host's paths are patterns (regular expressions). A pattern has to
  match the beginning of the request's path, ignoring case, and the longest pattern is tried first.

An Ingress of the class "traefik" follows Traefik instead.
"""

import re
from enum import Enum, auto
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.features.ingress.control.ingresses.problems import Warn
from orchestra.features.ingress.control.route_table import Precedence
from orchestra.features.ingress.model.annotations.pcre_patterns import check_pcre
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.path_patterns import (
    escape_pattern,
    literal_prefix,
    pattern_for_prefix,
    printable_prefix,
)
from orchestra.objects.cel.patterns import PatternError
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes

PATH_LENGTH_MAX: Final = 1024
# The limits of one pattern and of all patterns of an Ingress, in RE2's instructions. Each instruction takes
# half a microsecond to compile, and a usual pattern has fifty.
_PATTERN_INSTRUCTIONS_MAX: Final = 10_000
_INSTRUCTIONS_MAX: Final = 1_000_000
_REGEX_METACHARACTER: Final = re.compile(r"[\\\[\](){}*+?|^$]")
# A rewrite-target that a `PathChange` can express, so that agents without `Rule.rewrites` serve it too.
_PLAIN_TARGET: Final = re.compile(r"(?:/|\$[1-9])(?:[A-Za-z0-9._~!&'()*+,;=:@%/-]|\$[1-9])*")


class PathKind(Enum):
    """How a path is compared with that of a request."""

    EXACT = auto()
    # Whole segments.
    PREFIX = auto()
    TEXT_PREFIX = auto()
    # A pattern as in ingress-nginx.
    PATTERN = auto()
    # Traefik's PathRegexp, which is case-sensitive and may match anywhere in the path.
    TRAEFIK_PATTERN = auto()


# Traefik's name for each kind of path.
_TRAEFIK_MATCHERS: Final = {
    PathKind.EXACT: "Path",
    PathKind.TEXT_PREFIX: "PathPrefix",
    PathKind.TRAEFIK_PATTERN: "PathRegexp",
}


class PathMatch(NamedTuple):
    """The match of one routing rule."""

    match: routes.Match
    # None for the usual order: exact paths first, and then the longest prefix.
    precedence: Precedence | None = None
    # The path is invalid, and `match` covers all requests that it might have been meant for. These get an
    # error. Otherwise they would go to the next rule, and so perhaps to another application.
    is_widened: bool = False


def asks_for_patterns(path: networking.HTTPIngressPath, settings: IngressSettings) -> bool:
    """Whether this path, with its Ingress's annotations, turns the paths of its host into patterns."""
    return settings.use_regex or settings.rewrite_target not in ("", path.path or "/")


def path_kind(path: networking.HTTPIngressPath, settings: IngressSettings, *, has_patterns: bool) -> PathKind:
    """Returns how a path matches. `has_patterns` tells whether the paths of its host are patterns."""
    if settings.ingress_class == "traefik" and not asks_for_patterns(path, settings):
        if path.pathType == "ImplementationSpecific":
            return next(kind for kind, name in _TRAEFIK_MATCHERS.items() if name == settings.path_matcher)
        return PathKind.EXACT if path.pathType == "Exact" else PathKind.TEXT_PREFIX
    # ingress-nginx makes even an exact path a pattern, contrary to Kubernetes' specification.
    if path.pathType == "Exact" and not (has_patterns and settings.ingress_class == "nginx"):
        return PathKind.EXACT
    if path.path in ("", "/"):
        return PathKind.PREFIX
    if has_patterns:
        return PathKind.PATTERN
    return PathKind.PREFIX if _is_prefix(path, settings) or path.path.endswith("/*") else PathKind.TEXT_PREFIX


def _is_prefix(path: networking.HTTPIngressPath, settings: IngressSettings) -> bool:
    """Whether a path has the type Prefix, or its controller gives it that type."""
    if path.pathType == "ImplementationSpecific":
        return settings.ingress_class == "nginx"
    return path.pathType != "Exact"


def prefix_of(path: networking.HTTPIngressPath) -> str:
    """Returns the prefix for a path of the kind PREFIX."""
    # Helm charts that are written for the ingress controllers of clouds end a prefix with "/*".
    return path.path.removesuffix("/*") if path.pathType == "ImplementationSpecific" else path.path


class PathTranslator:
    """Translates the paths of one Ingress, and limits the total size of its patterns."""

    def __init__(self, settings: IngressSettings, warn: Warn) -> None:
        self._settings = settings
        self._warn = warn
        # The RE2 instructions of the patterns compiled so far.
        self._instructions = 0

    def matches(self, host: str, path: networking.HTTPIngressPath, kind: PathKind) -> list[PathMatch]:
        """Returns the matches for a path of a host. It warns about an invalid path."""
        text = path.path
        if len(text) > PATH_LENGTH_MAX or not text.isprintable() or " " in text:
            why = f"has a space, a control character, or more than {PATH_LENGTH_MAX} characters"
            self._warn("InvalidPath", f"The path {text[:64]!r} answers 503: it {why}")
            return [_widened(text[: PATH_LENGTH_MAX + 1], kind)]
        if kind is PathKind.PATTERN:
            return self._pattern_matches(path)
        if kind is PathKind.TRAEFIK_PATTERN:
            if why := self._why_invalid(text):
                self._warn("InvalidPath", f'The path "{text[:64]}" answers 503: {why}')
                return [_widened(text, kind)]
            match = routes.Match(type=routes.Match.PATTERN, value=f"(?s:.*?)(?:{text})(?s:.*)")
        elif kind is PathKind.EXACT:
            match = routes.Match(type=routes.Match.EXACT, value=text or "/")
        elif kind is PathKind.TEXT_PREFIX and text not in ("", "/"):
            match = routes.Match(value=text, is_text=True)
        else:
            match = routes.Match(value=prefix_of(path).rstrip("/"))
        return [PathMatch(match, traefik_precedence(host, text, kind, self._settings))]

    def _pattern_matches(self, path: networking.HTTPIngressPath) -> list[PathMatch]:
        text = path.path
        is_own_choice = asks_for_patterns(path, self._settings)
        is_nginx = self._settings.ingress_class == "nginx"
        # Except with the class "nginx", no other Ingress gives the characters of a prefix a special meaning.
        is_plain_text = path.pathType == "Prefix" and not is_own_choice and not is_nginx
        if _REGEX_METACHARACTER.search(text) and not is_plain_text:
            why = self._why_invalid(text)
            if not why:
                match = routes.Match(type=routes.Match.PATTERN, value=f"(?i)(?:{text})(?s:.*)")
                return [PathMatch(match, _pattern_precedence(text))]
            if is_own_choice:
                self._warn("InvalidPath", f'The path "{text[:64]}" answers 503: {why}')
                return [_widened(text, PathKind.PATTERN)]
            # Another Ingress has turned this host's paths into patterns, so this one was meant as plain text.
        # The proxy decodes a request's path and merges its slashes before it matches a pattern.
        decoded = re.sub(r"[/\\]+", "/", unquote(text))
        matches = [_literal_match(text, pattern_for_prefix(decoded))]
        if text.endswith("/") and not is_nginx:
            # By Kubernetes' specification, the prefix /a/ also matches /a. The other path types follow it.
            matches.append(_literal_match(text[:-1], f"(?i){escape_pattern(decoded[:-1])}"))
        elif not text.endswith("/") and _is_prefix(path, self._settings) and not is_own_choice:
            # ingress-nginx makes two locations of such a prefix, and the longer one ranks higher.
            matches.append(_literal_match(f"{text}/", pattern_for_prefix(f"{decoded}/")))
        return matches

    def _why_invalid(self, pattern: str) -> str:
        try:
            check_pcre(pattern, self._count_instructions)
        except PatternError as error:
            return str(error)
        return ""

    def _count_instructions(self, instructions: int) -> None:
        """Adds a pattern's cost to the total, and enforces the limits."""
        self._instructions += instructions
        if instructions > _PATTERN_INSTRUCTIONS_MAX:
            raise PatternError("the pattern is too complex")
        if self._instructions > _INSTRUCTIONS_MAX:
            raise PatternError("the patterns of this Ingress are too complex together")


def _literal_match(text: str, pattern: str) -> PathMatch:
    """Returns the match for a path without metacharacters, on a host whose paths are patterns."""
    return PathMatch(routes.Match(type=routes.Match.PATTERN, value=pattern), _pattern_precedence(text))


def _pattern_precedence(pattern: str) -> Precedence:
    """The longest pattern comes first, and in a tie the one that sorts last. A plain prefix wins a tie."""
    return Precedence(len(pattern), (2, *(255 - byte for byte in pattern.encode())))


def traefik_precedence(host: str, path: str, kind: PathKind, settings: IngressSettings) -> Precedence | None:
    """Returns the precedence of a path that ranks as in Traefik, and None for any other path.

    Traefik's priority is the length of its rule. It is shifted so that a prefix has its own length.
    """
    if settings.ingress_class != "traefik" or kind not in _TRAEFIK_MATCHERS:
        return None
    host_rule = f"Host(`{host}`) && " if host else ""
    priority = settings.priority or len(f"{host_rule}{_TRAEFIK_MATCHERS[kind]}(`{path}`)")
    length = priority - len(f"{host_rule}PathPrefix(``)")
    # For the other classes, the prefix "/" has the length 0. Both have to rank alike, so that the older wins.
    return Precedence(length if length > 1 else length - 1)


def _widened(text: str, kind: PathKind) -> PathMatch:
    if kind is PathKind.TRAEFIK_PATTERN:
        prefix = ""
    else:
        # The literal text at the start of a pattern. A plain path is cut at its first control character.
        prefix = literal_prefix(text) if kind is PathKind.PATTERN else printable_prefix(text)
    match = routes.Match(type=routes.Match.PATTERN, value=pattern_for_prefix(prefix))
    return PathMatch(match, _pattern_precedence(text), is_widened=True)


def add_rewrite(rule: routes.Rule, path: networking.HTTPIngressPath, settings: IngressSettings) -> None:
    """Applies rewrite-target, and an x-forwarded-prefix with groups, to the rule of a path."""
    is_pattern = rule.path.type == routes.Match.PATTERN
    pattern = f"^(?:{rule.path.value})" if is_pattern else ""
    target = settings.rewrite_target
    if settings.forwarded_prefix:
        # This rewrite leaves the request's path as it is.
        rewrite = rule.rewrites.add(pattern=pattern)
        rewrite.request_headers.add(name="X-Forwarded-Prefix", value=settings.forwarded_prefix)
    if settings.rewrite is None or target == (path.path or "/"):
        return
    if rule.rewrites or not _PLAIN_TARGET.fullmatch(target):
        rule.rewrites.add(pattern=pattern).MergeFrom(settings.rewrite)
    elif is_pattern and "$" in target:
        rule.filters.path.template = target
    else:
        rule.filters.path.whole = "/" + re.sub(r"\$[1-9]", "", target).removeprefix("/")
