"""Reads JSON into trees whose values know their lines, which json.loads does not tell.

A text may hold several values. Nothing recurses, so deep nesting is an error and not a crash.
"""

import json
import re
from typing import Any

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, TreeBuilder, Unreadable
from orchestra.objects.syntax.yaml_errors import explain_foreign_syntax

# Possessive quantifiers, so that an unclosed quote fails in linear time.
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
    """All values of a text. Raises: Unreadable with the first syntax error."""
    documents: list[Document] = []
    reader = _Reader(text)
    while True:
        builder = TreeBuilder(budget)
        if not reader.read_value(builder):
            return documents
        document = builder.document()
        if document is not None:
            documents.append(document)


class _Reader:
    def __init__(self, text: str) -> None:
        self.line = 1
        self._text = text
        self._at = 0

    def read_value(self, builder: TreeBuilder) -> bool:
        """Reads one value; False at the end of the text."""
        closers: list[str] = []
        after_value = False
        while True:
            name, token = self._token()
            if name == "end":
                if closers:
                    raise Unreadable(self.line, f'not JSON: the text ends before a closing "{closers[-1]}"')
                return False
            if after_value:
                after_value = self._separator(token, closers, builder)
            else:
                after_value = self._element(name, token, closers, builder)
            if after_value and not closers:
                return True

    def _separator(self, token: str, closers: list[str], builder: TreeBuilder) -> bool:
        """Handles what follows a value: a comma, or the end of its list or object.

        Returns whether it ended.
        """
        if token == closers[-1]:
            closers.pop()
            builder.end()
            return True
        if token != ",":
            raise Unreadable(self.line, f'not JSON: expected "," or "{closers[-1]}", found {token[:32]}')
        if closers[-1] == "}":
            self._key(*self._token(), builder)
        return False

    def _element(self, name: str, token: str, closers: list[str], builder: TreeBuilder) -> bool:
        if token in ("{", "["):
            builder.start(self.line, mapping=token == "{")
            closers.append("}" if token == "{" else "]")
            if token == "[":
                return self._closes_at_once("]", closers, builder)
            if self._closes_at_once("}", closers, builder):
                return True
            self._key(*self._token(), builder)
            return False
        if name == "mark":
            raise Unreadable(self.line, f'not JSON: expected a value, found "{token}"')
        builder.scalar(self._scalar(name, token), self.line, text="" if name == "string" else token)
        return True

    def _closes_at_once(self, closer: str, closers: list[str], builder: TreeBuilder) -> bool:
        at = self._at
        line = self.line
        if self._token()[1] == closer:
            closers.pop()
            builder.end()
            return True
        self._at = at
        self.line = line
        return False

    def _key(self, name: str, token: str, builder: TreeBuilder) -> None:
        if name != "string":
            raise Unreadable(
                self.line, f"not JSON: expected a key in quotes, found {token[:32] or 'the end'}"
            )
        line = self.line
        builder.key(self._scalar(name, token), line)
        if self._token()[1] != ":":
            raise Unreadable(self.line, 'not JSON: expected ":" after a key')

    def _token(self) -> tuple[str, str]:
        found = _TOKEN.match(self._text, self._at)
        if found is None or found.lastgroup is None:
            self.line += self._text.count("\n", self._at, self._blank_end())
            raise Unreadable(self.line, f"not JSON: {self._unexpected()}")
        token = found[found.lastgroup]
        self.line += self._text.count("\n", self._at, found.end())
        self._at = found.end()
        return found.lastgroup, token

    def _unexpected(self) -> str:
        """The error for text that is no token."""
        rest = self._text[self._blank_end() :][:16]
        if invisible.in_key(rest[:1]):
            return invisible.error_message(rest[0])
        return explain_foreign_syntax(rest) or f"{rest.partition(chr(10))[0]!r} is unexpected"

    def _blank_end(self) -> int:
        at = self._at
        while at < len(self._text) and self._text[at] in " \t\r\n":
            at += 1
        return at

    def _scalar(self, name: str, token: str) -> Any:
        if name == "word":
            return _WORDS[token]
        if name == "number":
            # A number too long for any field stays a string, so that the field's type error reports it.
            return json.loads(token) if len(token) <= _DIGITS_MAX else token
        try:
            text: str = json.loads(token)
            text.encode()
        except ValueError:
            raise Unreadable(self.line, f"not JSON: bad escape in {token[:32]}") from None
        return text
