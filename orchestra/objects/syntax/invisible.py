"""Finds invisible and space-like characters that YAML and JSON do not treat as spaces.

Such characters get into manifests with text that is copied from web pages, chats and word processors. The
YAML and JSON readers reject them with an error, unless they are inside quotes. The YAML writer therefore
quotes strings that have any.
"""

import re
import unicodedata

# The body of a character class: no-break, thin and wide spaces, zero-width characters, and direction marks.
INVISIBLE = "\u00a0\u00ad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u2064\u3000\ufeff"

_ANYWHERE = re.compile(f"[{INVISIBLE}]")
# An invisible character at the start of a value or after its leading "-" or "?" (YAML's indicators for a list
# item and a key), at its end, or directly after the ":" in what was meant as "key: value".
_AROUND = re.compile(rf"\A[-?]?([{INVISIBLE}])|([{INVISIBLE}])\Z|\A\S+?:([{INVISIBLE}])")
# An invisible character at either end of a line, or after a space, ":" or "-".
_IN_LINE = re.compile(rf"(?:\A|[ :-])[{INVISIBLE}]|[{INVISIBLE}]\Z")


def first_anywhere(text: str) -> str:
    """Returns the first invisible character in the text, or "" if there is none."""
    found = None if text.isascii() else _ANYWHERE.search(text)
    return found[0] if found else ""


def around_value(text: str) -> str:
    """Returns an invisible character at an end of an unquoted value, or after its "-", "?" or "key:", or "".

    A value with visible non-ASCII characters is not checked: text in Persian, for example, needs zero-width
    characters.
    """
    if text.isascii() or not _ANYWHERE.sub("", text).isascii():
        return ""
    found = _AROUND.search(text)
    return found[found.lastindex or 0] if found else ""


def in_line(line: str) -> str:
    """Returns an invisible character that may be why a line of YAML cannot be parsed, or else ""."""
    found = _IN_LINE.search(line)
    return found[0][-1] if found else ""


def error_message(character: str) -> str:
    """Returns the error message for an invisible character."""
    name = f"{unicodedata.name(character, 'character').lower()} (U+{ord(character):04X})"
    if unicodedata.category(character) == "Zs":
        return f"found a {name} in the place of an ordinary space: type the space again, or quote the text"
    return f"found an invisible {name}: remove it, or quote the text"
