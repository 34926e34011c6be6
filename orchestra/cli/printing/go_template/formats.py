"""Formats values as Go's package fmt does, so that `-o go-template` prints the same as with kubectl.

A Go string may hold bytes that are not valid UTF-8. Here a `str` represents each such byte by a surrogate
code point, as Python's "surrogateescape" does.
"""

import re
from collections import deque
from typing import Any, Final

from orchestra.cli.printing.go_template.tokens import ESCAPES, TemplateError, to_go_bytes

# A verb of printf, such as `%-8.2f`. The groups are the flags, the width, the precision and the letter.
_VERB: Final = re.compile(r"%([-+ 0]*+)([0-9]{0,3})(?:\.([0-9]{0,3}))?(.?)", re.DOTALL)
# For the verb %q: maps a character such as a tab to its backslash escape.
_QUOTED: Final = {character: f"\\{letter}" for letter, character in ESCAPES.items()}
_TYPE_NAMES: Final = {bool: "bool", int: "int64", float: "float64", str: "string", list: "list", dict: "map"}


def type_name(value: Any) -> str:
    """Returns the name that error messages give to a value's type."""
    return _TYPE_NAMES.get(type(value), "nil")


def format_value(value: Any, verb: re.Match[str] | None = None) -> str:
    """Formats a value by a verb of printf, or as %v if no verb is given."""
    if isinstance(value, list):
        return f"[{' '.join(format_value(item, verb) for item in value)}]"
    if isinstance(value, dict):
        pairs = (f"{format_value(key, verb)}:{format_value(value[key], verb)}" for key in sorted(value))
        return f"map[{' '.join(pairs)}]"
    if verb is not None:
        return _format_scalar(value, verb)
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return "<nil>" if value is None else str(value)


def sprint(*values: Any) -> str:
    """Joins values as Go's `print` does: with a space between two values of which neither is a string."""
    parts = []
    previous: object = ""
    for value in values:
        if not isinstance(previous, str) and not isinstance(value, str):
            parts.append(" ")
        parts.append(format_value(value))
        previous = value
    return "".join(parts)


def printf(format_string: str, *values: Any) -> str:
    """Fills the verbs of a format with values, as Go's `printf` does.

    Raises: TemplateError for a verb that is not supported, and if there are more values than verbs.
    """
    remaining = deque(values)

    def fill(verb: re.Match[str]) -> str:
        if verb[4] == "%":
            return "%"
        if not verb[4] or verb[4] not in "vsqtdboxXfe":
            raise TemplateError(f"printf has no {verb[0]:.20}: use %v, s, q, t, d, b, o, x, X, f or e")
        return format_value(remaining.popleft(), verb) if remaining else f"%!{verb[4]}(MISSING)"

    text = _VERB.sub(fill, format_string)
    if remaining:
        raise TemplateError("printf has more values than verbs")
    return text


def _format_scalar(value: Any, verb: re.Match[str]) -> str:
    flags = verb[1]
    width = int(verb[2] or 0)
    letter = verb[4]
    precision = None if verb[3] is None else int(verb[3] or 0)
    sign = ""
    if isinstance(value, str) and letter in "xX":
        text = "".join(format(byte, f"02{letter}") for byte in to_go_bytes(value)[:precision])
    elif isinstance(value, str) and letter in "vsq":
        text = f'"{"".join(map(_quoted, value[:precision]))}"' if letter == "q" else value[:precision]
    elif letter in {int: "dboxX", float: "fe"}.get(type(value), ""):
        if value < 0:
            sign = "-"
        elif "+" in flags:
            sign = "+"
        elif " " in flags:
            sign = " "
        spec = f".{6 if precision is None else precision}" if letter in "fe" else f"0{precision or 1}"
        text = format(abs(value), spec + letter)
    elif letter == "v" or (letter == "t" and isinstance(value, bool)):
        text = format_value(value)
    else:
        # Go's output for a verb that does not suit the value.
        return f"%!{letter}({'' if value is None else type_name(value) + '='}{format_value(value)})"
    if "-" in flags:
        return (sign + text).ljust(width)
    return sign + text.rjust(width - len(sign), "0") if "0" in flags else (sign + text).rjust(width)


def _quoted(character: str) -> str:
    """Returns a character as it appears between the quotes of %q."""
    if character in _QUOTED or character.isprintable():
        return _QUOTED.get(character, character)
    data = to_go_bytes(character)
    if len(data) == 1:
        return f"\\x{data.hex()}"
    return f"\\u{ord(character):04x}" if len(data) < 4 else f"\\U{ord(character):08x}"
