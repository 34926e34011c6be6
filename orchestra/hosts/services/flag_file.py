"""A helper program that converts the YAML configuration file of a master or an agent to JSON.

Such a file has one `FLAG: VALUE` entry for each command-line flag. A master or an agent runs this module with
`python -m`, so that it need not keep the YAML parser in its own memory. The program reads the file from
standard input, and prints `{"entries": [[LINE, FLAG, VALUE], ...]}` or `{"line": N, "error": MESSAGE}`.

Unlike in a manifest, every scalar stays the string that was written, and the caller converts it to its flag's
type. So the label `version: 1.10` keeps its zero.
"""

import json
import sys

from orchestra.objects.syntax.settings import parse_settings
from orchestra.objects.syntax.tree import TreeNode, Unreadable


def parse_entries(text: str | bytes) -> list[tuple[int, str, object]]:
    """Returns the line number, key and value of each setting.

    Raises: Unreadable if the text is malformed. The error has the line number, but never quotes the text,
    because the file may contain secrets.
    """
    document = parse_settings(text.encode() if isinstance(text, str) else text)
    root = document.root
    if root is None:
        return []
    if not root.is_mapping:
        raise Unreadable(root.line, 'expected one "FLAG: VALUE" for each setting, such as "name: pi1"')
    if document.problems:
        raise Unreadable(document.problems[0].line, document.problems[0].message)
    return [(node.location.line, key, _setting_value(node)) for key, node in root.members.items()]


def _setting_value(node: TreeNode) -> object:
    """Returns a setting's value: None, a string, a list of strings or a dictionary of strings."""
    if node.is_mapping:
        return {key: _scalar_text(member) for key, member in node.members.items()}
    if node.is_list:
        return [_scalar_text(item) for item in node.items]
    return node.text


def _scalar_text(node: TreeNode) -> str:
    """Returns a scalar as it was written, or "" for null."""
    if node.is_mapping or node.is_list:
        raise Unreadable(node.line, "expected a single value here, not a list or a map")
    return node.text or ""


if __name__ == "__main__":
    try:
        json.dump({"entries": parse_entries(sys.stdin.buffer.read())}, sys.stdout)
    except Unreadable as error:
        json.dump({"line": error.line, "error": error.message}, sys.stdout)
