"""The limits of a number and of a string."""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.codec.problems import INVALID, TYPE_INVALID
from orchestra.objects.schemas.faults import PATH, TOO_LONG, Fault
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import Limits
from orchestra.objects.schemas.paths import Link
from orchestra.objects.schemas.values import EXACT_MAX
from orchestra.objects.schemas.work_limit import Effort
from orchestra.objects.validation.violations import format_value

_PATTERNS_HELD_MAX: Final = 32
# A search usually takes one instruction for each character, and at worst all of them.
_INSTRUCTIONS_PER_STEP: Final = 500


class Matcher:
    """Matches the patterns of one walk, and counts the most that this can take."""

    __slots__ = ("_effort", "_seen")

    def __init__(self, effort: Effort) -> None:
        self._effort = effort
        self._seen: dict[str, patterns.Pattern] = {}

    def matches(self, source: str, text: str) -> bool:
        """Whether a pattern matches anywhere in a text. Raises: PatternError."""
        pattern = self._seen.get(source)
        if pattern is None:
            if len(self._seen) >= _PATTERNS_HELD_MAX:
                self._seen.clear()
            pattern = self._seen[source] = patterns.compiled(source, self._effort.compile)
        self._effort.spend(3 + pattern.size * len(text) // _INSTRUCTIONS_PER_STEP)
        return pattern.search(text)


def should(link: Link, value: Any, *what: Any) -> Fault:
    """The fault `PATH in body should ...`."""
    return Fault(link, INVALID, value, (PATH, " in body should ", *what))


def wrong_type(link: Link, wanted: str, given: str) -> Fault:
    """The fault of a value that has another type or format. given: its type, or the text itself."""
    return Fault(
        link, TYPE_INVALID, given, (PATH, " in body must be of type ", wanted, ": ", format_value(given))
    )


def string_faults(limits: Limits, text: str, link: Link, matcher: Matcher) -> Iterator[Fault]:
    """The first of length and pattern that a text breaks, and its format."""
    if limits.maxLength is not None and len(text) > limits.maxLength:
        unit = "byte" if limits.maxLength == 1 else "bytes"
        yield Fault(link, TOO_LONG, text, f"may not be more than {limits.maxLength} {unit}")
    elif limits.minLength is not None and len(text) < limits.minLength:
        yield should(link, text, f"be at least {limits.minLength} chars long")
    elif limits.pattern:
        try:
            if not matcher.matches(limits.pattern, text):
                yield should(link, text, "match '", limits.pattern, "'")
        except patterns.PatternError as problem:
            yield should(link, text, "match '", limits.pattern, f", but pattern is invalid: {problem}'")
    if limits.format and (check := format_check(limits.format)) and not check(text):
        yield wrong_type(link, limits.format, text)


def number_faults(limits: Limits, value: float, link: Link) -> Iterator[Fault]:
    """The bounds that a number breaks. As in Kubernetes, an integer is compared with their whole parts."""
    cut = int if type(value) is int else float
    if (factor := limits.multipleOf) is not None:
        factor = cut(factor) if factor >= 1 else factor
        if factor <= 0:
            detail = ("factor MultipleOf declared for ", PATH, f" must be positive: {_text(factor)}")
            yield Fault(link, INVALID, int(factor) if factor == int(factor) else factor, detail)
        elif not _is_multiple(value, factor):
            yield should(link, value, f"be a multiple of {_text(factor)}")
    if limits.minimum is not None:
        least = cut(limits.minimum)
        strictly = limits.exclusiveMinimum
        if value < least or (strictly and value == least):
            yield should(link, value, f"be greater than {'' if strictly else 'or equal to '}{_text(least)}")
    if limits.maximum is not None:
        most = cut(limits.maximum)
        strictly = limits.exclusiveMaximum
        if value > most or (strictly and value == most):
            yield should(link, value, f"be less than {'' if strictly else 'or equal to '}{_text(most)}")


def _is_multiple(value: float, factor: float) -> bool:
    if type(factor) is int:
        return value % factor == 0
    times = value / factor if abs(value) < 1e308 else 1e308
    # The tolerance is Kubernetes': 0.3 is a multiple of 0.1.
    return abs(times) <= EXACT_MAX and abs(times - round(times)) <= 2e-9 * abs(times)


def _text(bound: float) -> str:
    return repr(bound).removesuffix(".0")
