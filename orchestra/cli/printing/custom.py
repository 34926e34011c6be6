"""Prints custom objects for `get` and `describe`, as kubectl does.

A built-in kind has its columns and its description in its strategy. CustomPrinter provides the same methods
for a custom resource, from the printer columns of its CustomResourceDefinition.
"""

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from orchestra.client.custom_forms import manifest_of
from orchestra.objects.codec.content import encoded_content
from orchestra.objects.custom.columns import Column, Columns, format_cell_value
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import custom

if TYPE_CHECKING:
    from orchestra.objects.printers.description import Description

# Splits a camelCase name into words: baseURL into "base" and "URL".
_WORDS = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[^A-Za-z]+")
# The words that kubectl's `describe` prints in capitals.
_ACRONYMS = ("API", "URL", "UID", "OSB", "GUID")


class CustomPrinter(Strategy[ParsedObject]):
    """Prints the objects of one version of a custom kind. It implements no defaulting or validation."""

    def __init__(self, kind: CustomKind, wide: bool) -> None:
        # `Columns` adds a first column for the name. If there are no printer columns, it adds the age too.
        self._table = Columns(
            [
                Column(type=each.type, name=each.name, jsonPath=each.json_path, priority=each.priority)
                for each in kind.served.columns
            ]
        )
        # The indexes of the columns to print. A column with a priority above 0 appears only with `-o wide`.
        self._shown = [
            index for index, each in enumerate(self._table.definitions) if wide or not each["priority"]
        ]
        self.columns = tuple(str(self._table.definitions[index]["name"]).upper() for index in self._shown)

    def table_row(self, obj: ParsedObject, now_ns: int) -> list[str]:
        kind = obj.custom_kind
        content = encoded_content(obj.content)
        server_form = custom.CustomObject(
            apiVersion=kind.api_version, kind=kind.kind, metadata=obj.metadata, content=content
        )
        cells = self._table.cells(server_form, now_ns)
        return [format_cell_value(cells[index]) for index in self._shown]

    def describe(self, out: "Description", obj: ParsedObject, related: Sequence[ApiObject]) -> None:
        """Writes the output of `describe`, from `obj` alone."""
        out.field("Name", obj.metadata.name)
        out.field("Namespace", obj.metadata.namespace)
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        data = manifest_of(obj)
        for shown_above in ("name", "namespace", "labels", "annotations", "managedFields"):
            data["metadata"].pop(shown_above, None)
        _describe(out, data, level=0)


def _describe(out: "Description", values: dict[str, Any], level: int) -> None:
    """Writes a dict and everything in it as `Label: value` lines, indented by `level` steps."""
    for name, value in sorted(values.items()):
        if not isinstance(value, dict | list):
            out.field(_label(name), _go_text(value), level)
            continue
        out.line(f"{_label(name)}:", level)
        for item in value if isinstance(value, list) else (value,):
            if isinstance(item, dict):
                _describe(out, item, level + 1)
            else:
                out.line(_go_text(item), level + 1)


def _label(name: str) -> str:
    """Returns a field's label, such as `Base URL` for baseURL. A name with digits or dots is not changed."""
    if not name.replace("-", "").isalpha():
        return name
    words = _WORDS.findall(name) if name.isascii() else [name]
    return " ".join(
        word.upper() if word.upper() in _ACRONYMS else word[0].upper() + word[1:] for word in words
    )


def _go_text(value: Any) -> str:
    """A value as Go prints it."""
    match value:
        case None:
            return "<nil>"
        case list():
            return f"[{' '.join(map(_go_text, value))}]"
        case dict():
            return f"map[{' '.join(f'{key}:{_go_text(item)}' for key, item in sorted(value.items()))}]"
    return format_cell_value(value)
