"""Kubernetes' prices, which serve for estimates and for evaluations."""

from collections.abc import Callable, Sized
from math import ceil
from typing import Any, Final

from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.overloads import Function

LIST_COST: Final = 10
MAP_COST: Final = 30
CHECK_COST: Final = 350_000
# Parsing a URL, an address or a time costs next to nothing in Kubernetes, and takes this much work here.
PARSING_WORK: Final = 20


def reading(length: int) -> int:
    """The cost of going through a string."""
    return ceil(length * 0.1)


def reading_first(text: Sized, *_: Any) -> int:
    """The cost of a function that goes through its first argument."""
    return reading(len(text))


def pattern_cost(text_length: int, pattern_length: int) -> int:
    """The cost of searching a text for a pattern."""
    return reading(text_length + 1) * ceil(pattern_length * 0.25)


def selector_cost(length: int) -> int:
    """The cost of a label or field selector."""
    return LIST_COST + reading(length) + ceil(length * 0.5) * 50


def parsing(parse: Callable[..., Any]) -> Function:
    """The CEL function of a parser that raises ValueError."""

    def parsed(run: Run, text: str, *more: Any) -> Any:
        run.work(PARSING_WORK + len(text) // 4)
        try:
            return parse(text, *more)
        except ValueError as problem:
            raise EvalError(str(problem)) from None

    return parsed


def parsable(parse: Callable[..., Any]) -> Function:
    """The CEL function that says whether a parser takes a text."""
    parsed = parsing(parse)

    def is_parsable(run: Run, *values: Any) -> bool:
        try:
            parsed(run, *values)
        except EvalError:
            return False
        return True

    return is_parsable
