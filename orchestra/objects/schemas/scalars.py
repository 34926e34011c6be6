"""Checks the numbers and strings of a custom object against constraints such as `maximum` and `pattern`."""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.codec.problems import INVALID, TYPE_INVALID
from orchestra.objects.schemas.faults import PATH, TOO_LONG, SchemaFault
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import Constraints
from orchestra.objects.schemas.paths import PathLink
from orchestra.objects.schemas.values import EXACT_FLOAT_MAX
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.objects.validation.violations import format_value

_PATTERNS_KEPT_MAX: Final = 32
# RE2 compiles a pattern to a program. A search is charged for its worst case, in which every instruction of
# that program runs for every character. Running this many instructions counts as one step.
_INSTRUCTIONS_PER_STEP: Final = 500
# The fixed cost of a search.
_STEPS_PER_SEARCH: Final = 3


class PatternMatcher:
    """Matches the regular expressions of one validation, and charges their worst-case time."""

    __slots__ = ("_budget", "_compiled")

    def __init__(self, budget: ValidationBudget) -> None:
        self._budget = budget
        self._compiled: dict[str, patterns.Pattern] = {}

    def matches(self, source: str, text: str) -> bool:
        """Whether a pattern matches anywhere in a text. Raises: PatternError."""
        pattern = self._compiled.get(source)
        if pattern is None:
            if len(self._compiled) >= _PATTERNS_KEPT_MAX:
                self._compiled.clear()
            pattern = self._compiled[source] = patterns.compile_pattern(source, self._budget.spend_on_pattern)
        self._budget.spend(_STEPS_PER_SEARCH)
        return pattern.search(
            text, lambda instructions: self._budget.spend(instructions // _INSTRUCTIONS_PER_STEP)
        )


def should_fault(link: PathLink, value: Any, *requirement: Any) -> SchemaFault:
    """Returns the fault `<path> in body should <requirement>`."""
    return SchemaFault(link, INVALID, value, (PATH, " in body should ", *requirement))


def wrong_type_fault(link: PathLink, expected: str, actual: str) -> SchemaFault:
    """Returns the fault for a wrong type or format. `actual` is the type's name, or the malformed string."""
    return SchemaFault(
        link, TYPE_INVALID, actual, (PATH, " in body must be of type ", expected, ": ", format_value(actual))
    )


def string_faults(
    constraints: Constraints, text: str, link: PathLink, matcher: PatternMatcher
) -> Iterator[SchemaFault]:
    """Yields at most one fault for the length or the pattern, and one for the format."""
    if constraints.maxLength is not None and len(text) > constraints.maxLength:
        # The limit counts characters. The message says "bytes" because Kubernetes' message does.
        unit = "byte" if constraints.maxLength == 1 else "bytes"
        yield SchemaFault(link, TOO_LONG, text, f"may not be more than {constraints.maxLength} {unit}")
    elif constraints.minLength is not None and len(text) < constraints.minLength:
        yield should_fault(link, text, f"be at least {constraints.minLength} chars long")
    elif constraints.pattern:
        try:
            if not matcher.matches(constraints.pattern, text):
                yield should_fault(link, text, "match '", constraints.pattern, "'")
        except patterns.PatternError as problem:
            yield should_fault(
                link, text, "match '", constraints.pattern, f", but pattern is invalid: {problem}'"
            )
    check = format_check(constraints.format) if constraints.format else None
    if check is not None and not check(text):
        yield wrong_type_fault(link, constraints.format, text)


def number_faults(constraints: Constraints, value: float, link: PathLink) -> Iterator[SchemaFault]:
    """Yields the faults of a number."""
    # As in Kubernetes, the bounds are truncated if the value is an integer: 1 satisfies `minimum: 1.5`.
    convert = int if type(value) is int else float
    if (factor := constraints.multipleOf) is not None:
        factor = convert(factor) if factor >= 1 else factor
        if factor <= 0:
            detail = ("factor MultipleOf declared for ", PATH, f" must be positive: {_format_bound(factor)}")
            yield SchemaFault(link, INVALID, int(factor) if factor == int(factor) else factor, detail)
        elif not _is_multiple(value, factor):
            yield should_fault(link, value, f"be a multiple of {_format_bound(factor)}")
    if constraints.minimum is not None:
        minimum = convert(constraints.minimum)
        is_exclusive = constraints.exclusiveMinimum
        if value < minimum or (is_exclusive and value == minimum):
            yield should_fault(
                link,
                value,
                f"be greater than {'' if is_exclusive else 'or equal to '}{_format_bound(minimum)}",
            )
    if constraints.maximum is not None:
        maximum = convert(constraints.maximum)
        is_exclusive = constraints.exclusiveMaximum
        if value > maximum or (is_exclusive and value == maximum):
            yield should_fault(
                link, value, f"be less than {'' if is_exclusive else 'or equal to '}{_format_bound(maximum)}"
            )


def _is_multiple(value: float, factor: float) -> bool:
    if type(factor) is int:
        return value % factor == 0
    # An integer beyond the range of a float cannot be divided. It then counts as no multiple.
    times = value / factor if abs(value) < 1e308 else 1e308
    # The tolerance is Kubernetes': 0.3 is a multiple of 0.1. Above EXACT_FLOAT_MAX, a float is too imprecise
    # to tell whether the quotient is an integer.
    return abs(times) <= EXACT_FLOAT_MAX and abs(times - round(times)) <= 2e-9 * abs(times)


def _format_bound(bound: float) -> str:
    return repr(bound).removesuffix(".0")
