"""A helper program that converts the YAML configuration file of a master or an agent to JSON.

Such a file has one `FLAG: VALUE` entry for each command-line flag. A master or an agent runs this module with
`python -m`, so that it need not keep the YAML parser in its own memory. The program reads the file from
standard input, and prints `{"entries": [[LINE, FLAG, VALUE], ...]}` or `{"line": N, "error": MESSAGE}`.

Unlike in a manifest, every scalar stays the string that was written, and the caller converts it to its flag's
type. So the label `version: 1.10` keeps its zero.
"""

import json
import sys
from collections.abc import Iterator

import yaml

from orchestra.objects.syntax.settings import NULL, compose
from orchestra.objects.syntax.tree import Unreadable

# The most settings in a file. Without a limit, many YAML aliases of one large value would give a huge output.
_KEYS_MAX = 200


def parse_entries(text: str | bytes) -> list[tuple[int, str, object]]:
    """Returns the line number, key and value of each setting.

    Raises: Unreadable if the text is malformed. The error has the line number, but never quotes the text,
    because the file may contain secrets.
    """
    root = compose(text.encode() if isinstance(text, str) else text)
    if root is None or root.tag == NULL:
        return []
    if not isinstance(root, yaml.MappingNode) or len(root.value) > _KEYS_MAX:
        raise Unreadable(
            _line_number(root), 'expected one "FLAG: VALUE" for each setting, such as "name: pi1"'
        )
    return [(line, key, _setting_value(node)) for line, key, node in _mapping_entries(root)]


def _line_number(node: yaml.Node) -> int:
    return int(node.start_mark.line) + 1


def _mapping_entries(node: yaml.MappingNode) -> Iterator[tuple[int, str, yaml.Node]]:
    """Yields the line number, key and value of each entry of a mapping, and rejects duplicate keys."""
    lines: dict[str, int] = {}
    for key, value in node.value:
        name = _scalar_text(key)
        if name in lines:
            raise Unreadable(_line_number(key), f"line {lines[name]} has the same key: remove one of them")
        lines[name] = _line_number(key)
        yield lines[name], name, value


def _setting_value(node: yaml.Node) -> object:
    """Returns a setting's value: None, a string, a list of strings or a dictionary of strings."""
    if isinstance(node, yaml.MappingNode):
        return {key: _scalar_text(value) for _, key, value in _mapping_entries(node)}
    if isinstance(node, yaml.SequenceNode):
        return [_scalar_text(each) for each in node.value]
    return None if node.tag == NULL else _scalar_text(node)


def _scalar_text(node: yaml.Node) -> str:
    """Returns a scalar as it was written, or "" for null."""
    if not isinstance(node, yaml.ScalarNode):
        raise Unreadable(_line_number(node), "expected a single value here, not a list or a map")
    if node.tag.startswith("!"):
        raise Unreadable(_line_number(node), 'a text that starts with "!" needs quotes')
    return "" if node.tag == NULL else str(node.value)


if __name__ == "__main__":
    try:
        json.dump({"entries": parse_entries(sys.stdin.buffer.read())}, sys.stdout)
    except Unreadable as error:
        json.dump({"line": error.line, "error": error.message}, sys.stdout)
