"""Parses the YAML of a Compose file into trees of nodes.

It uses the tree builder of manifests, which expands aliases and merge keys within limits. What differs from
manifests is the meaning of unquoted scalars, and two tags. `!reset` removes the value that an earlier file
gave a key, and `!override` replaces that value instead of being merged with it.
"""

import re
from dataclasses import dataclass
from typing import TypeAlias

import yaml

from orchestra.compose.loading.context import LoadContext
from orchestra.compose.loading.nodes import Node, Scalar
from orchestra.compose.loading.scalars import resolve_unquoted
from orchestra.compose.project import KeyPath, Location
from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, TreeBuilder, TreeNode, Unreadable
from orchestra.objects.syntax.yaml_errors import explain
from orchestra.objects.syntax.yaml_reader import (
    LOADER,
    check_characters,
    check_first_line,
    without_harmless_tabs,
)

_RESET = "!reset"
_OVERRIDE = "!override"
_STANDARD_TAG = "tag:yaml.org,2002:"
_NON_STRING_TAGS = tuple(_STANDARD_TAG + name for name in ("int", "float", "bool", "null", "timestamp"))
_ANCHOR_CHARACTER = re.compile(r"(?![:,\[\]{}])[!-~]")
_SURROGATE = re.compile("[\ud800-\udfff]")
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


def parse_documents(context: LoadContext, text: str, file: str) -> list[ComposeDocument]:
    """Returns the documents of a text, without empty ones. `file` is its name for messages."""
    text = without_harmless_tabs(text)
    try:
        check_characters(text)
        check_first_line(text, 0)
        try:
            documents = _parse(context, text, file, LOADER)
        except yaml.MarkedYAMLError as problem:
            if problem.context not in ("while scanning an alias", "while scanning an anchor"):
                raise
            documents = _parse(context, text, file, _WideAnchorLoader)
    except Unreadable as problem:
        context.fail(Location(file, problem.line), problem.message)
    except yaml.MarkedYAMLError as problem:
        explained = explain(problem, text, 0)
        context.fail(Location(file, explained.line), explained.message)
    except (yaml.YAMLError, ValueError, OverflowError) as problem:
        # PyYAML raises the last two for an escape that is no character.
        context.fail(Location(file), f"not YAML: {str(problem).splitlines()[0]}")
    return [_convert_document(context, document, file) for document in documents]


def _parse(context: LoadContext, text: str, file: str, loader: type[yaml.SafeLoader]) -> list[Document]:
    documents = []
    budget = Budget()
    builder = TreeBuilder(budget)
    for number, event in enumerate(yaml.parse(text, Loader=loader)):
        line = event.start_mark.line + 1 if event.start_mark else 0
        if number % _EVENTS_PER_VALUE == 0:
            context.count_against_limits(Location(file, line), values=1)
        if isinstance(event, yaml.ScalarEvent):
            _add_scalar(context, builder, event, Location(file, line))
        elif isinstance(event, yaml.CollectionStartEvent):
            is_mapping = isinstance(event, yaml.MappingStartEvent)
            builder.start(line, mapping=is_mapping, anchor=event.anchor or "", tag=event.tag or "")
        elif isinstance(event, yaml.CollectionEndEvent):
            builder.end()
        elif isinstance(event, yaml.AliasEvent):
            builder.alias(event.anchor or "", line)
        elif isinstance(event, yaml.DocumentEndEvent):
            document = builder.document()
            if document is not None:
                documents.append(document)
            builder = TreeBuilder(budget)
    return documents


def _add_scalar(context: LoadContext, builder: TreeBuilder, event: yaml.ScalarEvent, where: Location) -> None:
    # libyaml rejects such an escape itself, but PyYAML's own parser does not.
    if not event.value.isascii() and _SURROGATE.search(event.value):
        raise Unreadable(
            where.line, r"an escape from \ud800 to \udfff is no character: write the character itself"
        )
    # `implicit[0]` is true if the scalar has neither quotes nor a tag.
    is_unquoted = event.implicit[0]
    value: Scalar = event.value
    if is_unquoted or event.tag in _NON_STRING_TAGS:
        value = resolve_unquoted(event.value)
    character = invisible.around_value(event.value) if is_unquoted else ""
    if character:
        context.warn(where, invisible.error_message(character))
    if event.tag == _STANDARD_TAG + "binary":
        raise Unreadable(where.line, "the tag !!binary is not supported: write the text itself")
    if not builder.wants_key():
        builder.scalar(value, where.line, anchor=event.anchor or "", tag=event.tag or "")
    elif type(value) is str:
        builder.key(value, where.line, plain=is_unquoted)
    else:
        raise Unreadable(where.line, f'a key must be a string: write "{event.value}" in quotes')


def _convert_document(context: LoadContext, document: Document, file: str) -> ComposeDocument:
    for problem in document.problems:
        context.error(Location(file, problem.line), problem.message, problem.path[:-1])
    resets: Resets = {}

    def convert(tree: TreeNode, line: int, path: KeyPath) -> Node:
        location = Location(file, line)
        text_length = len(tree.value) if isinstance(tree.value, str) else sum(map(len, tree.members))
        context.count_against_limits(location, values=1, characters=text_length)
        if tree.tag not in ("", "!", _RESET, _OVERRIDE) and not tree.tag.startswith(_STANDARD_TAG):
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

    assert document.root is not None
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
