"""Turns PyYAML's syntax errors into messages that name the character or word at fault, and how to fix it."""

import json
import re

import yaml

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import DEPTH_MAX, Unreadable

_SHOWN_LENGTH_MAX = 64
_WRONG_COLON = 'unexpected ":": the indentation is wrong, or a text with ": " in it needs quotes'
# Our explanation for each message of the parser. libyaml and PyYAML's Python parser word some differently.
_EXPLANATIONS = {
    "mapping values are not allowed in this context": _WRONG_COLON,
    "mapping values are not allowed here": _WRONG_COLON,
    "did not find expected key": "the indentation does not fit the lines above",
    "did not find expected '-' indicator": "the indentation of this list does not fit the lines above",
    "could not find expected ':'": 'a key without ":", or a text that needs quotes',
    "found unexpected end of stream": "the text ends inside a quoted string",
    "did not find expected <document start>": "the indentation does not fit the lines above",
    # Only newer versions of libyaml have this error. The message names the depth that Orchestra accepts.
    "exceeded maximum nesting depth": f"nested more than {DEPTH_MAX} levels deep",
}
_COMMENT = re.compile(r"\s*(//|/\*)")
_FENCE = re.compile(r"\s*(```|~~~)")
_DOCUMENT_END = re.compile(r"\.\.\.(?:[ \t]|\Z)")


def explain_foreign_syntax(line: str) -> str:
    """Returns an error message if a line begins with a C-style comment or a Markdown fence, or else ""."""
    fence = _FENCE.match(line)
    if fence is not None:
        return f'"{fence[1]}" is Markdown: remove the line'
    found = _COMMENT.match(line)
    return f'"{found[1]}" does not begin a comment here: write "#"' if found else ""


def explain(problem: yaml.MarkedYAMLError, text: str, offset: int) -> Unreadable:
    """Converts a parser's error for the user. `offset` is the number of lines in the file before `text`."""
    mark = problem.problem_mark or problem.context_mark
    if mark is None:
        return Unreadable(offset + 1, f"not YAML: {problem.problem or problem.context}")
    first_line = problem.context_mark.line if problem.context_mark else mark.line
    lines = text.split("\n", mark.line + 1)[: mark.line + 1]
    line_text = lines[mark.line] if mark.line < len(lines) else ""
    # The parser often reports the line after the mistake.
    for number in range(max(min(first_line, mark.line - 1), 0), len(lines)):
        # An invisible character, such as a zero-width space, may be the cause.
        character = invisible.in_line(lines[number])
        message = invisible.error_message(character) if character else explain_foreign_syntax(lines[number])
        if message:
            return Unreadable(offset + number + 1, f"not YAML: {message}")
    message = _explain_line(problem, line_text, mark.column)
    if not message:
        message = _explain_text_after_document_end(problem, lines, mark.line)
    if not message:
        message = str(problem.problem or problem.context or "cannot be read")
        message = _EXPLANATIONS.get(message, message)
        if first_line != mark.line:
            message += f" (it began on line {first_line + 1 + offset})"
    return Unreadable(offset + mark.line + 1, f"not YAML: {message}")


def explain_without_text(problem: yaml.MarkedYAMLError, text: str) -> Unreadable:
    """Like `explain`, but for a text that may contain secrets: the message quotes none of it."""
    mark = problem.problem_mark or problem.context_mark
    line = mark.line if mark else 0
    message = _EXPLANATIONS.get(str(problem.problem), "check the indentation, the quotes and the brackets")
    # The parser often reports the line after the mistake.
    for number, line_content in list(enumerate(text.split("\n", line + 1)))[max(line - 1, 0) : line + 1]:
        if character := invisible.in_line(line_content):
            return Unreadable(number + 1, f"not YAML: {invisible.error_message(character)}")
    if mark and text[mark.index : mark.index + 1] == "\t":
        message = "a tab: use spaces"
    elif problem.context_mark and problem.context_mark.line != line:
        message += f" (it began on line {problem.context_mark.line + 1})"
    return Unreadable(line + 1, f"not YAML: {message}")


def _explain_line(problem: yaml.MarkedYAMLError, line_text: str, column: int) -> str:
    """Returns an error message if the line itself shows a common mistake, or else ""."""
    indentation = line_text[: len(line_text) - len(line_text.lstrip())]
    if "\t" in indentation or line_text[column : column + 1] == "\t":
        return "a tab in the indentation: use spaces"
    if "{{" in line_text:
        return "{{ … }} is a template's placeholder: render the template first"
    message = str(problem.problem)
    context = str(problem.context)
    if message.startswith("found character") and line_text[column : column + 1] in ("@", "`", "%"):
        return _explain_missing_quotes(line_text[column:])
    if context in ("while scanning an alias", "while scanning an anchor") and problem.context_mark:
        return _explain_missing_quotes(line_text[problem.context_mark.column :])
    # "hexdecimal" is the parser's own spelling.
    if "escape" in message or "hexdecimal" in message:
        return _explain_escape(line_text, column)
    closes_quote = line_text[:column].rstrip()[-1:] in ("'", '"')
    if closes_quote and "expected" in message and line_text[column : column + 1] != ":":
        return (
            f"{_quoted_excerpt(line_text[column:])} follows a closing quote: put the whole text in quotes, "
            "and write '' for a ' inside single quotes"
        )
    return ""


def _explain_missing_quotes(text: str) -> str:
    word = text.partition(" #")[0].strip()
    return f'a text cannot start with "{word[:1]}" without quotes: write {_quoted_excerpt(word)}'


def _explain_escape(line_text: str, column: int) -> str:
    at = line_text.rfind("\\", 0, column + 1)
    return (
        f'"{line_text[at : at + 2]}" means a special character in double quotes: '
        r"put the text in single quotes, or write \\ for each \ "
    ).rstrip()


def _explain_text_after_document_end(problem: yaml.MarkedYAMLError, lines: list[str], number: int) -> str:
    """Returns an error message if text follows the end-of-document marker `...`, or else "".

    `number` is the index in `lines` of the line at which the parser has failed.
    """
    if "document start" not in str(problem.problem):
        return ""
    if not any(_DOCUMENT_END.match(line) for line in lines[: number + 1]):
        return ""
    return (
        'the "..." above ends the document, and text follows: remove the "...", '
        'or write "---" in its place if another document begins'
    )


def _quoted_excerpt(text: str) -> str:
    text = text.strip()
    if len(text) > _SHOWN_LENGTH_MAX:
        text = text[: _SHOWN_LENGTH_MAX - 1] + "…"
    return json.dumps(text, ensure_ascii=False)
