"""Parses YAML configuration files, such as a daemon's flags or the credentials for image registries.

These files may contain secrets, so no error message quotes their text. An unquoted number, boolean or date
stays a string, and the caller converts it to the setting's type. So the password `0123` is read as written.
All errors are raised as `Unreadable`.
"""

from collections.abc import Iterator

import yaml

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_errors import explain_without_text
from orchestra.objects.syntax.yaml_reader import without_harmless_tabs

# The `tag` of a node that `compose` returns for a null value, as in `key:` or `key: null`.
NULL = "tag:yaml.org,2002:null"


def compose(data: bytes) -> yaml.Node | None:
    """Parses a file in any common encoding. Returns PyYAML's root node, or None for an empty file.

    Raises: Unreadable.
    """
    text = decode_text(data)
    # PyYAML rejects tabs in many places. In JSON, all tabs become spaces. In YAML, only those that cannot
    # affect the meaning are removed, such as tabs on blank lines.
    text = text.replace("\t", " ") if text.lstrip().startswith("{") else without_harmless_tabs(text)
    try:
        for line, character in _invisible_characters(text):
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


def _invisible_characters(text: str) -> Iterator[tuple[int, str]]:
    """Yields the line number and the character for invisible characters in unquoted values.

    An example is a no-break space. A character is reported if it is at the start or the end of a value, or in
    place of the space after a list item's "-" or a key's ":".
    """
    if text.isascii():
        return
    for token in yaml.scan(text, Loader=yaml.SafeLoader):
        if isinstance(token, yaml.ScalarToken) and token.plain:
            assert token.start_mark is not None
            assert token.end_mark is not None
            for offset, line in enumerate(text[token.start_mark.index : token.end_mark.index].split("\n")):
                if character := invisible.around_value(line.strip(" ")):
                    yield token.start_mark.line + offset + 1, character


class _StringLoader(yaml.SafeLoader):
    """A loader that leaves numbers, booleans and dates as strings."""


# "value" is YAML 1.1's tag for a lone `=`.
for _name in ("int", "float", "bool", "timestamp", "value"):
    _StringLoader.add_constructor(f"tag:yaml.org,2002:{_name}", lambda loader, node: node.value)


def read_settings(data: bytes) -> object:
    """Parses a file into dicts, lists, strings and None. Raises: Unreadable."""
    root = compose(data)
    try:
        return None if root is None else _StringLoader(stream="").construct_document(root)
    except yaml.MarkedYAMLError as problem:
        line = problem.problem_mark.line + 1 if problem.problem_mark else 1
        raise Unreadable(line, 'a text that starts with "!", "[" or "{" needs quotes') from None
