"""Compiles the rules of an HTTPRoute or a GRPCRoute into rules for the nodes' proxies.

Each match of a rule becomes one proxy rule, a `routes.Rule`. A proxy rule without a redirect or backends
answers 500.
"""

import re
from collections.abc import Iterable
from typing import Final

from orchestra.features.ingress.control.gateways.plans.actions import RouteActions
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GRPC_ROUTE,
    Json,
    ParsedResource,
    PlanInputs,
)
from orchestra.features.ingress.control.gateways.plans.patterns import INSTRUCTIONS_MAX
from orchestra.features.ingress.control.gateways.plans.rule_settings import UnsupportedRule
from orchestra.features.ingress.control.gateways.plans.tls_policies import BackendSecurity
from orchestra.features.ingress.control.route_table import BYTES_PER_HOSTNAME_MAX, RankedRule, rank_rule
from orchestra.features.ingress.model.annotations.access_logs import ACCESS_LOG_ANNOTATION
from orchestra.features.ingress.model.path_patterns import literal_prefix, pattern_for_prefix
from orchestra.objects.cel.patterns import PatternError, compile_pattern
from orchestra.objects.network.sign_in import CannotProtect, add_keys, asks_for_sign_in, read_sign_in
from orchestra.pb import routes_v1_pb2 as routes

_PATH_TYPES: Final = {
    "PathPrefix": routes.Match.PREFIX,
    "Exact": routes.Match.EXACT,
    "RegularExpression": routes.Match.PATTERN,
}
_ANY_SEGMENT: Final = "[^/]+"


class RouteTooLarge(Exception):
    """A route exceeds a limit. The message says which."""


