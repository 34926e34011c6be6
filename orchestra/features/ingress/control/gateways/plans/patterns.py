"""Compiles the regular expressions (patterns) of an HTTPRoute or a GRPCRoute ahead of its translation.

The translation into proxy rules runs on the event loop, and compiling one pattern can take seconds. So
`compile_ahead` first runs in a thread, and fills the cache of compiled patterns.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from orchestra.objects.cel.patterns import PatternError, compile_pattern
from orchestra.objects.codec.content import content_of
from orchestra.pb import custom

# The limit for the total size of one route's patterns, in RE2 instructions.
INSTRUCTIONS_MAX: Final = 60_000
_REGEX_MATCH_TYPE: Final = "RegularExpression"


class _TooManyInstructions(Exception):
    """The route exceeds INSTRUCTIONS_MAX. Its translation will report that."""


def has_patterns(route: custom.CustomObject) -> bool:
    """Whether a route may have a regular expression. It searches the JSON text without parsing it."""
    return _REGEX_MATCH_TYPE.encode() in route.content


def compile_ahead(route: custom.CustomObject) -> None:
    """Puts a route's patterns into the cache of compiled patterns, up to INSTRUCTIONS_MAX."""
    instructions = 0

    def count_instructions(more: int) -> None:
        nonlocal instructions
        instructions += more
        if instructions > INSTRUCTIONS_MAX:
            raise _TooManyInstructions

    with suppress(_TooManyInstructions):
        for pattern in _patterns(content_of(route).get("spec")):
            with suppress(PatternError):
                compile_pattern(pattern, count_instructions)


def _patterns(value: object) -> Iterator[str]:
    """Yields the patterns in a route's spec: those for paths, headers, query parameters and gRPC methods."""
    if isinstance(value, dict):
        if value.get("type") == _REGEX_MATCH_TYPE:
            yield from (
                value[key] for key in ("value", "service", "method") if isinstance(value.get(key), str)
            )
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _patterns(item)
