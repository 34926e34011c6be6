"""The matches of a rule as ACLs. Pure."""

from collections.abc import Callable
from typing import Final
from urllib.parse import unquote

from orchestra.objects.network.path_patterns import literal_prefix, printable_prefix
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.escaping import (
    Unservable,
    argument,
    bounded,
    token,
    whole_pattern,
    word,
)
from orchestra_agent.network.ingress.haproxy.paths import compared_form

# A line of the configuration has at most 64 words. The Gateway API allows 16 of each.
_MATCHES_MAX: Final = 16


def path_tests(match: routes.Match) -> list[str]:
    """The ACL of a path, without a name. Raises: Unservable."""
    if match.type == routes.Match.PATTERN:
        return [_test("var(txn.path),url_dec", match)]
    if match.type == routes.Match.EXACT:
        return [f"var(txn.path) -m str -- {word(compared_form(match))}"]
    prefix = compared_form(match)
    return [f"var(txn.path),concat(/) -m beg -- {word(prefix + '/')}"] if prefix else []


def other_tests(rule: routes.Rule) -> list[str]:
    """The ACLs of a rule's method, headers and query parameters, without names. Raises: Unservable."""
    if max(len(rule.headers), len(rule.query_parameters)) > _MATCHES_MAX:
        raise Unservable(f"a rule matches more than {_MATCHES_MAX} headers or query parameters")
    tests = [f"method -m str -- {word(token(rule.method, 'the method'))}"] if rule.method else []
    for header in rule.headers:
        tests.append(_test(f"req.fhdr({argument(token(header.name, 'the header name').lower())})", header))
    for parameter in rule.query_parameters:
        # HAProxy's own urlp() also splits at semicolons, and tries every occurrence.
        name = "".join(map(_in_query, bounded(parameter.name, "the query parameter").encode()))
        first = argument(f"^(?:.*?&)??{name}(?:=([^&]*+))?(?:&.*)?$")
        tests.append(f"query -m reg -- {word(f'(?:^|&){name}(?:[=&]|$)')}")
        tests.append(_test(rf"query,regsub({first},\1),url_dec(1)", parameter))
    return tests


def widened_tests(rule: routes.Rule, is_rejected: Callable[[str], bool]) -> list[str]:
    """Returns ACLs that HAProxy accepts, and that hold for all requests which an unservable rule may match.

    Each match that can be served stays as it is. A path that cannot becomes its literal prefix, and a header
    or a query parameter only has to be present. `is_rejected` says whether HAProxy has rejected an ACL.
    """

    def accepted(tests_of: Callable[[], list[str]]) -> list[str] | None:
        try:
            tests = tests_of()
        except Unservable:
            return None
        return None if any(map(is_rejected, tests)) else tests

    def others(only: routes.Rule) -> list[str] | None:
        return accepted(lambda: other_tests(only))

    tests = accepted(lambda: path_tests(rule.path))
    if tests is None:
        prefix = widened_prefix(rule.path)
        tests = [f"var(txn.path),url_dec -i -m beg -- {word(prefix)}"] if prefix else []
    tests += others(routes.Rule(method=rule.method)) or []
    for header in rule.headers[:_MATCHES_MAX]:
        present = routes.Rule(headers=[_any_value(header)])
        tests += others(routes.Rule(headers=[header])) or others(present) or []
    for parameter in rule.query_parameters[:_MATCHES_MAX]:
        present = routes.Rule(query_parameters=[_any_value(parameter)])
        tests += others(routes.Rule(query_parameters=[parameter])) or others(present) or []
    return tests


def widened_prefix(path: routes.Match) -> str:
    """Returns the text with which all paths begin that a match may hold for."""
    if path.type == routes.Match.PATTERN:
        return literal_prefix(path.value)
    return printable_prefix(unquote(path.value))


def _any_value(match: routes.Match) -> routes.Match:
    return routes.Match(type=routes.Match.PATTERN, name=match.name, value="(?s).*")


def _in_query(byte: int) -> str:
    """A pattern for one byte, which a client may have encoded."""
    plain = {ord(" "): r"\+|", ord("&"): "", ord("="): "", ord("+"): ""}.get(byte, rf"\x{byte:02x}|")
    return f"(?:{plain}%(?i:{byte:02x}))"


def _test(sample: str, match: routes.Match) -> str:
    if match.type == routes.Match.PATTERN:
        return f"{word(sample)} -m reg -- {word(whole_pattern(match.value))}"
    if not match.value:
        return f"{word(sample)} -m len 0"
    return f"{word(sample)} -m str -- {word(bounded(match.value, 'the value'))}"
