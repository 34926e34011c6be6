"""Compiles a routing rule's matches on the path, method, headers and query parameters into HAProxy ACLs.

A test is the text of one ACL without its name, and a rule matches if all its tests do. A match of the type
PATTERN is a regular expression. The variable txn.path holds the request's normalized path.
"""

from collections.abc import Callable
from typing import Final
from urllib.parse import unquote

from orchestra.features.ingress.model.path_patterns import literal_prefix, printable_prefix
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    anchored_pattern,
    checked_text,
    checked_token,
    escape_word,
    quote_argument,
)
from orchestra_agent.features.ingress.haproxy.paths import normalized_path

# The limit on a rule's header matches, and on its query parameter matches. The Gateway API allows 16 of each,
# and a line of HAProxy's configuration has at most 64 words.
MATCHES_MAX: Final = 16
_DECODED_PATH: Final = "var(txn.path),url_dec"


def path_tests(match: routes.Match) -> list[str]:
    """Returns the test for a path match, or no test if it matches all paths. Raises: UnservableRule."""
    if match.type == routes.Match.PATTERN:
        return [_test(_DECODED_PATH, match)]
    if match.type == routes.Match.EXACT:
        return [f"var(txn.path) -m str -- {escape_word(normalized_path(match))}"]
    prefix = normalized_path(match)
    if match.is_text and prefix:
        return [f"var(txn.path) -m beg -- {escape_word(prefix)}"]
    # With a slash appended to both, the prefix /a matches /a and /a/b, but not /ab.
    return [f"var(txn.path),concat(/) -m beg -- {escape_word(prefix + '/')}"] if prefix else []


def mismatch_test(match: routes.Match) -> str:
    """Returns the test that a path does not match a pattern. Raises: UnservableRule.

    If PCRE gives up on a path, because of its limits, both this test and that of `path_tests` fail. So a rule
    that must not be bypassed uses the negation of this one.
    """
    pattern = anchored_pattern(match.value, is_negated=True)
    return f"{escape_word(_DECODED_PATH)} -m reg -- {escape_word(pattern)}"


def other_tests(rule: routes.Rule) -> list[str]:
    """Returns the tests for a rule's method, headers and query parameters. Raises: UnservableRule."""
    if max(len(rule.headers), len(rule.query_parameters)) > MATCHES_MAX:
        raise UnservableRule(f"a rule matches more than {MATCHES_MAX} headers or query parameters")
    tests = (
        [f"method -m str -- {escape_word(checked_token(rule.method, 'the method'))}"] if rule.method else []
    )
    for header in rule.headers:
        tests.append(
            _test(
                f"req.fhdr({quote_argument(checked_token(header.name, 'the header name').lower())})", header
            )
        )
    for parameter in rule.query_parameters:
        # HAProxy's own urlp() is not used, because it also splits at semicolons and tries every occurrence.
        # The first test checks that the parameter is present, and the second checks its first value.
        name = "".join(map(_query_byte_pattern, checked_text(parameter.name, "the query parameter").encode()))
        first_value_pattern = quote_argument(f"^(?:.*?&)??{name}(?:=([^&]*+))?(?:&.*)?$")
        tests.append(f"query -m reg -- {escape_word(f'(?:^|&){name}(?:[=&]|$)')}")
        # The argument of url_dec makes it also decode "+" as a space.
        tests.append(_test(rf"query,regsub({first_value_pattern},\1),url_dec(1)", parameter))
    return tests


def widened_tests(rule: routes.Rule, is_rejected: Callable[[str], bool]) -> list[str]:
    """Returns looser tests for a rule that cannot be served, such as one with an invalid regular expression.

    They match at least all the requests that the rule was meant for. The proxy answers those requests with an
    error, so that they do not reach another rule's backend. Each valid match stays as it is. An invalid path
    match becomes its literal prefix, and an invalid match of a header or a query parameter only requires its
    presence. A match also counts as invalid if `is_rejected(test)` is true for one of its tests, which means
    that HAProxy has already failed to load a configuration because of that test.
    """

    def accepted(tests_of: Callable[[], list[str]]) -> list[str] | None:
        try:
            tests = tests_of()
        except UnservableRule:
            return None
        return None if any(map(is_rejected, tests)) else tests

    def accepted_other_tests(partial_rule: routes.Rule) -> list[str] | None:
        return accepted(lambda: other_tests(partial_rule))

    tests = accepted(lambda: path_tests(rule.path))
    if tests is None:
        prefix = widened_prefix(rule.path)
        tests = [f"var(txn.path),url_dec -i -m beg -- {escape_word(prefix)}"] if prefix else []
    tests += accepted_other_tests(routes.Rule(method=rule.method)) or []
    for header in rule.headers[:MATCHES_MAX]:
        present = routes.Rule(headers=[_any_value(header)])
        tests += accepted_other_tests(routes.Rule(headers=[header])) or accepted_other_tests(present) or []
    for parameter in rule.query_parameters[:MATCHES_MAX]:
        present = routes.Rule(query_parameters=[_any_value(parameter)])
        tests += (
            accepted_other_tests(routes.Rule(query_parameters=[parameter]))
            or accepted_other_tests(present)
            or []
        )
    return tests


def widened_prefix(path: routes.Match) -> str:
    """Returns a common prefix of all the paths that this match might accept.

    That is the literal text with which a regular expression begins, or a plain path up to its first control
    character.
    """
    if path.type == routes.Match.PATTERN:
        return literal_prefix(path.value)
    return printable_prefix(unquote(path.value))


def _any_value(match: routes.Match) -> routes.Match:
    return routes.Match(type=routes.Match.PATTERN, name=match.name, value="(?s).*")


def _query_byte_pattern(byte: int) -> str:
    """Returns a pattern for one byte of a query parameter's name, either plain or percent-encoded."""
    # In a query, a space is written as "+", and "&", "=" and "+" in a name are always percent-encoded.
    plain = {ord(" "): r"\+|", ord("&"): "", ord("="): "", ord("+"): ""}.get(byte, rf"\x{byte:02x}|")
    return f"(?:{plain}%(?i:{byte:02x}))"


def _test(sample: str, match: routes.Match) -> str:
    """Returns the test that compares a HAProxy sample expression with an exact value or a pattern."""
    if match.type == routes.Match.PATTERN:
        return f"{escape_word(sample)} -m reg -- {escape_word(anchored_pattern(match.value))}"
    if not match.value:
        return f"{escape_word(sample)} -m len 0"
    return f"{escape_word(sample)} -m str -- {escape_word(checked_text(match.value, 'the value'))}"
