"""Checks the regular expressions of Traefik's middlewares, and converts their replacements into templates.

They have the syntax of Go's package regexp. The proxy runs them with PCRE, which accepts the same.
"""

import re
from collections.abc import Callable
from typing import Final

from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.objects.cel.patterns import PatternError, compile_pattern

_LENGTH_MAX: Final = 1024
# In RE2's instructions. A usual pattern has fifty.
_INSTRUCTIONS_MAX: Final = 10_000
# Finds the beginning of each group that captures, and skips quoted text, escapes and character classes.
_GROUP: Final = re.compile(
    r"\\Q.*?(?:\\E|$)|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*+\]|(?P<group>\((?!\?)|\(\?P?<(?P<name>\w+)>)"
)
# In Go, a name without braces is as long as possible: `$1x` is the group "1x".
_REPLACEMENT_PART: Final = re.compile(r"\$(?:\{(\w+)\}|(\w+))|\$(\$)|([^$]+|\$)", re.ASCII)


def checked_pattern(fields: Fields, name: str, pattern: str) -> str:
    """Returns a valid pattern from the field `name`, as a group that does not capture. Raises: Unusable."""

    def limit(instructions: int) -> None:
        if instructions > _INSTRUCTIONS_MAX:
            raise PatternError("the pattern is too complex")

    if len(pattern) > _LENGTH_MAX:
        raise fields.invalid(name, f"a pattern of at most {_LENGTH_MAX} characters")
    try:
        compile_pattern(pattern, limit)
    except PatternError as error:
        raise Unusable(f"{fields.path_of(name)} is not valid: {error}") from None
    # \E ends any text that the pattern has quoted with \Q, and is otherwise ignored.
    return rf"(?:{pattern}\E)"


def group_names(pattern: str) -> list[str]:
    """Returns the name of each group of a valid pattern, or "" for a group that has only a number."""
    return [found["name"] or "" for found in _GROUP.finditer(pattern) if found["group"]]


def replacement_template(
    pattern: str, replacement: str, literal: Callable[[str], str], group: Callable[[int], str]
) -> str:
    """Converts a replacement. `literal` and `group` return the templates for a text and for a group's number.

    As in Go, a reference to a group that does not exist stands for nothing.
    """
    names = group_names(pattern)
    numbers = {str(number): number for number in range(len(names) + 1)}
    numbers |= {name: number for number, name in enumerate(names, 1) if name}
    pieces = []
    for braced, bare, dollar, text in _REPLACEMENT_PART.findall(replacement):
        if dollar or text:
            pieces.append(literal(dollar or text))
        elif (braced or bare) in numbers:
            pieces.append(group(numbers[braced or bare]))
    return "".join(pieces)
