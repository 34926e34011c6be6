"""Parses JSON manifests into trees in which every value has its line number, which json.loads cannot do.

A text may have several top-level values, each of which becomes a document. The parser does not recurse, so
deep nesting causes an error and not a stack overflow.
"""

import json
import re
from typing import Any

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, TreeBuilder, Unreadable
from orchestra.objects.syntax.yaml_errors import explain_foreign_syntax

# The name of the group that matches is the token's type. The quantifiers are possessive, so that an unclosed
# quote fails in linear time.
_TOKEN = re.compile(
    r'[ \t\r\n]*+(?:(?P<mark>[\[\]{},:])|(?P<string>"(?:[^"\\\x00-\x1f]++|\\.)*+")'
    r"|(?P<number>-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][-+]?[0-9]++)?)"
    r"|(?P<word>true|false|null)|(?P<end>\Z))"
)
_WORDS = {"true": True, "false": False, "null": None}
_DIGITS_MAX = 40


def looks_like_json(text: str) -> bool:
    """Whether the text begins with an object or a list."""
    return text.lstrip()[:1] in ("{", "[")


def read_json(text: str, budget: Budget) -> list[Document]:
    """Returns a document for each top-level value. Raises: Unreadable with the first syntax error."""
    documents: list[Document] = []
    reader = _Reader(text)
    while True:
        builder = TreeBuilder(budget)
        if not reader.read_value(builder):
            return documents
        # This is None if the top-level value is `null`.
        document = builder.document()
        if document is not None:
            documents.append(document)


class _Reader:
    """Splits JSON text into tokens, and passes its values to a `TreeBuilder`."""

    def __init__(self, text: str) -> None:
        self.line = 1
        self._text = text
        self._position = 0

    def read_value(self, builder: TreeBuilder) -> bool:
        """Reads one top-level value. Returns False if the text has no more values."""
        # The closing bracket of each list or object that is still open, the innermost last.
        closers: list[str] = []
        after_value = False
        while True:
            token_type, token = self._next_token()
            if token_type == "end":
                if closers:
                    raise Unreadable(self.line, f'not JSON: the text ends before a closing "{closers[-1]}"')
                return False
            if after_value:
                after_value = self._read_separator(token, closers, builder)
            else:
                after_value = self._begin_value(token_type, token, closers, builder)
            if after_value and not closers:
                return True

    def _read_separator(self, token: str, closers: list[str], builder: TreeBuilder) -> bool:
        """Handles the token after a value: a comma, or the closing bracket of its list or object.

        Returns True if the token closed the list or object.
        """
        if token == closers[-1]:
            closers.pop()
            builder.end()
            return True
        if token != ",":
            raise Unreadable(self.line, f'not JSON: expected "," or "{closers[-1]}", found {token[:32]}')
        if closers[-1] == "}":
            self._read_key(*self._next_token(), builder)
        return False

    def _begin_value(self, token_type: str, token: str, closers: list[str], builder: TreeBuilder) -> bool:
        """Handles the first token of a value. Returns True if the value is already complete."""
        if token in ("{", "["):
            builder.start(self.line, mapping=token == "{")
            closers.append("}" if token == "{" else "]")
            if token == "[":
                return self._close_if_empty("]", closers, builder)
            if self._close_if_empty("}", closers, builder):
                return True
            self._read_key(*self._next_token(), builder)
            return False
        if token_type == "mark":
            raise Unreadable(self.line, f'not JSON: expected a value, found "{token}"')
        # With `spelling=`, a type error can quote a number, `true`, `false` or `null` as it was written.
        builder.scalar(
            self._parse_scalar(token_type, token), self.line, spelling="" if token_type == "string" else token
        )
        return True

    def _close_if_empty(self, closer: str, closers: list[str], builder: TreeBuilder) -> bool:
        """Consumes the next token and returns True if it closes the list or object that was just opened."""
        position = self._position
        line = self.line
        if self._next_token()[1] == closer:
            closers.pop()
            builder.end()
            return True
        self._position = position
        self.line = line
        return False

    def _read_key(self, token_type: str, token: str, builder: TreeBuilder) -> None:
        if token_type != "string":
            raise Unreadable(
                self.line, f"not JSON: expected a key in quotes, found {token[:32] or 'the end'}"
            )
        line = self.line
        builder.key(self._parse_scalar(token_type, token), line)
        if self._next_token()[1] != ":":
            raise Unreadable(self.line, 'not JSON: expected ":" after a key')

    def _next_token(self) -> tuple[str, str]:
        """Consumes the next token, and returns its type (a group name of _TOKEN) and its text."""
        found = _TOKEN.match(self._text, self._position)
        if found is None or found.lastgroup is None:
            self.line += self._text.count("\n", self._position, self._next_non_space_position())
            raise Unreadable(self.line, f"not JSON: {self._invalid_token_message()}")
        token = found[found.lastgroup]
        self.line += self._text.count("\n", self._position, found.end())
        self._position = found.end()
        return found.lastgroup, token

    def _invalid_token_message(self) -> str:
        """Returns the error message for the text at the current position, which is not a valid token."""
        rest = self._text[self._next_non_space_position() :][:16]
        is_invisible_character = bool(invisible.first_anywhere(rest[:1]))
        if is_invisible_character:
            return invisible.error_message(rest[0])
        return explain_foreign_syntax(rest) or f"{rest.partition(chr(10))[0]!r} is unexpected"

    def _next_non_space_position(self) -> int:
        position = self._position
        while position < len(self._text) and self._text[position] in " \t\r\n":
            position += 1
        return position

    def _parse_scalar(self, token_type: str, token: str) -> Any:
        if token_type == "word":
            return _WORDS[token]
        if token_type == "number":
            # No API field holds so long a number. Keep it as a string, so that decoding the manifest later
            # reports a wrong type for its field.
            return json.loads(token) if len(token) <= _DIGITS_MAX else token
        try:
            text: str = json.loads(token)
            # This raises for a lone surrogate, which UTF-8 cannot represent.
            text.encode()
        except ValueError:
            raise Unreadable(self.line, f"not JSON: bad escape in {token[:32]}") from None
        return text
