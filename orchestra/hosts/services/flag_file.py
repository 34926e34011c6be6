"""A program that reads a configuration file from standard input, and prints its entries as JSON.

It has a process of its own, so that an agent never holds the YAML parser. Unlike in a manifest, a word stays
as it is written: its flag gives it a type, so the label `version: 1.10` keeps its zero.
"""

import json
import sys
from collections.abc import Iterator

import yaml

from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.objects.syntax.settings import NULL, compose
from orchestra.objects.syntax.tree import Unreadable

# Aliases multiply what a small file holds.
_KEYS_MAX = 200


def entries(text: str | bytes) -> list[tuple[int, str, object]]:
    """Returns the line, key and value of each setting. Its error, Unreadable, never quotes the text."""
    root = compose(text.encode() if isinstance(text, str) else text)
    if root is None or root.tag == NULL:
        return []
    if not isinstance(root, yaml.MappingNode) or len(root.value) > _KEYS_MAX:
        raise Unreadable(_line(root), 'expected one "FLAG: VALUE" for each setting, such as "name: pi1"')
    return [(line, key, _value(node)) for line, key, node in _pairs(root)]


def _line(node: yaml.Node) -> int:
    return int(node.start_mark.line) + 1


def _pairs(node: yaml.MappingNode) -> Iterator[tuple[int, str, yaml.Node]]:
    lines: dict[str, int] = {}
    for key, value in node.value:
        name = _word(key)
        if name in lines:
            raise Unreadable(_line(key), f"line {lines[name]} has the same key: remove one of them")
        lines[name] = _line(key)
        yield lines[name], name, value


def _value(node: yaml.Node) -> object:
    if isinstance(node, yaml.MappingNode):
        return {key: _word(value) for _, key, value in _pairs(node)}
    if isinstance(node, yaml.SequenceNode):
        return [_word(each) for each in node.value]
    return None if node.tag == NULL else _word(node)


def _word(node: yaml.Node) -> str:
    if not isinstance(node, yaml.ScalarNode):
        raise Unreadable(_line(node), "expected a single value here, not a list or a map")
    if node.tag.startswith("!"):
        raise Unreadable(_line(node), 'a text that starts with "!" needs quotes')
    return "" if node.tag == NULL else str(node.value)


if __name__ == "__main__":
    skip_last_collections()
    try:
        json.dump({"entries": entries(sys.stdin.buffer.read())}, sys.stdout)
    except Unreadable as error:
        json.dump({"line": error.line, "error": error.message}, sys.stdout)
