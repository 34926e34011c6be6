"""What `explain` prints of a custom kind, from its schema."""

import json
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

from orchestra.base.errors import OrchestraError
from orchestra.objects.codec.suggestions import nearest

# An OpenAPI schema as JSON. Here "$name" has the name of its type, if that is not "Object".
Node: TypeAlias = dict[str, Any]

_WIDTH = 80


def explain_schema(root: Node, every_object: Node, path: Sequence[str], *, recursive: bool) -> list[str]:
    """The lines that follow the kind's names. every_object: the schemas of apiVersion, kind and metadata.

    Raises: OrchestraError for an unknown field.
    """
    node: Node = {**root, "properties": {**root.get("properties", {}), **every_object}}
    for step in path:
        fields, _ = _fields(node, every_object)
        if step not in fields:
            near = nearest(step, list(fields))
            raise OrchestraError(
                f'field "{step}" does not exist' + (f', did you mean "{near}"?' if near else "")
            )
        node = fields[step]
    lines = []
    if path:
        listed = [f"    {each}" for each in _choices(node)]
        lines += [f"FIELD: {path[-1]} <{_type(node)}>", "ENUM:" if listed else "", *listed, ""]
    text = "".join(each["description"] + "\n" for each in _inward(node) if each.get("description"))
    lines += ["DESCRIPTION:", *_wrapped(text or "<empty>", 4)]
    if listing := list(_listing(node, every_object, recursive, 1)):
        lines += ["FIELDS:", *listing]
    return [*lines, ""]


def _inward(node: Node) -> Iterator[Node]:
    """A schema, the schema of its items or of its map's values, and so on."""
    while isinstance(node, dict):
        yield node
        node = node.get("items") or node.get("additionalProperties")  # type: ignore[assignment]


def _fields(node: Node, every_object: Node) -> tuple[dict[str, Node], Sequence[str]]:
    """The fields of the objects in a value, and the names of the required ones."""
    *_, inner = _inward(node)
    fields = inner.get("properties", {})
    required = inner.get("required", [])
    if inner.get("x-kubernetes-embedded-resource"):
        return {**fields, **every_object}, [*required, "apiVersion", "kind"]
    return fields, required


def _type(node: Node) -> str:
    *outer, inner = _inward(node)
    name = inner.get("$name") or inner.get("type", "object").replace("object", "Object")
    return "".join("[]" if "items" in each else "map[string]" for each in outer) + str(name)


def _choices(node: Node) -> list[str]:
    return [each if isinstance(each, str) and each else json.dumps(each) for each in node.get("enum", ())]


def _listing(node: Node, every_object: Node, recursive: bool, level: int) -> Iterator[str]:
    fields, required = _fields(node, every_object)
    for name, field in sorted(fields.items()):
        yield f"{'  ' * level}{name}\t<{_type(field)}>{' -required-' * (name in required)}"
        if values := _choices(field):
            yield f"{'  ' * level}enum: {', '.join(values[:4])}{', ....' * (len(values) > 4)}"
        if recursive:
            yield from _listing(field, every_object, True, level + 1)
        else:
            yield from (*_wrapped(field.get("description") or "<no description>", 4), "")


def _wrapped(text: str, indent: int) -> Iterator[str]:
    """The lines of a text, which keeps its own line breaks."""
    for line in text.split("\n"):
        parts = textwrap.wrap(line, _WIDTH - indent, break_long_words=False, break_on_hyphens=False)
        yield from (" " * indent + part for part in parts or [""])
