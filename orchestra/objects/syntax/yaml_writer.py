"""Writes YAML for `-o yaml`, REST responses and kubeconfigs, so that every common parser reads it alike.

Parsers disagree about unquoted scalars: `08`, `y`, `0o644`, `1:30` and `2001-01-01` are numbers, booleans or
dates to some of them. A string is quoted if any of these would read it as something else: Orchestra's
`yaml_reader`, PyYAML, Go's yaml.v2 and yaml.v3 (kubectl), or ruamel.yaml.

The layout is kubectl's: sorted keys, lists at the indentation of their key, unwrapped lines, and strings of
several lines as blocks. PyYAML's emitter cannot do that: it quotes by YAML 1.1 only, and writes any string
with a tab on one line.
"""

import re
from typing import Any

from orchestra.objects.syntax import invisible

_INDENT = "  "
# Parsers look for a key's ":" in its first 1024 characters. A longer key is written with "?".
KEY_LENGTH_MAX = 1000

# The characters that are always written as escapes: those that some parsers read as line breaks (U+0085,
# U+2028, U+2029), the byte-order mark, and those that YAML allows in no other form.
_ESCAPED = "\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff\ud800-\udfff\ufffe\uffff"
_ESCAPE_NEEDED = re.compile(f"[{_ESCAPED}\t\n]")
# Matches strings that are not written as a block scalar: those that need escapes, have white space at the end
# of a line, or consist only of line breaks.
_NO_BLOCK = re.compile(rf"[{_ESCAPED}]|[ \t](?:\n|\Z)|\A\n*+\Z")
_ESCAPED_IN_QUOTES = re.compile(rf'[{_ESCAPED}\t\n"\\]')
_SHORT_ESCAPES = {"\n": "\\n", "\t": "\\t", "\r": "\\r", '"': '\\"', "\\": "\\\\"}

# Matches single-line strings that need quotes because they would be read as YAML syntax.
_NOT_PLAIN = re.compile(
    r"""\A(?:[ ,\[\]{}#&*!|>'"%@`?:]|-(?:[ ]|\Z)|---|\.\.\.)"""  # begins like something else
    r"|:(?:[ ]|\Z)"  # looks like a key
    r"|[ ]\#"  # looks like a comment
    r"|[ ]\Z"
)
_NON_STRING_WORDS = frozenset(
    ("", "~", "=", "<<", "null", "true", "false", "yes", "no", "on", "off", "y", "n")
)
# Parsers read 1_000 as a number, so underscores are removed from a string before it is matched with this.
_NUMBER = re.compile(
    r"[-+]|[-+]?(?:"
    r"[0-9.]+(?:e[-+]?[0-9]*)?"  # whole numbers, fractions, exponents
    r"|0(?:x[0-9a-f.]*(?:p[-+]?[0-9]*)?|o[-+]?[0-7]*|b[-+]?[01]*)"
    r"|[0-9]+(?::[0-9]{1,2})+(?:\.[0-9]*)?"  # YAML 1.1's base-60 numbers
    r"|\.?(?:inf|infinity|nan)"
    r")",
    re.ASCII | re.IGNORECASE,
)
# IP addresses and versions such as 1.2.3 match _NUMBER, but every parser reads them as strings.
_ADDRESS_OR_VERSION = re.compile(r"[0-9]+(?:\.[0-9]+){2,}", re.ASCII)
_DATE = re.compile(r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}(?:[Tt ].*)?", re.ASCII)


def yaml_text(data: Any) -> str:
    """Returns a JSON-like value as the text of a YAML document."""
    out: list[str] = []
    _write_value(out, data, "")
    return "".join(out)


def _write_value(out: list[str], value: Any, indent: str) -> None:
    """Writes the lines of a value. The first line's indentation is already written."""
    if isinstance(value, dict) and value:
        _write_mapping(out, value, indent)
    elif isinstance(value, list | tuple) and value:
        for number, item in enumerate(value):
            out.append(f"{indent}- " if number else "- ")
            _write_value(out, item, indent + _INDENT)
    else:
        out.append(scalar_text(value, indent or _INDENT) + "\n")


def _write_mapping(out: list[str], mapping: dict[str, Any], indent: str) -> None:
    for number, key in enumerate(sorted(mapping)):
        if number:
            out.append(indent)
        written = _on_one_line(key)
        # At the start of a document, `yaml_reader` takes these for a comment or a Markdown fence.
        if written.startswith(("//", "/*", "~~~")):
            written = "'" + key.replace("'", "''") + "'"
        value = mapping[key]
        out.append(f"{written}:" if len(written) <= KEY_LENGTH_MAX else f"? {written}\n{indent}:")
        if isinstance(value, list | tuple) and value:
            out.append(f"\n{indent}")
            _write_value(out, value, indent)
        else:
            out.append(f"\n{indent}{_INDENT}" if isinstance(value, dict) and value else " ")
            _write_value(out, value, indent + _INDENT)


def scalar_text(value: Any, indent: str) -> str:
    """Formats a scalar, or an empty list or object. `indent` is for the lines of a block scalar."""
    match value:
        case str():
            return _block(value, indent) if _fits_block(value) else _on_one_line(value)
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case float():
            # To YAML 1.1, 1e+16 is a string and 1.0e+16 a number.
            text = repr(value)
            return text if "." in text else text.replace("e", ".0e")
        case dict():
            return "{}"
        case list() | tuple():
            return "[]"
    return str(value)


def _fits_block(text: str) -> bool:
    """Whether a string has several lines, and can be written as a block scalar without loss.

    Strings with spaces at the ends of lines are quoted instead, because editors remove such spaces.
    """
    return "\n" in text and _NO_BLOCK.search(text) is None


def _block(text: str, indent: str) -> str:
    """Formats a string as a literal block scalar (`|`)."""
    # A block that begins with white space needs an explicit indentation indicator.
    indentation_indicator = str(len(_INDENT)) if text[0] in " \t\n" else ""
    # The chomping indicator: "-" for no final line break, none for one, and "+" for several.
    if text[-1] != "\n":
        chomp = "-"
    else:
        chomp = "+" if text[-2] == "\n" else ""
    lines = text.removesuffix("\n").split("\n")
    return f"|{indentation_indicator}{chomp}\n" + "\n".join(indent + line if line else "" for line in lines)


def _on_one_line(text: str) -> str:
    """Formats a string on one line, in quotes if some parser would otherwise read it as something else."""
    if _ESCAPE_NEEDED.search(text) or reads_as_non_string(text):
        return '"' + _ESCAPED_IN_QUOTES.sub(_escape, text) + '"'
    # `yaml_reader` rejects invisible characters, such as a zero-width space, unless they are in quotes.
    first_invisible_character = invisible.first_anywhere(text)
    if _NOT_PLAIN.search(text) or first_invisible_character:
        return "'" + text.replace("'", "''") + "'"
    return text


def reads_as_non_string(text: str) -> bool:
    """Whether some parser reads the unquoted string as null, a boolean, a number, a date or a merge key."""
    if text.lower() in _NON_STRING_WORDS:
        return True
    if text[0] != "_" and _NUMBER.fullmatch(text.replace("_", "")):
        return _ADDRESS_OR_VERSION.fullmatch(text) is None
    return _DATE.fullmatch(text) is not None


def _escape(found: re.Match[str]) -> str:
    character = found[0]
    return _SHORT_ESCAPES.get(character) or f"\\u{ord(character):04x}"
