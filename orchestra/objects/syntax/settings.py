"""Reads YAML files of settings, which may hold secrets, so that no error quotes their text.

Unlike in a manifest, a word stays as it is written. Its setting gives it a type, so a password may be digits.
"""

from collections.abc import Iterator

import yaml

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_errors import explain_without_text
from orchestra.objects.syntax.yaml_reader import without_idle_tabs

NULL = "tag:yaml.org,2002:null"


def compose(data: bytes) -> yaml.Node | None:
    """Parses a file in any usual encoding, and returns its root or None. Raises: Unreadable."""
    text = decode_text(data)
    # JSON may be indented with tabs.
    text = text.replace("\t", " ") if text.lstrip().startswith("{") else without_idle_tabs(text)
    try:
        for line, character in _misplaced(text):
            raise Unreadable(line, invisible.error_message(character))
        root: yaml.Node | None = yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.MarkedYAMLError as problem:
        raise explain_without_text(problem, text) from None
    except yaml.reader.ReaderError as problem:
        line = text.count("\n", 0, problem.position) + 1
        raise Unreadable(line, "a control character is not allowed: remove it") from None
    except RecursionError:
        raise Unreadable(1, "lists or maps are nested too deeply") from None
    return root


def _misplaced(text: str) -> Iterator[tuple[int, str]]:
    """Yields the line and the character of each odd space that stands outside of quotes."""
    for token in () if text.isascii() else yaml.scan(text, Loader=yaml.SafeLoader):
        if isinstance(token, yaml.ScalarToken) and token.plain:
            for at, line in enumerate(text[token.start_mark.index : token.end_mark.index].split("\n")):
                if character := invisible.around_value(line.strip(" ")):
                    yield token.start_mark.line + at + 1, character


class _Words(yaml.SafeLoader):
    """Makes Python's values of nodes, and leaves numbers, booleans and dates as the words that they are."""


for _name in ("int", "float", "bool", "timestamp", "value"):
    _Words.add_constructor(f"tag:yaml.org,2002:{_name}", lambda loader, node: node.value)


def read_settings(data: bytes) -> object:
    """Returns the maps, lists, words and Nones of a file. Raises: Unreadable."""
    root = compose(data)
    try:
        return None if root is None else _Words("").construct_document(root)
    except yaml.MarkedYAMLError as problem:
        line = problem.problem_mark.line + 1 if problem.problem_mark else 1
        raise Unreadable(line, 'a text that starts with "!", "[" or "{" needs quotes') from None
