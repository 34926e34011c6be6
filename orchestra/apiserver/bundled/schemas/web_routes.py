"""HTTPRoute and GRPCRoute."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.apiserver.bundled.schemas import common, filters
from orchestra.apiserver.bundled.schemas.routes import RULE_NAME, WEIGHT, backend, route
from orchestra.objects.custom.declared import Fields, Schema, choice, list_of, record, text
from orchestra.objects.times import parse_duration_ns

_MATCHES_PER_ROUTE_MAX: Final = 128
_PATH_TYPES: Final = ("Exact", "PathPrefix", "RegularExpression")
_PATH_CHARACTERS: Final = "([-A-Za-z0-9/._~!$&'()*+,;=:@]|%[0-9a-fA-F]{2})+"
_METHOD_NAME: Final = "[A-Za-z_][A-Za-z_0-9]*"
# The API ignores case by Unicode's rules, under which the long s and the Kelvin sign are an s and a k.
_SERVICE_WORD: Final = "[A-Za-z_\u017f\u212a][A-Za-z_0-9\u017f\u212a]*"
_SERVICE_NAME: Final = rf"\.?{_SERVICE_WORD}(\.{_SERVICE_WORD})*"

_HOSTNAMES: Final = list_of(
    "The hosts that it takes. By default, all that the listener accepts.", common.HOSTNAME, max_items=16
)
_COMPARISON: Final = choice("How values are compared.", "Exact", "RegularExpression").default("Exact")


def _named_values(what: str, name: Schema, value: Schema) -> Schema:
    one = record(f"One {what}.", required={"name": name, "value": value}, optional={"type": _COMPARISON})
    return list_of(f"The {what}s that a request must all have.", one, max_items=16, key="name")


_HEADERS: Final = _named_values("header", filters.HEADER_NAME, filters.HEADER_VALUE)


def _matches(**fields: Schema) -> Schema:
    one = record("Requirements that must all hold.", optional=fields)
    return list_of("The rule takes a request that fits any of these.", one, max_items=64)


def _rule(filter_list: Schema, **fields: Schema) -> Schema:
    one_backend = backend("One backend.", {"weight": WEIGHT, "filters": filter_list})
    return record(
        "Some requests, and what happens to them.",
        optional={
            "name": RULE_NAME,
            "filters": filter_list,
            "backendRefs": list_of("The backends that share the requests.", one_backend, max_items=16),
            **fields,
        },
    )


def _check_match_count(rules: Sequence[Fields]) -> Iterator[str]:
    if sum(len(rule.get("matches", ())) for rule in rules) > _MATCHES_PER_ROUTE_MAX:
        yield f"all rules together can have at most {_MATCHES_PER_ROUTE_MAX} matches"


def _rules(rule: Schema, min_items: int | None = None) -> Schema:
    rules = list_of("How requests are handled.", rule, min_items=min_items, max_items=16)
    return rules.checked(_check_match_count)


def _check_path(path: Fields) -> Iterator[str]:
    if path["type"] not in _PATH_TYPES:
        yield "has an unknown type"
    if path["type"] not in ("Exact", "PathPrefix"):
        return
    value = path["value"]
    if not value.startswith("/"):
        yield 'the path must start with "/"'
    for part in ("//", "/./", "/../", "%2f", "%2F", "#"):
        if part in value:
            yield f'the path cannot contain "{part}"'
    for end in ("/..", "/."):
        if value.endswith(end):
            yield f'the path cannot end with "{end}"'
    if not re.fullmatch(_PATH_CHARACTERS, value):
        yield "the path must percent-encode all characters except letters, digits and -/._~!$&'()*+,;=:@"


def _check_timeouts(timeouts: Fields) -> Iterator[str]:
    if "request" in timeouts and "backendRequest" in timeouts:
        limit_ns = parse_duration_ns(timeouts["request"])
        if limit_ns and parse_duration_ns(timeouts["backendRequest"]) > limit_ns:
            yield "backendRequest cannot exceed request"


def _check_redirect_has_no_backends(rule: Fields) -> Iterator[str]:
    if rule.get("backendRefs") and any("requestRedirect" in each for each in rule.get("filters", ())):
        yield "a rule with a RequestRedirect filter cannot have backendRefs"


def _replaces_prefix(owner: Fields, field: str) -> bool:
    """Whether exactly one filter of a rule or a backend replaces the matched prefix in `field`."""
    paths = [each.get(field, {}).get("path", {}) for each in owner.get("filters", ())]
    return sum("replacePrefixMatch" in path and path["type"] == "ReplacePrefixMatch" for path in paths) == 1


def _check_replaced_prefix(rule: Fields) -> Iterator[str]:
    if [match["path"]["type"] for match in rule["matches"]] == ["PathPrefix"]:
        return
    requirement = "needs a rule with a single match, of the type PathPrefix"
    for field in ("requestRedirect", "urlRewrite"):
        if _replaces_prefix(rule, field):
            yield f"{field}.path.replacePrefixMatch {requirement}"
        # The API does not apply this rule if several backends replace the prefix.
        if sum(_replaces_prefix(each, field) for each in rule.get("backendRefs", ())) == 1:
            yield f"a backend's {field}.path.replacePrefixMatch {requirement}"


def _duration(description: str) -> Schema:
    return text(f"{description}, such as 1m30s. 0s means no limit.", pattern="^([0-9]{1,5}(h|m|s|ms)){1,4}$")


_ANY_PATH: Final = {"type": "PathPrefix", "value": "/"}
_PATH: Final = record(
    "The path that a request must have.",
    optional={
        "type": choice("How it is compared. A prefix matches whole segments.", *_PATH_TYPES).default(
            "PathPrefix"
        ),
        "value": text("The path, prefix or regular expression.", max_length=1024).default("/"),
    },
).checked(_check_path)

_HTTP_RULE: Final = _rule(
    filters.HTTP_FILTERS,
    matches=_matches(
        path=_PATH.default(_ANY_PATH),
        method=choice("The method that a request must have.", *filters.METHODS),
        headers=_HEADERS,
        queryParams=_named_values(
            "query parameter",
            filters.HEADER_NAME.described("The parameter's name. Case matters."),
            text("The parameter's value.", min_length=1, max_length=1024),
        ),
    ).default([{"path": _ANY_PATH}]),
    timeouts=record(
        "Time limits.",
        optional={
            "request": _duration("The time for answering the client"),
            "backendRequest": _duration("The time for each attempt at a backend"),
        },
    ).checked(_check_timeouts),
).checked(_check_redirect_has_no_backends, _check_replaced_prefix)

HTTP_ROUTE: Final = route(
    "Sends HTTP requests to backends, by their host, path, method, headers and query.",
    optional={
        "hostnames": _HOSTNAMES,
        "rules": _rules(_HTTP_RULE, min_items=1).default([{"matches": [{"path": _ANY_PATH}]}]),
    },
)


def _check_grpc_method(match: Fields) -> Iterator[str]:
    if "service" not in match and "method" not in match:
        yield "needs a service, a method or both"
    if match["type"] != "Exact":
        return
    if "service" in match and not re.fullmatch(_SERVICE_NAME, match["service"]):
        yield "the service must be identifiers joined by dots, such as shop.v1.Orders"
    if "method" in match and not re.fullmatch(_METHOD_NAME, match["method"]):
        yield "the method must be an identifier, such as GetOrder"


_GRPC_METHOD: Final = record(
    "The service and method that a call must have.",
    optional={
        "type": _COMPARISON,
        "service": text("The service with its package. By default, any.", max_length=1024),
        "method": text("The method. By default, any.", max_length=1024),
    },
).checked(_check_grpc_method)

GRPC_ROUTE: Final = route(
    "Sends gRPC calls to backends, by their host, service, method and headers.",
    optional={
        "hostnames": _HOSTNAMES,
        "rules": _rules(_rule(filters.GRPC_FILTERS, matches=_matches(method=_GRPC_METHOD, headers=_HEADERS))),
    },
)