class RouteRules:
    """The compiled rules of a route. The constructor raises RouteTooLarge.

    A rule that cannot be served answers 500, so that its requests do not reach the backend of another rule.
    """

    def __init__(self, route: ParsedResource, inputs: PlanInputs, security: BackendSecurity) -> None:
        self._ref = route.ref
        self._actions = RouteActions(route, inputs, security)
        self._is_grpc = route.ref.kind == GRPC_ROUTE
        self._access_log = route.metadata.annotations.get(ACCESS_LOG_ANNOTATION, "").strip().lower()
        # The total size of the route's patterns so far, in RE2 instructions.
        self._instructions = 0
        # Why a pattern of the rule that is being read is invalid, or "".
        self._pattern_error = ""
        # The encoded proxy rules, each with its precedence as the Gateway API defines it.
        self.rules: list[RankedRule] = []
        # The size of the encoded rules, in bytes. It must fit the limit for all the rules of one hostname.
        self.size = 0
        # The field path and the error of each invalid or unsupported rule, for the route's status. "Dropped"
        # is the Gateway API's term. Such a rule stays in `self.rules`, but answers 500.
        self.dropped: list[str] = []
        # Who may use the route, if it has the annotation for sign-in. Or else why it cannot be protected.
        self._sign_in: routes.SignIn | None = None
        self._sign_in_error = ""
        if asks_for_sign_in(route.metadata.annotations):
            try:
                self._sign_in = read_sign_in(route.metadata.annotations)
                add_keys(self._sign_in, inputs.session_keys())
            except CannotProtect as error:
                self._sign_in_error = str(error)
        rule_specs = route.spec.get("rules", ())
        for index, rule in enumerate(rule_specs):
            try:
                self._compile_rule(index, rule)
            except UnsupportedRule as error:
                self.dropped.append(f"spec.rules[{index}]: {error}")
        # A route that cannot be protected keeps its rules, which answer 500. Otherwise another route could
        # lead its requests to the same application.
        are_all_invalid = bool(rule_specs) and len(self.dropped) == len(rule_specs)
        self.are_all_dropped = are_all_invalid and not self._sign_in_error
        self.resolved = self._actions.resolved
        self.remarks = self._actions.remarks

    def _compile_rule(self, index: int, spec: Json) -> None:
        """Compiles one element of spec.rules. Raises UnsupportedRule after adding rules that answer 500."""
        compile_match = self._grpc_match if self._is_grpc else self._http_match
        self._pattern_error = ""
        match_specs = spec.get("matches") or [{}]
        matches = [compile_match(each) for each in match_specs]
        if self._pattern_error:
            # `_match` has replaced each invalid pattern with a valid one that matches more. All requests that
            # the rule may have been meant for thus get 500.
            for match, original in zip(matches, match_specs, strict=True):
                original_path = original.get("path", {}).get("value", "")
                self._add_rules([match], routes.Rule(), path_before_widening=original_path)
            raise UnsupportedRule(self._pattern_error)
        try:
            if self._sign_in_error:
                raise UnsupportedRule(self._sign_in_error)
            only_prefix_matches = all(each.path.type == routes.Match.PREFIX for each in matches)
            action = self._actions.compile(index, only_prefix_matches=only_prefix_matches)
        except UnsupportedRule:
            self._add_rules(matches, routes.Rule())
            raise
        if self._sign_in is not None:
            action.access.sign_in.CopyFrom(self._sign_in)
        self._add_rules(matches, action)

    def _add_rules(
        self, matches: Iterable[routes.Rule], action: routes.Rule, path_before_widening: str | None = None
    ) -> None:
        """Adds a proxy rule with the same action for each match.

        path_before_widening: the path as the user wrote it. It is passed only for a rule in which an invalid
            pattern was replaced by a wider one. A longer path pattern takes precedence over a shorter one,
            and the rule must rank by the length of the user's pattern, not by that of the replacement.
        """
        action.source = str(self._ref)
        action.grpc = self._is_grpc
        if self._access_log in ("true", "false"):
            action.access_log = self._access_log == "true"
        for rule in matches:
            rule.MergeFrom(action)
            self.rules.append(rank_rule(rule, widens=path_before_widening))
            self.size += len(self.rules[-1].encoded)
            if self.size > BYTES_PER_HOSTNAME_MAX:
                raise RouteTooLarge(
                    f"With a copy for each match, its rules have more than {BYTES_PER_HOSTNAME_MAX} bytes"
                )

    def _http_match(self, spec: Json) -> routes.Rule:
        path = spec.get("path", {})
        kind = _PATH_TYPES[path.get("type", "PathPrefix")]
        value = path.get("value", "/")
        return routes.Rule(
            path=self._match(kind, value.rstrip("/") if kind == routes.Match.PREFIX else value),
            method=spec.get("method", ""),
            headers=self._named_matches(spec.get("headers", ()), ignores_case=True),
            query_parameters=self._named_matches(spec.get("queryParams", ()), ignores_case=False),
        )

    def _grpc_match(self, spec: Json) -> routes.Rule:
        method_match = spec.get("method", {})
        service = method_match.get("service", "")
        method = method_match.get("method", "")
        if method_match.get("type") == "RegularExpression":
            path = self._match(routes.Match.PATTERN, f"/{self._segment(service)}/{self._segment(method)}")
        elif not method:
            path = self._match(routes.Match.PREFIX, f"/{service.removeprefix('.')}" if service else "")
        elif service:
            path = self._match(routes.Match.EXACT, f"/{service.removeprefix('.')}/{method}")
        else:
            path = self._match(routes.Match.PATTERN, f"/{_ANY_SEGMENT}/{re.escape(method)}")
        return routes.Rule(path=path, headers=self._named_matches(spec.get("headers", ()), ignores_case=True))

    def _segment(self, pattern: str) -> str:
        """Returns a pattern for the SERVICE or METHOD in a gRPC path, /SERVICE/METHOD. Drops ^ and $."""
        if not pattern or not self._is_valid(pattern):
            return _ANY_SEGMENT
        return f"(?:{pattern.removeprefix('^').removesuffix('$')})"

    def _named_matches(self, spec: Iterable[Json], *, ignores_case: bool) -> list[routes.Match]:
        """Compiles the matches of headers or of query parameters.

        Only the first match for each name counts. The result is sorted, so that their order has no effect.
        """
        first: dict[str, Json] = {}
        for each in spec:
            first.setdefault(each["name"].lower() if ignores_case else each["name"], each)
        return [
            self._match(_PATH_TYPES[each.get("type", "Exact")], each["value"], name)
            for name, each in sorted(first.items())
        ]

    def _match(self, kind: "routes.Match.Type.ValueType", value: str, name: str = "") -> routes.Match:
        """Returns a Match. An invalid pattern is replaced by a valid one that matches more."""
        if kind == routes.Match.PATTERN and not self._is_valid(value):
            # For example, the invalid `/api/(v1` becomes a pattern for everything that begins with `/api/`.
            value = pattern_for_prefix(literal_prefix(value))
        return routes.Match(type=kind, name=name, value=value)

    def _is_valid(self, pattern: str) -> bool:
        """Whether a pattern compiles. The rule's first error is stored in `_pattern_error`."""
        try:
            compile_pattern(pattern, spend=self._count_instructions, only_validate=True)
        except PatternError as error:
            self._pattern_error = self._pattern_error or str(error)
            return False
        return True

    def _count_instructions(self, instructions: int) -> None:
        self._instructions += instructions
        if self._instructions > INSTRUCTIONS_MAX:
            raise RouteTooLarge(f"Its patterns compile to more than {INSTRUCTIONS_MAX} instructions")
