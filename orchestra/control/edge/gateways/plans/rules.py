"""Compiles the rules of an HTTPRoute or a GRPCRoute into those of the model."""

import re
from collections.abc import Iterable
from typing import Final

from orchestra.control.edge.gateways.plans.inputs import (
    GRPC_ROUTE,
    RESOLVED,
    Facts,
    Given,
    Json,
    Ref,
    Unresolved,
)
from orchestra.control.edge.gateways.plans.patterns import INSTRUCTIONS_MAX
from orchestra.control.edge.route_table import BACKEND_PROTOCOLS, HOST_BYTES_MAX, RankedRule, rank_rule
from orchestra.objects.cel.patterns import PatternError, compile_pattern
from orchestra.objects.network.path_patterns import literal_prefix, pattern_for_prefix
from orchestra.objects.times import parse_duration_ns
from orchestra.pb import routes_v1_pb2 as routes

# What the patterns of one route may cost, in RE2's instructions. Compiling these takes about 30 ms.
_PATH_TYPES: Final = {
    "PathPrefix": routes.Match.PREFIX,
    "Exact": routes.Match.EXACT,
    "RegularExpression": routes.Match.PATTERN,
}
# Fields of the experimental channel.
_UNSUPPORTED_FIELDS: Final = ("retry", "sessionPersistence")
_ANY_SEGMENT: Final = "[^/]+"


class _Unsupported(Exception):
    """A rule cannot be served as it is written. The text says why."""


class TooLarge(Exception):
    """A route is beyond a limit. The text says which."""


class RouteRules:
    """The compiled rules of a route. Raises: TooLarge.

    A rule that cannot be served answers 500, so that its requests do not reach the backend of another rule.
    """

    def __init__(self, route: Given, facts: Facts) -> None:
        self._ref = route.ref
        self._facts = facts
        self._is_grpc = route.ref.kind == GRPC_ROUTE
        self._instructions = 0
        # Why a pattern of the rule that is being read is invalid, or "".
        self._pattern_error = ""
        self.rules: list[RankedRule] = []
        # How many bytes the rules have.
        self.size = 0
        self.resolved = RESOLVED
        # For each rule that is not served, its place and why.
        self.dropped: list[str] = []
        given = route.spec.get("rules", ())
        for index, rule in enumerate(given):
            try:
                self._add(rule)
            except _Unsupported as error:
                self.dropped.append(f"spec.rules[{index}]: {error}")
        self.are_all_dropped = bool(given) and len(self.dropped) == len(given)

    def _add(self, given: Json) -> None:
        read = self._grpc_match if self._is_grpc else self._http_match
        self._pattern_error = ""
        asked = given.get("matches") or [{}]
        matches = [read(each) for each in asked]
        if self._pattern_error:
            for match, original in zip(matches, asked, strict=True):
                self._keep([match], routes.Rule(), widens=original.get("path", {}).get("value", ""))
            raise _Unsupported(self._pattern_error)
        try:
            action = self._action(given, all(each.path.type == routes.Match.PREFIX for each in matches))
        except Unresolved as error:
            self._note(error)
            action = routes.Rule()
        except _Unsupported:
            self._keep(matches, routes.Rule())
            raise
        self._keep(matches, action)

    def _keep(self, matches: Iterable[routes.Rule], action: routes.Rule, widens: str | None = None) -> None:
        action.source = str(self._ref)
        action.grpc = self._is_grpc
        for rule in matches:
            rule.MergeFrom(action)
            self.rules.append(rank_rule(rule, widens=widens))
            self.size += len(self.rules[-1].encoded)
            if self.size > HOST_BYTES_MAX:
                raise TooLarge(f"With a copy for each match, its rules have more than {HOST_BYTES_MAX} bytes")

    def _note(self, error: Unresolved) -> None:
        if self.resolved.holds:
            self.resolved = error.verdict

    def _http_match(self, given: Json) -> routes.Rule:
        path = given.get("path", {})
        kind = _PATH_TYPES[path.get("type", "PathPrefix")]
        value = path.get("value", "/")
        return routes.Rule(
            path=self._match(kind, value.rstrip("/") if kind == routes.Match.PREFIX else value),
            method=given.get("method", ""),
            headers=self._named(given.get("headers", ()), ignores_case=True),
            query_parameters=self._named(given.get("queryParams", ()), ignores_case=False),
        )

    def _grpc_match(self, given: Json) -> routes.Rule:
        asked = given.get("method", {})
        service = asked.get("service", "")
        method = asked.get("method", "")
        if asked.get("type") == "RegularExpression":
            path = self._match(routes.Match.PATTERN, f"/{self._segment(service)}/{self._segment(method)}")
        elif not method:
            path = self._match(routes.Match.PREFIX, service and f"/{service.removeprefix('.')}")
        elif service:
            path = self._match(routes.Match.EXACT, f"/{service.removeprefix('.')}/{method}")
        else:
            path = self._match(routes.Match.PATTERN, f"/{_ANY_SEGMENT}/{re.escape(method)}")
        return routes.Rule(path=path, headers=self._named(given.get("headers", ()), ignores_case=True))

    def _segment(self, pattern: str) -> str:
        """The pattern of a gRPC service or method as a part of the path's, where anchors would not match."""
        if not pattern or not self._is_valid(pattern):
            return _ANY_SEGMENT
        return f"(?:{pattern.removeprefix('^').removesuffix('$')})"

    def _named(self, given: Iterable[Json], *, ignores_case: bool) -> list[routes.Match]:
        """Only the first match of a name counts. They are sorted, so that equal sets of them are equal."""
        first: dict[str, Json] = {}
        for each in given:
            first.setdefault(each["name"].lower() if ignores_case else each["name"], each)
        return [
            self._match(_PATH_TYPES[each.get("type", "Exact")], each["value"], name)
            for name, each in sorted(first.items())
        ]

    def _match(self, kind: "routes.Match.Type.ValueType", value: str, name: str = "") -> routes.Match:
        """An invalid pattern becomes one for all that it may have matched, so that those requests fail."""
        if kind == routes.Match.PATTERN and not self._is_valid(value):
            value = pattern_for_prefix(literal_prefix(value))
        return routes.Match(type=kind, name=name, value=value)

    def _is_valid(self, pattern: str) -> bool:
        """Whether a pattern compiles. Notes the rule's first error."""
        try:
            compile_pattern(pattern, self._spend, is_searched=False)
        except PatternError as error:
            self._pattern_error = self._pattern_error or str(error)
            return False
        return True

    def _spend(self, instructions: int) -> None:
        self._instructions += instructions
        if self._instructions > INSTRUCTIONS_MAX:
            raise TooLarge(f"Its patterns compile to more than {INSTRUCTIONS_MAX} instructions")

    def _action(self, given: Json, has_prefix: bool) -> routes.Rule:
        """A rule without its matches. Raises: _Unsupported, Unresolved."""
        rule = routes.Rule(timeout_ms=_timeout_ms(given.get("timeouts", {})))
        _apply_filters(given, rule, has_prefix)
        for name in _UNSUPPORTED_FIELDS:
            if name in given:
                raise _Unsupported(f"{name} is not supported")
        for each in () if rule.HasField("redirect") else given.get("backendRefs", ()):
            try:
                backend = self._backend(each)
                _apply_filters(each, backend, has_prefix)
            except Unresolved as error:
                self._note(error)
                backend = routes.Backend()
            backend.weight = each.get("weight", 1)
            if backend.weight:
                rule.backends.append(backend)
        return rule

    def _backend(self, given: Json) -> routes.Backend:
        namespace = given.get("namespace") or self._ref.namespace
        name = given["name"]
        group = given.get("group", "")
        kind = given.get("kind", "Service")
        number = given.get("port", 0)
        if (group, kind) != ("", "Service"):
            raise Unresolved("InvalidKind", f'The backend "{name}" is a {kind}: only Services are supported')
        self._facts.check_grant(self._ref, Ref(kind, namespace, name))
        service = self._facts.backend(namespace, name)
        ports = {each.protocol: each for each in service.spec.ports if each.port == number}
        if (port := ports.get("TCP")) is None:
            reason = "UnsupportedProtocol" if ports else "BackendNotFound"
            raise Unresolved(reason, f'The Service "{name}" has no TCP port {number}')
        if self._facts.has_tls_policy(namespace, name, port.name):
            message = f'The Service "{name}" has a BackendTLSPolicy, but the proxy cannot verify a backend'
            raise Unresolved("UnsupportedProtocol", message)
        usual = routes.Backend.H2C if self._is_grpc else routes.Backend.HTTP
        protocol = BACKEND_PROTOCOLS.get(port.appProtocol.lower(), usual)
        return routes.Backend(namespace=namespace, service=name, port=number, protocol=protocol)


