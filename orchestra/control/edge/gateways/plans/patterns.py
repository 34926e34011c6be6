"""Compiles the regular expressions of a Gateway API route before it is planned.

The planner runs on the event loop, and one pattern can take seconds. `controllers.py` calls this in a thread
first.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from orchestra.objects.cel.patterns import PatternError, compile_pattern
from orchestra.objects.codec.content import content_of
from orchestra.pb import custom

# The most that the patterns of one route may compile to.
INSTRUCTIONS_MAX: Final = 60_000
_TYPE: Final = "RegularExpression"


class _TooMany(Exception):
    """The route is over INSTRUCTIONS_MAX, which its plan will report."""


def has_patterns(route: custom.CustomObject) -> bool:
    """Whether a route may have a regular expression. It parses nothing."""
    return _TYPE.encode() in route.content


def compile_ahead(route: custom.CustomObject) -> None:
    """Puts a route's patterns into the cache of compiled ones, as far as its plan will need them."""
    instructions = 0

    def spend(more: int) -> None:
        nonlocal instructions
        instructions += more
        if instructions > INSTRUCTIONS_MAX:
            raise _TooMany

    with suppress(_TooMany):
        for pattern in _patterns(content_of(route).get("spec")):
            with suppress(PatternError):
                compile_pattern(pattern, spend)


def _patterns(value: object) -> Iterator[str]:
    """Finds the matches of paths, headers, query parameters and gRPC methods that are patterns."""
    if isinstance(value, dict):
        if value.get("type") == _TYPE:
            yield from (
                value[key] for key in ("value", "service", "method") if isinstance(value.get(key), str)
            )
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _patterns(item)
