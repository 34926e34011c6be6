"""Parses the YAML of a Compose file into trees of nodes.

It is a dialect for the reader of manifests, which expands aliases and merge keys within limits. What differs
is the meaning of unquoted scalars, and two tags. `!reset` removes the value that an earlier file gave a key,
and `!override` replaces that value instead of being merged with it.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any, TypeAlias

import yaml

from orchestra.compose.loading.context import LoadContext
from orchestra.compose.loading.nodes import Node, Scalar
from orchestra.compose.loading.scalars import resolve_unquoted
from orchestra.compose.project import KeyPath, Location
from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, TreeNode, Unreadable
from orchestra.objects.syntax.yaml_reader import (
    NON_STRING_TAGS,
    STANDARD_TAG,
    Dialect,
    read_yaml,
)

_RESET = "!reset"
_OVERRIDE = "!override"
_NON_STRING_TAGS = (*NON_STRING_TAGS, STANDARD_TAG + "timestamp")
_ANCHOR_CHARACTER = re.compile(r"(?![:,\[\]{}])[!-~]")
# Parsing already counts against the limit on values, so that a huge file is refused early. This many of the
# parser's events count as one value.
_EVENTS_PER_VALUE = 4

# The keys that have the tag `!reset` or `!override`, as nested dictionaries. True marks a tagged key.
Resets: TypeAlias = dict[str, "Resets | bool"]


@dataclass(frozen=True, slots=True)
class ComposeDocument:
    """One YAML document of a Compose file. Values with the tag `!reset` are not in its tree."""

    root: Node
    resets: Resets


class _WideAnchorLoader(yaml.SafeLoader):
    """PyYAML's slow parser, extended to anchors such as `&app.env`, which libyaml rejects."""

    def scan_anchor(self, token_class: type[yaml.AnchorToken | yaml.AliasToken]) -> yaml.Token:
        start = self.get_mark()
        length = 1
        while _ANCHOR_CHARACTER.match(self.peek(length)):
            length += 1
        if length == 1:
            return super().scan_anchor(token_class)  # type: ignore[no-untyped-call,no-any-return]
        name = self.prefix(length)[1:]
        self.forward(length)
        return token_class(name, start, self.get_mark())


class _ComposeDialect(Dialect):
    def __init__(self, context: LoadContext, file: str) -> None:
        self._context = context
        self._file = file

    def events(self, text: str, line_offset: int) -> Iterator[Any]:
        for number, event in enumerate(self._events_with_wide_anchors(text, line_offset)):
            if number % _EVENTS_PER_VALUE == 0:
                location = Location(self._file, line_offset + event.start_mark.line + 1)
                self._context.count_against_limits(location, values=1)
            yield event

    def _events_with_wide_anchors(self, text: str, line_offset: int) -> Iterator[Any]:
        count = 0
        try:
            for event in super().events(text, line_offset):
                count += 1
                yield event
        except yaml.MarkedYAMLError as problem:
            if problem.context not in ("while scanning an alias", "while scanning an anchor"):
                raise
            yield from islice(yaml.parse(text, Loader=_WideAnchorLoader), count, None)

    def key(self, event: yaml.ScalarEvent, line: int) -> str:
        key = self.value(event, line)
        if type(key) is not str:
            raise Unreadable(line, f'a key must be a string: write "{event.value}" in quotes')
        return key

    def value(self, event: yaml.ScalarEvent, line: int) -> Scalar:
        is_unquoted = event.implicit[0]
        if is_unquoted and (character := invisible.around_value(event.value)):
            self._context.warn(Location(self._file, line), invisible.error_message(character))
        if event.tag == STANDARD_TAG + "binary":
            raise Unreadable(line, "the tag !!binary is not supported: write the text itself")
        return resolve_unquoted(event.value) if is_unquoted or event.tag in _NON_STRING_TAGS else event.value

    def check_collection(self, tag: str | None, line: int) -> None:
        """Allows any tag. `_convert_document` warns of unknown ones, with their paths."""


def parse_documents(context: LoadContext, text: str, file: str) -> list[ComposeDocument]:
    """Returns the documents of a text, without empty ones. `file` is its name for messages."""
    documents = read_yaml(text, Budget(), _ComposeDialect(context, file))
    return [_convert_document(context, document, file) for document in documents]


def _convert_document(context: LoadContext, document: Document, file: str) -> ComposeDocument:
    if document.root is None:
        context.fail(Location(file, document.problems[-1].line), document.problems[-1].message)
    for problem in document.problems:
        context.error(Location(file, problem.line), problem.message, problem.path[:-1])
    resets: Resets = {}

    def convert(tree: TreeNode, line: int, path: KeyPath) -> Node:
        location = Location(file, line)
        text_length = len(tree.value) if isinstance(tree.value, str) else sum(map(len, tree.members))
        context.count_against_limits(location, values=1, characters=text_length)
        if tree.tag not in ("", "!", _RESET, _OVERRIDE) and not tree.tag.startswith(STANDARD_TAG):
            message = f'"{tree.tag}" is a YAML tag, and is ignored: a text that begins with "!" needs quotes'
            context.warn(location, message, path)
        if isinstance(tree.value, list):
            kept = [item for item in tree.items if item.tag != _RESET]
            items = [convert(item, item.line, (*path, index)) for index, item in enumerate(kept)]
            return Node(items, location)
        if not isinstance(tree.value, dict):
            return Node(tree.value, location)
        members = {}
        for key, member in tree.members.items():
            if member.tag in (_RESET, _OVERRIDE):
                _mark(resets, (*path, key))
            if member.tag != _RESET:
                members[key] = convert(member, tree.keys[key], (*path, key))
        return Node(members, location)

    root = convert(document.root, document.root.line, ())
    if not root.is_mapping:
        context.fail(root.location, 'a Compose file must be a mapping, with a key such as "services"')
    return ComposeDocument(root, resets)


def _mark(resets: Resets, path: KeyPath) -> None:
    """Adds a tagged key to `resets`.

    A key inside a list, or below another tagged key, is skipped: its tag cannot affect earlier files.
    """
    level: Resets | bool = resets
    for step in path[:-1]:
        if isinstance(step, int) or not isinstance(level, dict):
            return
        level = level.setdefault(step, {})
    if isinstance(level, dict):
        level[str(path[-1])] = True
