"""Parses YAML configuration files, such as a daemon's flags or the credentials for image registries.

These files may contain secrets, so no error message quotes their text. An unquoted number, boolean or date
stays a string, and the caller converts it to the setting's type. So the password `0123` is read as written.
All errors are raised as `Unreadable`.
"""

from collections.abc import Iterator
from typing import Any

import yaml

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Budget, Document, Unreadable
from orchestra.objects.syntax.yaml_reader import (
    NON_STRING_TAGS,
    STANDARD_TAG,
    Dialect,
    plain_value,
    read_chunk,
    without_harmless_tabs,
)

_TAGS = (None, "!", *NON_STRING_TAGS, *(STANDARD_TAG + name for name in ("str", "timestamp", "map", "seq")))


class _SettingsDialect(Dialect):
    has_secrets = True

    def events(self, text: str, line_offset: int) -> Iterator[Any]:
        has_document = False
        try:
            for line, character in _invisible_characters(text):
                raise Unreadable(line, invisible.error_message(character))
            for event in yaml.parse(text, Loader=yaml.SafeLoader):
                if has_document and isinstance(event, yaml.DocumentStartEvent) and event.start_mark:
                    message = 'not YAML: a second document begins: remove the "---"'
                    raise Unreadable(event.start_mark.line + 1, message)
                has_document |= isinstance(event, yaml.DocumentEndEvent)
                yield event
        except yaml.reader.ReaderError as problem:
            line = text.count("\n", 0, problem.position) + 1
            raise Unreadable(line, "a control character is not allowed: remove it") from None

    def key(self, event: yaml.ScalarEvent, line: int) -> str:
        if self.value(event, line) is None:
            raise Unreadable(line, "a key is missing or null: write a name")
        return event.value

    def value(self, event: yaml.ScalarEvent, line: int) -> str | None:
        self.check_collection(event.tag, line)
        is_null = (
            plain_value(event.value) is None if event.implicit[0] else event.tag == STANDARD_TAG + "null"
        )
        return None if is_null else event.value

    def check_collection(self, tag: str | None, line: int) -> None:
        if tag not in _TAGS:
            raise Unreadable(line, 'a text that starts with "!" needs quotes')


def parse_settings(data: bytes) -> Document:
    """Parses a file in any common encoding. Raises: Unreadable.

    The root is None if the file is empty. The only `problems` are duplicate keys.
    """
    text = decode_text(data)
    # PyYAML rejects tabs in many places. In JSON, all tabs become spaces. In YAML, only those that cannot
    # affect the meaning are removed, such as tabs on blank lines.
    text = text.replace("\t", " ") if text.lstrip().startswith("{") else without_harmless_tabs(text)
    found = Document(None)
    for found in read_chunk(text, 0, Budget(), _SettingsDialect()):
        if found.root is None:
            raise Unreadable(found.problems[-1].line, found.problems[-1].message)
    return found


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


def read_settings(data: bytes) -> object:
    """Parses a file into dicts, lists, strings and None. Raises: Unreadable."""
    root = parse_settings(data).root
    return None if root is None else root.plain()
