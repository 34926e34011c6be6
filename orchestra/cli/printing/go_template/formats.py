"""Writes values as Go's package fmt does, so that a template prints what it prints with kubectl."""

import re
from collections import deque
from typing import Any, Final

from orchestra.cli.printing.go_template.tokens import ESCAPES, Mistake, encoded

_VERB: Final = re.compile(r"%([-+ 0]*+)([0-9]{0,3})(?:\.([0-9]{0,3}))?(.?)", re.DOTALL)
_QUOTED: Final = {character: f"\\{letter}" for letter, character in ESCAPES.items()}
_TYPES: Final = {bool: "bool", int: "int64", float: "float64", str: "string", list: "list", dict: "map"}


def type_name(value: Any) -> str:
    """Returns the name that error messages give to a value's type."""
    return _TYPES.get(type(value), "nil")


def shown(value: Any, verb: re.Match[str] | None = None) -> str:
    """Formats a value by a verb of printf, or as %v if no verb is given."""
    if isinstance(value, list):
        return f"[{' '.join(shown(item, verb) for item in value)}]"
    if isinstance(value, dict):
        return f"map[{' '.join(f'{shown(key, verb)}:{shown(value[key], verb)}' for key in sorted(value))}]"
    if verb is not None:
        return _formatted(value, verb)
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return "<nil>" if value is None else str(value)


def joined(*values: Any) -> str:
    """Joins values as Go's `print` does: with a space between two values of which neither is a string."""
    return "".join(
        " " * (not isinstance(before, str) and not isinstance(value, str)) + shown(value)
        for before, value in zip(("", *values), values, strict=False)
    )


def printf(form: str, *values: Any) -> str:
    """Fills the verbs of a format with values, as Go's `printf` does.

    Raises: Mistake for a verb that is not supported, and for values without a verb.
    """
    left = deque(values)

    def fill(verb: re.Match[str]) -> str:
        if verb[4] == "%":
            return "%"
        if not verb[4] or verb[4] not in "vsqtdboxXfe":
            raise Mistake(f"printf has no {verb[0]:.20}: use %v, s, q, t, d, b, o, x, X, f or e")
        return shown(left.popleft(), verb) if left else f"%!{verb[4]}(MISSING)"

    text = _VERB.sub(fill, form)
    if left:
        raise Mistake("printf has more values than verbs")
    return text


def _formatted(value: Any, verb: re.Match[str]) -> str:
    flags = verb[1]
    width = int(verb[2] or 0)
    letter = verb[4]
    precision = None if verb[3] is None else int(verb[3] or 0)
    sign = ""
    if isinstance(value, str) and letter in "xX":
        text = "".join(format(byte, f"02{letter}") for byte in encoded(value)[:precision])
    elif isinstance(value, str) and letter in "vsq":
        text = f'"{"".join(map(_quoted, value[:precision]))}"' if letter == "q" else value[:precision]
    elif letter in {int: "dboxX", float: "fe"}.get(type(value), ""):
        sign = "-" if value < 0 else "+" if "+" in flags else " " * (" " in flags)
        digits = f".{6 if precision is None else precision}" if letter in "fe" else f"0{precision or 1}"
        text = format(abs(value), digits + letter)
    elif letter == "v" or (letter == "t" and isinstance(value, bool)):
        text = shown(value)
    else:
        return f"%!{letter}({'' if value is None else type_name(value) + '='}{shown(value)})"
    if "-" in flags:
        return (sign + text).ljust(width)
    return sign + text.rjust(width - len(sign), "0") if "0" in flags else (sign + text).rjust(width)


def _quoted(character: str) -> str:
    if character in _QUOTED or character.isprintable():
        return _QUOTED.get(character, character)
    data = encoded(character)
    if len(data) == 1:
        return f"\\x{data.hex()}"
    return f"\\u{ord(character):04x}" if len(data) < 4 else f"\\U{ord(character):08x}"
