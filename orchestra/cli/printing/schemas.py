"""Formats the output of `orchestra explain` for a custom resource, from its OpenAPI schema."""

import json
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

from orchestra.base.errors import OrchestraError
from orchestra.objects.codec.suggestions import nearest as most_similar

# An OpenAPI schema as JSON. To the schemas of `metadata` and its fields, the caller adds the non-standard key
# "$name", with a type name to print, such as "ObjectMeta" instead of "Object".
JsonSchema: TypeAlias = dict[str, Any]

_WIDTH = 80


def explain_schema(
    root: JsonSchema, common_fields: JsonSchema, path: Sequence[str], *, recursive: bool
) -> list[str]:
    """Returns the lines about the field at `path`. The caller prints a header about the kind above them.

    `common_fields` has the schemas of the fields that every object has: apiVersion, kind and metadata.

    Raises: OrchestraError for an unknown field.
    """
    node: JsonSchema = {**root, "properties": {**root.get("properties", {}), **common_fields}}
    for step in path:
        fields, _ = _fields(node, common_fields)
        if step not in fields:
            suggestion = most_similar(step, list(fields))
            raise OrchestraError(
                f'field "{step}" does not exist' + (f', did you mean "{suggestion}"?' if suggestion else "")
            )
        node = fields[step]
    lines = []
    if path:
        listed = [f"    {each}" for each in _enum_values(node)]
        lines += [f"FIELD: {path[-1]} <{_type_name(node)}>", "ENUM:" if listed else "", *listed, ""]
    text = "".join(
        each["description"] + "\n" for each in _with_element_schemas(node) if each.get("description")
    )
    lines += ["DESCRIPTION:", *_wrapped(text or "<empty>", indent=4)]
    if listing := list(_field_lines(node, common_fields, recursive, level=1)):
        lines += ["FIELDS:", *listing]
    return [*lines, ""]


def _with_element_schemas(node: JsonSchema) -> Iterator[JsonSchema]:
    """A schema, the schema of its items or of its map's values, and so on."""
    while isinstance(node, dict):
        yield node
        node = node.get("items") or node.get("additionalProperties")  # type: ignore[assignment]


def _fields(node: JsonSchema, common_fields: JsonSchema) -> tuple[dict[str, JsonSchema], Sequence[str]]:
    """Returns the fields of an object or of a collection's items, and the names of the required ones."""
    *_, inner = _with_element_schemas(node)
    fields = inner.get("properties", {})
    required = inner.get("required", [])
    if inner.get("x-kubernetes-embedded-resource"):
        return {**fields, **common_fields}, [*required, "apiVersion", "kind"]
    return fields, required


def _type_name(node: JsonSchema) -> str:
    *outer, inner = _with_element_schemas(node)
    name = inner.get("$name") or inner.get("type", "object").replace("object", "Object")
    return "".join("[]" if "items" in each else "map[string]" for each in outer) + str(name)


def _enum_values(node: JsonSchema) -> list[str]:
    return [each if isinstance(each, str) and each else json.dumps(each) for each in node.get("enum", ())]


def _field_lines(node: JsonSchema, common_fields: JsonSchema, recursive: bool, level: int) -> Iterator[str]:
    fields, required = _fields(node, common_fields)
    for name, field in sorted(fields.items()):
        marker = " -required-" if name in required else ""
        yield f"{'  ' * level}{name}\t<{_type_name(field)}>{marker}"
        if values := _enum_values(field):
            ellipsis = ", ...." if len(values) > 4 else ""
            yield f"{'  ' * level}enum: {', '.join(values[:4])}{ellipsis}"
        if recursive:
            yield from _field_lines(field, common_fields, recursive, level + 1)
        else:
            yield from (*_wrapped(field.get("description") or "<no description>", indent=4), "")


def _wrapped(text: str, indent: int) -> Iterator[str]:
    """Yields the indented and wrapped lines of a text, and keeps its own line breaks."""
    for line in text.split("\n"):
        parts = textwrap.wrap(line, _WIDTH - indent, break_long_words=False, break_on_hyphens=False)
        yield from (" " * indent + part for part in parts or [""])
