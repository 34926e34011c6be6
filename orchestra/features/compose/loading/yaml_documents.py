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

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.scalars import resolve_unquoted
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, Location, Scalar, TreeNode, Unreadable
from orchestra.objects.syntax.yaml_reader import NON_STRING_TAGS, STANDARD_TAG, Dialect, read_yaml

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

    root: TreeNode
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
        self.file = file

    def events(self, text: str, line_offset: int) -> Iterator[Any]:
        for number, event in enumerate(self._events_with_wide_anchors(text, line_offset)):
            if number % _EVENTS_PER_VALUE == 0:
                location = Location(self.file, line_offset + event.start_mark.line + 1)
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
        character = invisible.around_value(event.value)
        if is_unquoted and character:
            self._context.warn(Location(self.file, line), invisible.error_message(character))
        if event.tag == STANDARD_TAG + "binary":
            raise Unreadable(line, "the tag !!binary is not supported: write the text itself")
        return resolve_unquoted(event.value) if is_unquoted or event.tag in _NON_STRING_TAGS else event.value

    def check_collection(self, tag: str | None, line: int) -> None:
        """Allows any tag. `_apply_tags` warns of unknown ones, with their paths."""


def parse_documents(context: LoadContext, text: str, file: str) -> list[ComposeDocument]:
    """Returns the documents of a text, without empty ones. `file` is its name for messages."""
    documents = read_yaml(text, Budget(), _ComposeDialect(context, file))
    return [_apply_tags(context, document, file) for document in documents]


def _apply_tags(context: LoadContext, document: Document, file: str) -> ComposeDocument:
    """Reports a document's problems, counts it against the limits, and takes out the values with `!reset`."""
    if document.root is None:
        context.fail(Location(file, document.problems[-1].line), document.problems[-1].message)
    for problem in document.problems:
        context.error(Location(file, problem.line), problem.message, problem.path[:-1])
    resets: Resets = {}

    def visit(node: TreeNode, path: KeyPath) -> TreeNode:
        text_length = len(node.value) if isinstance(node.value, str) else sum(map(len, node.members))
        context.count_against_limits(node.location, values=1, characters=text_length)
        if node.tag not in ("", "!", _RESET, _OVERRIDE) and not node.tag.startswith(STANDARD_TAG):
            message = f'"{node.tag}" is a YAML tag, and is ignored: a text that begins with "!" needs quotes'
            context.warn(node.location, message, path)
        if node.is_list:
            kept = [item for item in node.items if item.tag != _RESET]
            return TreeNode([visit(item, (*path, index)) for index, item in enumerate(kept)], node.location)
        if not node.is_mapping:
            return node
        members = {}
        for key, member in node.members.items():
            if member.tag in (_RESET, _OVERRIDE):
                _mark(resets, (*path, key))
            if member.tag != _RESET:
                members[key] = visit(member, (*path, key))
        return TreeNode(members, node.location)

    root = visit(document.root, ())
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
