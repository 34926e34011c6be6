"""Parses YAML into trees in which every value has its line number.

The trees are built from PyYAML's parser events, because events have line numbers, and because an oversized
document can then be rejected before it fills the memory. A document that cannot be parsed to its end is still
yielded, with its errors and without a tree. A `Dialect` decides what scalars and tags mean.
"""

import re
from collections.abc import Iterator
from typing import Any

import yaml

from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Budget, Document, TreeBuilder, Unreadable, unreadable_document
from orchestra.objects.syntax.yaml_errors import explain, explain_foreign_syntax, explain_without_text

# libyaml's parser, if PyYAML was built with it, is ten times as fast.
LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

_SEPARATOR = re.compile(r"^---(?=[ \t\r\n]|\Z)", re.MULTILINE)
# A document's directives with their comments and blank lines, and the `...` that may end the previous one.
_PROLOGUE = re.compile(
    r"^(?:\.\.\. *+\n%|%(?:YAML|TAG)[ \t])[^\n]*+\n(?:[ \t\r]*+(?:[%#][^\n]*+)?\n)*+", re.MULTILINE
)
_TAG_DIRECTIVE = re.compile(r"^%TAG[ \t].*", re.MULTILINE)
# The parser compares each %TAG with all the others, and copies its prefix into every tag that uses it.
_TAG_DIRECTIVES_CHARS_MAX = 1000
# Matches a text that has only directives (`%YAML 1.1`), comments and blank lines.
_DIRECTIVES = re.compile(r"(?:[ \t\r]*+(?:[%#][^\n]*+)?(?:\n|\Z))*+")
_INTEGER = re.compile(r"[-+]?(0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO]?[0-7]+|0|[1-9][0-9]*)", re.ASCII)
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?", re.ASCII)
# A longer number stays a string.
_DIGITS_MAX = 40
_WORDS: dict[str, bool | None] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE"), False),
}
STANDARD_TAG = "tag:yaml.org,2002:"
# A scalar with one of these tags is converted like an unquoted one: `!!int "5"` is the number 5.
NON_STRING_TAGS = tuple(STANDARD_TAG + name for name in ("int", "float", "bool", "null"))
# Characters that YAML allows only as escapes.
_CONTROL = re.compile("[^\t\n\r\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
_SURROGATE = re.compile("[\ud800-\udfff]")
# Tabs on blank lines and before comments, which editors leave behind. Removing them is safe, because no line
# of a block scalar can begin with a tab.
_HARMLESS_TAB = re.compile(r"^\t[ \t]*+(?=#|$)", re.MULTILINE)
_TAB_AFTER_MARKER = re.compile(r"^(---|\.\.\.)[ \t]++", re.MULTILINE)


class Dialect:
    """The YAML of manifests, as kubectl reads it. A subclass can give scalars and tags another meaning.

    Unquoted, `yes`, `no`, `on` and `off` are booleans, `0777` is octal, and a date stays a string. The
    methods raise Unreadable for what the dialect does not allow. In a scalar's event, `implicit[0]` is true
    if it has neither quotes nor a tag.
    """

    # The name for the locations of nodes.
    file = ""
    # Whether error messages must not quote the text.
    has_secrets = False

    def events(self, text: str, line_offset: int) -> Iterator[Any]:
        """Returns the parser's events for a part of the file, which follows `line_offset` lines."""
        events: Iterator[Any] = yaml.parse(text, Loader=LOADER)
        return events

    def key(self, event: yaml.ScalarEvent, line: int) -> str:
        if event.anchor:
            raise Unreadable(line, f'anchor "&{event.anchor}" on a key: anchor a value instead')
        if event.implicit[0]:
            _check_visible(invisible.first_anywhere(event.value), line)
        return event.value

    def value(self, event: yaml.ScalarEvent, line: int) -> Any:
        if event.implicit[0]:
            _check_visible(invisible.around_value(event.value), line)
            return plain_value(event.value)
        _check_tag(event.tag, ("str", "int", "float", "bool", "null"), line)
        return plain_value(event.value) if event.tag in NON_STRING_TAGS else event.value

    def check_collection(self, tag: str | None, line: int) -> None:
        """Checks the tag of a mapping or list."""
        _check_tag(tag, ("map", "seq"), line)


_MANIFESTS = Dialect()


def read_yaml(text: str, budget: Budget, dialect: Dialect = _MANIFESTS) -> Iterator[Document]:
    """Yields every document of a YAML stream. A document with a syntax error does not affect later ones."""
    try:
        _check_characters(text)
    except Unreadable as problem:
        yield unreadable_document(problem)
        return
    for line_offset, chunk in _chunks(without_harmless_tabs(text)):
        if chunk and not chunk.isspace():
            budget.next_document()
            yield from read_chunk(chunk, line_offset, budget, dialect)
        if budget.is_used_up:
            break


def _check_characters(text: str) -> None:
    """Raises Unreadable if the text has a control character, which YAML allows only as an escape."""
    control = _CONTROL.search(text)
    if control is not None:
        line = text.count("\n", 0, control.start()) + 1
        raise Unreadable(line, f"control character U+{ord(control[0]):04X} is not allowed: remove it")


def without_harmless_tabs(text: str) -> str:
    """Removes tabs that have no meaning but that YAML parsers reject, such as those on blank lines."""
    return _HARMLESS_TAB.sub("", _TAB_AFTER_MARKER.sub(r"\1 ", text)) if "\t" in text else text


def _chunks(text: str) -> Iterator[tuple[int, str]]:
    """Splits a stream into documents, each with the number of lines before it.

    A `---` at the start of a line is always a separator: YAML does not allow it in a scalar. The rest of that
    line belongs to the document (`--- {a: b}`). So do the `%TAG` directives before it, and `%YAML` is
    ignored.
    """
    start = line = 0
    header = ""
    for found in _SEPARATOR.finditer(text):
        prologues = _PROLOGUE.finditer(text, start, found.start())
        end = next((each.start() for each in prologues if each.end() == found.start()), found.start())
        chunk = text[start:end]
        yield line, "" if _DIRECTIVES.fullmatch(chunk) else header + chunk
        line += header.count("\n") + chunk.count("\n")
        header = _header(text[end : found.start()])
        start = found.end()
    yield line, header + text[start:]


def _header(prologue: str) -> str:
    """Returns what the parser needs before a document's text. It has as many lines as the prologue."""
    lines = "\n".join(line if _TAG_DIRECTIVE.match(line) else "" for line in prologue.split("\n"))
    return f"{lines}---" if lines.strip() else lines


def read_chunk(text: str, line_offset: int, budget: Budget, dialect: Dialect) -> Iterator[Document]:
    """Yields the documents of a text that follows `line_offset` lines. The first syntax error ends it."""
    builder = TreeBuilder(budget, dialect.file, has_secrets=dialect.has_secrets)
    try:
        _check_first_line(text, line_offset)
        _check_tag_directives(text, line_offset)
        for event in dialect.events(text, line_offset):
            if not isinstance(event, yaml.DocumentEndEvent):
                _feed(builder, dialect, event, line_offset)
                continue
            document = builder.document()
            if document is not None:
                yield document
            builder = TreeBuilder(budget, dialect.file, has_secrets=dialect.has_secrets)
    except Unreadable as problem:
        yield builder.unfinished_document(problem)
    except yaml.MarkedYAMLError as problem:
        yield builder.unfinished_document(
            explain_without_text(problem, text)
            if dialect.has_secrets
            else explain(problem, text, line_offset)
        )
    except (yaml.YAMLError, ValueError, OverflowError) as problem:
        # PyYAML's own parser raises the last two for an escape that is no character.
        message = f"not YAML: {str(problem).splitlines()[0]}"
        yield builder.unfinished_document(Unreadable(line_offset + 1, message))


def _check_first_line(text: str, line_offset: int) -> None:
    """Raises Unreadable if the text begins with a C-style comment or a Markdown code fence.

    YAML would read such a text as one string.
    """
    blank_lines = text[: len(text) - len(text.lstrip())].count("\n")
    message = explain_foreign_syntax(text.lstrip()[:3])
    if message:
        raise Unreadable(line_offset + blank_lines + 1, f"not YAML: {message}")


def _check_tag_directives(text: str, line_offset: int) -> None:
    if sum(map(len, _TAG_DIRECTIVE.findall(text))) > _TAG_DIRECTIVES_CHARS_MAX:
        message = f"the %TAG directives have more than {_TAG_DIRECTIVES_CHARS_MAX} characters"
        raise Unreadable(line_offset + 1, message)


def _feed(builder: TreeBuilder, dialect: Dialect, event: Any, line_offset: int) -> None:
    """Passes one event of PyYAML's parser to the builder."""
    line = event.start_mark.line + 1 + line_offset
    if isinstance(event, yaml.ScalarEvent):
        # libyaml rejects such an escape itself, but PyYAML's own parser does not.
        if not event.value.isascii() and _SURROGATE.search(event.value):
            raise Unreadable(
                line, r"an escape from \ud800 to \udfff is no character: write the character itself"
            )
        if builder.wants_key():
            builder.key(dialect.key(event, line), line, plain=event.implicit[0])
            return
        spelling = event.value if event.implicit[0] or event.tag in NON_STRING_TAGS else ""
        value = dialect.value(event, line)
        builder.scalar(value, line, spelling=spelling, anchor=event.anchor or "", tag=event.tag or "")
    elif isinstance(event, yaml.CollectionStartEvent):
        dialect.check_collection(event.tag, line)
        is_mapping = isinstance(event, yaml.MappingStartEvent)
        builder.start(line, mapping=is_mapping, anchor=event.anchor or "", tag=event.tag or "")
    elif isinstance(event, yaml.CollectionEndEvent):
        builder.end()
    elif isinstance(event, yaml.AliasEvent):
        builder.alias(event.anchor or "", line)


def _check_visible(character: str, line: int) -> None:
    """Raises Unreadable if an invisible character was found, that is, unless `character` is ""."""
    if character:
        raise Unreadable(line, invisible.error_message(character))


def _check_tag(tag: str | None, allowed: tuple[str, ...], line: int) -> None:
    if tag is None or tag == "!" or (tag.startswith(STANDARD_TAG) and tag[len(STANDARD_TAG) :] in allowed):
        return
    shown = tag.replace(STANDARD_TAG, "!!")[:64]
    raise Unreadable(line, f"tag {shown} is not supported: leave it out")


def plain_value(text: str) -> Any:
    """Returns the value of an unquoted scalar: None, a boolean, a number, or the text itself."""
    if text in _WORDS:
        return _WORDS[text]
    if not text[0].isdigit() and text[0] not in "+-.":
        return text
    if len(text) > _DIGITS_MAX:
        return text
    number = text.replace("_", "")
    if _INTEGER.fullmatch(number):
        return _integer(number)
    if _FLOAT.fullmatch(number):
        value = float(number)
        return value if abs(value) != float("inf") else text
    return text


def _integer(text: str) -> int | str:
    sign, digits = (text[0], text[1:]) if text[0] in "+-" else ("", text)
    if digits[0] == "0" and digits[1:].isdecimal():
        digits = "0o" + digits[1:]
    try:
        return int(sign + digits, 0)
    except ValueError:
        return text
