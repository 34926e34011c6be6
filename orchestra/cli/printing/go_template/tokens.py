"""Splits a template into text and actions, and actions into tokens."""

import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

_SPACE: Final = " \t\r\n"
_OPEN: Final = re.compile(r"\{\{(-[ \t\r\n])?")
_CLOSE: Final = re.compile(r"([ \t\r\n]+-)\}\}|[ \t\r\n]*\}\}")
_TOKEN: Final = re.compile(
    r"""(?P<space>[ \t\r\n]*)(?:
    (?P<string>"(?:[^"\\\n]|\\.)*+"|`[^`]*`) | (?P<character>'(?:[^'\\\n]|\\.)++')
    | (?P<number>[-+]?\.?[0-9](?:[eE][-+]|[\w.])*+) | (?P<field>\.\w+) | (?P<variable>\$\w*) | (?P<word>\w+)
    | (?P<sign>:=|[=|(),.]))""",
    re.VERBOSE,
)
_ESCAPE: Final = re.compile(
    rb"\\(?:x([0-9a-fA-F]{2})|([0-3][0-7]{2})|(u[0-9a-fA-F]{4}|U00[0-9a-fA-F]{6})|(.))"
)
# The character that each escape stands for, by the letter after the backslash.
ESCAPES: Final = dict(zip('abfnrtv\\"', '\a\b\f\n\r\t\v\\"', strict=True))


class Mistake(Exception):
    """An error in a template, or in a value that the template is filled with."""


class Token(NamedTuple):
    """One word, constant or sign of an action."""

    # The name of the group of _TOKEN that has matched, or "" for the end of an action.
    kind: str
    text: str
    # Whether space precedes the token. That tells `.a .b`, two operands, from `.a.b`, which is one.
    is_apart: bool = True


class Scanner:
    """Reads a template's text from left to right. It drops comments, and trims space at `{{-` and `-}}`."""

    def __init__(self, text: str) -> None:
        self._text = text
        # The offset of the action that was read last, for error messages.
        self.at = 0

    def parts(self) -> Iterator[str | list[Token]]:
        """Yields each piece of plain text, and the list of tokens of each action. Raises: Mistake."""
        text = self._text
        at = 0
        trims = False
        while True:
            opening = _OPEN.search(text, at)
            plain = text[at : opening.start() if opening else len(text)].lstrip(_SPACE * trims)
            if plain := plain.rstrip(_SPACE if opening and opening[1] else ""):
                yield plain
            if opening is None:
                return
            self.at, at = opening.span()
            if text.startswith("/*", at):
                end = text.find("*/", at + 2)
                if end < 0 or not (closing := _CLOSE.match(text, end + 2)):
                    raise Mistake("unclosed comment: */}} is missing")
            else:
                tokens, closing = self._action(at)
                yield tokens
            at = closing.end()
            trims = bool(closing[1])

    def _action(self, at: int) -> tuple[list[Token], re.Match[str]]:
        tokens = []
        while not (closing := _CLOSE.match(self._text, at)):
            if not (found := _TOKEN.match(self._text, at)):
                raise Mistake(_unexpected(self._text[at:].lstrip(_SPACE)[:1]))
            kind = str(found.lastgroup)
            at = found.end()
            tokens.append(Token(kind, found[kind], bool(found["space"])))
        return tokens, closing


def _unexpected(character: str) -> str:
    if character in "}":
        return "unclosed action: }} is missing"
    if character in "\"'`":
        return "unterminated quoted string"
    return f"unexpected {character!r}" + ': read such a key with index . "a-b"' * (character in "-/[")


def encoded(text: str) -> bytes:
    """Returns the bytes that Go would have for a string. Surrogates stand for bytes that are not UTF-8."""
    return text.encode(errors="surrogateescape")


def decoded(data: bytes) -> str:
    """Returns the string for Go's bytes. It is the inverse of `encoded`."""
    return data.decode(errors="surrogateescape")


def constant(token: Token) -> Any:
    """Returns the value of a token that is a string, a character or a number. Raises: Mistake."""
    text = token.text
    try:
        if token.kind == "number":
            return _number(text)
        if text[0] == "`":
            return text[1:-1]
        value = decoded(_ESCAPE.sub(_unescaped, encoded(text[1:-1])))
        return ord(value) if token.kind == "character" else value
    except (ValueError, TypeError, KeyError):
        raise Mistake(f"bad {token.kind} {text:.40}") from None


def _number(text: str) -> int | float:
    is_float = re.search("[.eE]", text) and "x" not in text.lower()
    value = float(text) if is_float else int(text, 8 if re.match(r"[-+]?0[0-9]", text) else 0)
    if abs(value) >= (float("inf") if is_float else 1 << 63):
        raise ValueError(text)
    return value


def _unescaped(found: re.Match[bytes]) -> bytes:
    hexadecimal, octal, point, letter = found.groups()
    if letter:
        return letter if letter == b"'" else ESCAPES[letter.decode()].encode()
    if point:
        return chr(int(point[1:], 16)).encode()
    return bytes([int(octal, 8) if octal else int(hexadecimal, 16)])
