"""Splits a `command` or an `entrypoint` that is written as one string into words, as Docker Compose does.

No shell is involved, and the rules are not quite a shell's, so `shlex` would give other words. A backslash
escapes any character outside single quotes, `\\n` and `\\t` are a line break and a tab, and the command ends
at the first operator such as `&&` or `>`.
"""

import re

# Before Python 3.11.5, a possessive quantifier on a group can match wrongly, so no group has one.
_PIECE = re.compile(
    r"""
      (?P<space>[ \t\r\n]++)
    | '(?P<single_quoted>[^']*+)'
    | "(?P<double_quoted>(?:[^"\\]++|\\.)*)"
    | (?P<substitution>`(?:[^`\\]++|\\.)*`|\$\((?:[^()\\]++|\\.)*\))
    | (?P<operator>[;&|<>])
    | (?P<unquoted>(?:[^ \t\r\n'"`()$;&|<>\\]++|\\.|\$(?!\())+)
    """,
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_CONTROL_CHARACTERS = {"n": "\n", "t": "\t"}


def split_command(text: str) -> tuple[list[str], str]:
    """Returns the words, and the operator at which the command was cut off or "". Raises ValueError."""
    words: list[str] = []
    # The pieces of the current word. A pair of quotes adds one even if it is empty.
    pieces: list[str] = []
    operator = ""
    position = 0
    while position < len(text) and not operator:
        match = _PIECE.match(text, position)
        if match is None:
            raise ValueError(_explain(text[position]))
        position = match.end()
        kind = match.lastgroup or ""
        if kind == "operator":
            operator = match[0]
            # The digits in "2>" belong to the redirection.
            if operator == ">" and "".join(pieces).isdecimal():
                pieces = []
        elif kind in ("single_quoted", "substitution"):
            pieces.append(match[kind])
        elif kind != "space":
            pieces.append(_ESCAPE.sub(lambda each: _CONTROL_CHARACTERS.get(each[1], each[1]), match[kind]))
        elif pieces:
            words.append("".join(pieces))
            pieces = []
    if pieces:
        words.append("".join(pieces))
    return words, operator


def _explain(character: str) -> str:
    if character == "\\":
        return "the command ends with a backslash"
    if character in "()$":
        return "the command has a parenthesis outside quotes: quote it, or write the command as a list"
    return f"the command lacks a closing quote ({character})"
