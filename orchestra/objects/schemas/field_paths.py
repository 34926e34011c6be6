"""Resolves a simple JSONPath such as `.spec.ports['a.b']` in the schema of a custom resource.

Such paths are the `fieldPath` of a CEL validation rule, and the `jsonPath` of a selectable field.
"""

import re
from typing import Final

from orchestra.objects.codec.problems import MapKey, Path
from orchestra.objects.schemas.nodes import SchemaNode

# One step: `.name` (group 1) or `['name']` (group 2).
_STEP: Final = re.compile(r"\.([^.\[\]]++)|\['((?:[^'\\]|\\[abfnrtv'\\])*+)'\]")
_ESCAPES: Final = dict(zip("abfnrtv'\\", "\a\b\f\n\r\t\v'\\", strict=True))


def resolve_field_path(node: SchemaNode, text: str, *, brackets: bool = True) -> tuple[Path, SchemaNode]:
    """Returns the steps of a path that starts at the schema `node`, and the schema of the field at its end.

    A step that is a map's key is a `MapKey`. With `brackets`, the syntax `['name']` is allowed.
    Raises: ValueError if the path is malformed or the field does not exist.
    """
    steps: list[str] = []
    offset = 0
    while offset < len(text):
        if text[offset] == "[" and not brackets:
            raise ValueError("array notation is not allowed")
        match = _STEP.match(text, offset)
        if match is None:
            raise ValueError(f"expected .name or ['name'] but got: {text[offset : offset + 64]}")
        name = match[1] or re.sub(r"\\(.)", lambda escape: _ESCAPES[escape[1]], match[2])
        child = node.child(name)
        if child is None:
            raise ValueError("does not refer to a valid field")
        # A schema that has children but no `properties` describes a map with arbitrary keys.
        is_map = not node.properties
        steps.append(MapKey(name) if is_map else name)
        node = child
        offset = match.end()
    return tuple(steps), node
