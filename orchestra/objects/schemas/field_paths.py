"""The paths by which a rule's fieldPath and a selectable field name a field: `.spec.ports['a.b']`."""

import re
from typing import Final

from orchestra.objects.codec.problems import MapKey, Path
from orchestra.objects.schemas.nodes import Node

_STEP: Final = re.compile(r"\.([^.\[\]]++)|\['((?:[^'\\]|\\[abfnrtv'\\])*+)'\]")
_ESCAPES: Final = dict(zip("abfnrtv'\\", "\a\b\f\n\r\t\v'\\", strict=True))


def follow(node: Node, text: str, *, brackets: bool = True) -> tuple[Path, Node]:
    """The steps of a path, and the node that they lead to. Raises: ValueError."""
    steps: list[str] = []
    at = 0
    while at < len(text):
        if text[at] == "[" and not brackets:
            raise ValueError("array notation is not allowed")
        found = _STEP.match(text, at)
        if found is None:
            raise ValueError(f"expected .name or ['name'] but got: {text[at : at + 64]}")
        name = found[1] or re.sub(r"\\(.)", lambda escape: _ESCAPES[escape[1]], found[2])
        child = node.child(name)
        if child is None:
            raise ValueError("does not refer to a valid field")
        steps.append(name if node.properties else MapKey(name))
        node = child
        at = found.end()
    return tuple(steps), node
