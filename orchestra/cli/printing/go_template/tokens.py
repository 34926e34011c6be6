"""Splits a Go template (`-o go-template`) into plain text and actions, and the actions into tokens."""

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


class TemplateError(Exception):
    """An error in a template, or in a value that the template is filled with."""


class Token(NamedTuple):
    """One word, constant or sign (punctuation, such as `|` or `:=`) of an action."""

    # The name of the group of _TOKEN that has matched, such as "field", or "" for the end of an action.
    kind: str
    text: str
    # Whether space precedes the token. That distinguishes `.a .b`, two operands, from `.a.b`, which is one.
    follows_space: bool = True


class Scanner:
    """Reads a template's text from left to right. It drops comments, and trims space at `{{-` and `-}}`."""

    def __init__(self, text: str) -> None:
        self._text = text
        # The offset of the action that was read last, for error messages.
        self.offset = 0

    def parts(self) -> Iterator[str | list[Token]]:
        """Yields each piece of plain text, and the tokens of each action. Raises: TemplateError."""
        text = self._text
        offset = 0
        # Whether the previous action has ended with `-}}`.
        trims_left = False
        while True:
            opening = _OPEN.search(text, offset)
            plain = text[offset : opening.start() if opening else len(text)]
            if trims_left:
                plain = plain.lstrip(_SPACE)
            if opening and opening[1]:
                # The next action starts with `{{-`.
                plain = plain.rstrip(_SPACE)
            if plain:
                yield plain
            if opening is None:
                return
            self.offset, offset = opening.span()
            if text.startswith("/*", offset):
                end = text.find("*/", offset + 2)
                closing = _CLOSE.match(text, end + 2) if end >= 0 else None
                if not closing:
                    raise TemplateError("unclosed comment: */}} is missing")
            else:
                tokens, closing = self._action(offset)
                yield tokens
            offset = closing.end()
            trims_left = bool(closing[1])

    def _action(self, offset: int) -> tuple[list[Token], re.Match[str]]:
        tokens = []
        while not (closing := _CLOSE.match(self._text, offset)):
            if not (found := _TOKEN.match(self._text, offset)):
                raise TemplateError(_unexpected_character_message(self._text[offset:].lstrip(_SPACE)[:1]))
            kind = str(found.lastgroup)
            offset = found.end()
            tokens.append(Token(kind, found[kind], bool(found["space"])))
        return tokens, closing


def _unexpected_character_message(character: str) -> str:
    if character in ("", "}"):
        return "unclosed action: }} is missing"
    if character in "\"'`":
        return "unterminated quoted string"
    # For example, `.a-b` cannot read the key "a-b". The hint recommends the template function `index`.
    hint = ': read such a key with index . "a-b"' if character in "-/[" else ""
    return f"unexpected {character!r}{hint}"


def to_go_bytes(text: str) -> bytes:
    """Encodes a string as UTF-8, as Go stores it. Unlike a `str`, a Go string may hold invalid UTF-8."""
    return text.encode(errors="surrogateescape")


def from_go_bytes(data: bytes) -> str:
    """Returns the string for Go's bytes. It is the inverse of `to_go_bytes`."""
    return data.decode(errors="surrogateescape")


def parse_constant(token: Token) -> Any:
    """Returns the value of a token that is a string, a character or a number. Raises: TemplateError."""
    text = token.text
    try:
        if token.kind == "number":
            return _number(text)
        if text[0] == "`":
            return text[1:-1]
        value = from_go_bytes(_ESCAPE.sub(_unescaped, to_go_bytes(text[1:-1])))
        return ord(value) if token.kind == "character" else value
    except (ValueError, TypeError, KeyError):
        raise TemplateError(f"bad {token.kind} {text:.40}") from None


def _number(text: str) -> int | float:
    is_float = re.search("[.eE]", text) and "x" not in text.lower()
    value = float(text) if is_float else int(text, 8 if re.match(r"[-+]?0[0-9]", text) else 0)
    if abs(value) >= (float("inf") if is_float else 1 << 63):
        raise ValueError(text)
    return value


def _unescaped(found: re.Match[bytes]) -> bytes:
    hexadecimal, octal, code_point, letter = found.groups()
    if letter:
        return letter if letter == b"'" else ESCAPES[letter.decode()].encode()
    if code_point:
        return chr(int(code_point[1:], 16)).encode()
    return bytes([int(octal, 8) if octal else int(hexadecimal, 16)])
