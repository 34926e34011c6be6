"""Parses env files: `.env`, and the files of `env_file` and `label_file`, in Docker Compose's dotenv syntax.

Messages about syntax never quote a value, because these files hold passwords.
"""

import re
from collections.abc import Iterable, Mapping

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.interpolation import Lookup, interpolate
from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Location
from orchestra.objects.syntax.yaml_errors import explain_foreign_syntax

_SPACE = r"[ \t\v\f\x85\xa0]"
_BLANK_LINES_AND_COMMENTS = re.compile(r"(?:\s++|#[^\n]*+)*")
# It always matches. If the name is invalid, the match ends at the character that is at fault.
_NAME = re.compile(rf"(?:export[ \t\f]{_SPACE}*+)?((?:[\w.\[\]-]++|{_SPACE}++)*)(?:([=:]){_SPACE}*+)?")
_QUOTED = {quote: re.compile(rf"{quote}((?:[^{quote}\\]++|\\.)*){quote}", re.DOTALL) for quote in "'\""}
_ESCAPE = re.compile(r"\\(0[0-9]{0,3}|.)", re.DOTALL)
_OCTAL_BYTE = re.compile("[0-3][0-7][0-7]")
# A dollar sign is doubled because interpolation follows.
_ESCAPES = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "$": "$$"}


def read_variables(
    context: LoadContext, paths: Iterable[str], environment: Mapping[str, str], named_at: Location
) -> dict[str, str]:
    """Returns an environment with the variables of some env files added. Its own values take precedence."""
    variables: dict[str, str] = {}

    def lookup(name: str) -> str | None:
        return environment.get(name, variables.get(name))

    for path in paths:
        parse_env_file(context, context.read_text(path, named_at), context.file_name(path), variables, lookup)
    context.raise_errors()
    return {**variables, **environment}


def parse_env_file(
    context: LoadContext, text: str, file: str, variables: dict[str, str], lookup: Lookup
) -> dict[str, Location]:
    """Adds the variables of a text to `variables`, and returns where each is defined.

    A name without a value gets the value from `lookup`, if there is one. In a value, `$NAME` is searched for
    with `lookup` first, and then in `variables`.
    """

    def lookup_in_value(name: str) -> str | None:
        value = lookup(name)
        return variables.get(name) if value is None else value

    locations: dict[str, Location] = {}
    line = 1
    start = position = 0
    while True:
        position = _end_of(_BLANK_LINES_AND_COMMENTS, text, position)
        if position == len(text):
            return locations
        line += text.count("\n", start, position)
        start = position
        location = Location(file, line)
        name, has_value, position = _read_name(context, text, position, location)
        value = lookup(name)
        if has_value:
            value, position = _read_value(context, text, position, lookup_in_value, location)
        context.count_against_limits(location, values=1, characters=len(value or ""))
        if value is not None:
            variables[name] = value
            locations[name] = location


def _end_of(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position


def _read_name(context: LoadContext, text: str, start: int, location: Location) -> tuple[str, bool, int]:
    """Returns the name of a variable, whether a value follows, and the position after both name and "="."""
    match = _NAME.match(text, start)
    assert match is not None
    name = match[1].rstrip()
    following = text[match.end() : match.end() + 1]
    if not match[2] and following not in ("", "\n"):
        message = explain_foreign_syntax(text[start : start + 3])
        if invisible.first_anywhere(following):
            message = invisible.error_message(following)
        context.fail(
            location, message or f"{following!r} cannot be part of a variable's name: write NAME=value"
        )
    if " " in name:
        context.fail(
            location, "a variable's name cannot contain a space: write NAME=value, or # for a comment"
        )
    return name, bool(match[2]), match.end()


def _read_value(
    context: LoadContext, text: str, start: int, lookup: Lookup, location: Location
) -> tuple[str, int]:
    """Returns a value and the position after it. A quoted value may have several lines."""
    quote = text[start : start + 1]
    if quote not in _QUOTED:
        end = text.find("\n", start)
        if end < 0:
            end = len(text)
        without_comment = text[start:end].partition(" #")[0].rstrip()
        return interpolate(context, without_comment, lookup, location), end
    match = _QUOTED[quote].match(text, start)
    if match is None:
        context.fail(location, f"the value lacks its closing quote ({quote})")
    if quote == "'":
        return _ESCAPE.sub(lambda escape: "'" if escape[1] == "'" else escape[0], match[1]), match.end()
    return interpolate(context, _ESCAPE.sub(_unescape, match[1]), lookup, location), match.end()


def _unescape(escape: re.Match[str]) -> str:
    """Returns the meaning of a backslash and what follows it, inside double quotes."""
    code = escape[1]
    if code in ('"', "\\"):
        return code
    if code.startswith("0"):
        digits = code[1:]
        return chr(int(digits, 8)) if _OCTAL_BYTE.fullmatch(digits) else f"\\{digits}"
    return _ESCAPES.get(code, escape[0])


def parse_raw_env_file(
    context: LoadContext, text: str, file: str, variables: dict[str, str], lookup: Lookup
) -> dict[str, Location]:
    """Like `parse_env_file`, for `format: raw`: a value is the rest of its line, with any quotes and `$`."""
    locations = {}
    for number, line in enumerate(text.split("\n"), 1):
        name, equals, written = line.lstrip().partition("=")
        if name.startswith("#") or not (name or equals):
            continue
        location = Location(file, number)
        if not name or " " in name or "\t" in name:
            context.fail(location, "a variable's name cannot be empty or contain a space: write NAME=value")
        value = written if equals else lookup(name)
        context.count_against_limits(location, values=1, characters=len(value or ""))
        if value is not None:
            variables[name] = value
            locations[name] = location
    return locations
