"""The Layout of a custom kind: how its schema's list and map types divide an object among managers.

Source: k8s.io/kube-openapi/pkg/schemaconv.
"""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import TYPE_INVALID
from orchestra.objects.ownership.layouts import BOOLEAN, DEDUCED, NUMBER, SCALAR, STRING, Layout, layout_of
from orchestra.objects.schemas import Node
from orchestra.pb import meta

_SCALARS: Final = {"integer": NUMBER, "number": NUMBER, "boolean": BOOLEAN, "string": STRING}


def layout_of_schema(root: Node) -> Layout:
    """The layout of a whole object, without apiVersion and kind."""
    return _Layouts(root).of_object(root, root.preserves)


class _Layouts:
    """Makes the layouts of one schema. Nested functions would be a reference cycle that holds the schema."""

    def __init__(self, root: Node) -> None:
        self._root = root
        self._made: dict[tuple[Node, bool], Layout] = {}

    def of(self, node: Node | None, keeps: bool) -> Layout:
        """The layout of a node. With `keeps` it is at or below one that preserves unknown fields."""
        if node is None:
            return DEDUCED
        if node.type in _SCALARS:
            return SCALAR if node.type == "string" and node.limits.format else _SCALARS[node.type]
        key = node, keeps or node.preserves
        if key not in self._made:
            self._made[key] = self._of_list(*key) if node.type == "array" else self.of_object(*key)
        return self._made[key]

    def _of_list(self, node: Node, keeps: bool) -> Layout:
        fields = node.items.properties if node.items else {}
        keys = {name: fields[name].default if name in fields else None for name in node.list_keys}
        return Layout(
            (list,), "list", node.list_type == "atomic", items=self.of(node.items, keeps), keys=keys
        )

    def of_object(self, node: Node, keeps: bool) -> Layout:
        fields = {name: self.of(child, keeps) for name, child in node.properties.items()}
        is_open = keeps or not fields if node.additional is None else node.additional
        if node.embedded:
            fields.update(apiVersion=STRING, kind=STRING)
        if node.embedded or node is self._root:
            fields["metadata"] = layout_of(meta.ObjectMeta)
        types, expected = ((dict,), "map") if node.type else (DEDUCED.types, DEDUCED.expected)
        others = self.of(node.values, keeps) if is_open else None
        return Layout(types, expected, node.map_type == "atomic" and node is not self._root, fields, others)


def stated_nulls(node: Node, stated: Any, merged: Any, path: str) -> Iterator[Violation]:
    """Finds the nulls that a configuration has stated and the schema does not allow.

    A merge also leaves a null where it has emptied an object. That one is pruned.
    """
    if isinstance(merged, list) and node.items is not None:
        layout = Layout((list,), "list", keys=dict.fromkeys(node.list_keys))
        by_key = {layout.step(item): item for item in stated} if node.list_keys and stated else {}
        for index, item in enumerate(merged):
            own = by_key.get(layout.step(item)) if node.list_keys else item
            yield from stated_nulls(node.items, own, item, f"{path}[{index}]")
    elif isinstance(merged, dict) and isinstance(stated, dict):
        for name, value in stated.items():
            child = node.child(name)
            at = f"{path}.{name}".removeprefix(".")
            if child is None or name not in merged:
                continue
            if merged[name] is not None:
                yield from stated_nulls(child, value, merged[name], at)
            elif value is None and child.type and not child.nullable and child.default is None:
                why = f'Invalid value: "null": {at} in body must be of type {child.type}: "null"'
                yield Violation(at, why, TYPE_INVALID)
