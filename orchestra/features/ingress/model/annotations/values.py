"""Parsers for the values of Ingress annotations and of the ingress controller's global settings.

A parser rejects a value with a ValueError whose text completes the sentence "The annotation has to be ...".
"""

import re
from collections.abc import Callable
from typing import Final

# The names of HTTP methods, headers and cookies.
TOKEN_PATTERN: Final = r"[-!#$%&'*+.^_`|~0-9A-Za-z]+"
_BOOLEANS: Final = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}
# With one of these values, an annotation or a setting asks for nothing.
_DISABLED_VALUES: Final = frozenset(("", "false", "off", "none"))
_MILLISECONDS: Final = {"ms": 1, "": 1000, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
# HAProxy stores timeouts as milliseconds in 31 bits.
_MILLISECONDS_MAX: Final = 2_000_000_000
_BYTES: Final = {"": 1, "b": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30}


def is_enabled(value: str) -> bool:
    """Whether a value is none of the words with which charts turn a feature off, such as "false"."""
    return value.strip().lower() not in _DISABLED_VALUES


def parse_boolean(value: str) -> bool:
    """Accepts the spellings of Go's `strconv.ParseBool`, which ingress-nginx uses."""
    if value.lower() not in _BOOLEANS:
        raise ValueError('"true" or "false"')
    return _BOOLEANS[value.lower()]


def parse_milliseconds(value: str) -> int:
    """Parses a time in seconds, or with one of nginx's units, such as "5m". It returns at most 23 days."""
    found = re.fullmatch(r"\+?([0-9]{1,18})(ms|[smhd]?)", value)
    if found is None:
        raise ValueError("a number of seconds")
    return min(int(found[1]) * _MILLISECONDS[found[2]], _MILLISECONDS_MAX)


def parse_size(value: str) -> int:
    """Parses a size in nginx's syntax, such as "8m", and returns it in bytes. It returns at most 2^62."""
    found = re.fullmatch(r"([0-9]{1,19})([bkmg]?)", value.lower())
    if found is None:
        raise ValueError("a size such as 512k, 8m or 2g")
    return min(int(found[1]) * _BYTES[found[2]], 1 << 62)


def pattern_parser(pattern: str | re.Pattern[str], expectation: str) -> Callable[[str], str]:
    """Returns a parser that accepts only values that match `pattern`, and returns them unchanged."""

    def parse(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise ValueError(expectation)
        return value

    return parse


def integer_parser(lowest: int, highest: int) -> Callable[[str], int]:
    """Returns a parser of whole numbers in a range, which includes both limits."""

    def parse(value: str) -> int:
        if not re.fullmatch(r"[-+]?[0-9]{1,18}", value) or not lowest <= int(value) <= highest:
            raise ValueError(f"a whole number from {lowest} to {highest}")
        return int(value)

    return parse


def choice_parser(*choices: str) -> Callable[[str], str]:
    """Returns a parser that accepts one of `choices` in any case, and returns it as spelled there."""

    def parse(value: str) -> str:
        for choice in choices:
            if value.lower() == choice.lower():
                return choice
        raise ValueError(f"one of {', '.join(choices)}")

    return parse


def split_list(value: str) -> list[str]:
    """Splits a list at its commas, and drops white space and empty items."""
    return [item.strip() for item in value.split(",") if item.strip()]