def _timeout_ms(timeouts: Json) -> int:
    """The proxy sends a request to a backend once, so the shorter of the two time-outs decides."""
    given = [parse_duration_ns(text) // 1_000_000 for text in timeouts.values()]
    return min(filter(None, given), default=-1) if given else 0


def _apply_filters(given: Json, target: routes.Rule | routes.Backend, has_prefix: bool) -> None:
    """Puts the filters of a rule or of a backend into its message.

    Raises: Unresolved for a filter that may guard the backend, and else _Unsupported.
    """
    unsupported = []
    for each in given.get("filters", ()):
        kind = each["type"]
        if kind == "RequestHeaderModifier":
            _change_headers(each["requestHeaderModifier"], target.filters.request_headers)
        elif kind == "ResponseHeaderModifier":
            _change_headers(each["responseHeaderModifier"], target.filters.response_headers)
        elif kind == "URLRewrite":
            target.filters.host = each["urlRewrite"].get("hostname", "")
            _change_path(each["urlRewrite"], target.filters.path, has_prefix)
        elif kind == "RequestRedirect" and isinstance(target, routes.Rule):
            asked = each["requestRedirect"]
            redirect = target.redirect
            redirect.status, redirect.port = asked.get("statusCode", 302), asked.get("port", 0)
            redirect.scheme, redirect.host = asked.get("scheme", ""), asked.get("hostname", "")
            _change_path(asked, redirect.path, has_prefix)
        elif kind in ("RequestMirror", "CORS", "RequestRedirect"):
            unsupported.append(kind)
        else:
            named = each.get("extensionRef", {}).get("kind", kind)
            raise Unresolved("InvalidKind", f"The filter {named} is not supported, so its requests get 500")
    if unsupported:
        where = " on a backend" * (unsupported[0] == "RequestRedirect")
        raise _Unsupported(f"the filter {unsupported[0]} is not supported{where}")


def _change_headers(given: Json, changes: routes.HeaderChanges) -> None:
    for name, headers in (("set", changes.set), ("add", changes.add)):
        first: dict[str, Json] = {}
        for each in given.get(name, ()):
            first.setdefault(each["name"].lower(), each)
        headers.extend(routes.Header(name=each["name"], value=each["value"]) for each in first.values())
    changes.remove.extend(given.get("remove", ()))


def _change_path(given: Json, change: routes.PathChange, has_prefix: bool) -> None:
    path = given.get("path", {})
    if path.get("type") == "ReplaceFullPath":
        change.whole = path["replaceFullPath"] or "/"
    elif path and has_prefix:
        change.prefix = path["replacePrefixMatch"]
    elif path:
        raise _Unsupported("ReplacePrefixMatch needs a match of the type PathPrefix")
