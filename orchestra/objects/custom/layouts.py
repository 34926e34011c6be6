"""Server-side apply for custom kinds: derives from a schema which parts of an object field managers can own.

Source: k8s.io/kube-openapi/pkg/schemaconv.
"""

from collections.abc import Iterator
from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import TYPE_INVALID
from orchestra.objects.ownership.layouts import BOOLEAN, DEDUCED, NUMBER, SCALAR, STRING, Layout, layout_of
from orchestra.objects.schemas import SchemaNode
from orchestra.pb import meta

_SCALARS: Final = {"integer": NUMBER, "number": NUMBER, "boolean": BOOLEAN, "string": STRING}


def layout_of_schema(root: SchemaNode) -> Layout:
    """Returns the layout of a whole object, without apiVersion and kind."""
    return _LayoutBuilder(root).for_object(root, root.preserves_unknown)


class _LayoutBuilder:
    """Builds the layouts of one schema.

    Recursive closures in place of this class would form a reference cycle, which keeps the schema in memory.
    """

    def __init__(self, root: SchemaNode) -> None:
        self._root = root
        # The key is (node, keep_unknown).
        self._cache: dict[tuple[SchemaNode, bool], Layout] = {}

    def for_node(self, node: SchemaNode | None, keep_unknown: bool) -> Layout:
        """Returns a node's layout. `keep_unknown`: an ancestor has x-kubernetes-preserve-unknown-fields."""
        if node is None:
            return DEDUCED
        if node.type in _SCALARS:
            # A string with a `format`, such as date-time, accepts any scalar.
            return SCALAR if node.type == "string" and node.constraints.format else _SCALARS[node.type]
        key = node, keep_unknown or node.preserves_unknown
        if key not in self._cache:
            self._cache[key] = self._for_list(*key) if node.type == "array" else self.for_object(*key)
        return self._cache[key]

    def _for_list(self, node: SchemaNode, keep_unknown: bool) -> Layout:
        fields = node.items.properties if node.items else {}
        # The fields that identify an item (x-kubernetes-list-map-keys), each with its default or None.
        keys = {name: fields[name].default if name in fields else None for name in node.list_keys}
        return Layout(
            types=(list,),
            expected="list",
            atomic=node.list_type == "atomic",
            items=self.for_node(node.items, keep_unknown),
            keys=keys,
        )

    def for_object(self, node: SchemaNode, keep_unknown: bool) -> Layout:
        fields = {name: self.for_node(child, keep_unknown) for name, child in node.properties.items()}
        # Whether the object may have undeclared fields.
        is_open = (keep_unknown or not fields) if node.allows_additional is None else node.allows_additional
        if node.is_embedded_resource:
            fields.update(apiVersion=STRING, kind=STRING)
        if node.is_embedded_resource or node is self._root:
            fields["metadata"] = layout_of(meta.ObjectMeta)
        python_types, type_name = ((dict,), "map") if node.type else (DEDUCED.types, DEDUCED.expected)
        undeclared = self.for_node(node.map_values, keep_unknown) if is_open else None
        is_atomic = node.map_type == "atomic" and node is not self._root
        # For an object, `items` is the layout of its undeclared fields. None forbids such fields.
        return Layout(python_types, expected=type_name, atomic=is_atomic, fields=fields, items=undeclared)


def disallowed_nulls(node: SchemaNode, applied: Any, merged: Any, path: str) -> Iterator[Violation]:
    """Yields an error for each null in an applied configuration that the schema does not allow.

    `applied` is the value at `path` that the client has sent, and `merged` is the result of merging it into
    the stored object. Only the nulls in `applied` are errors. The merge itself leaves a null in `merged` when
    it removes the last field of a nested object, and such a null is pruned later.
    """
    if isinstance(merged, list) and node.items is not None:
        # Pair each merged item with the applied item that has the same values in the list's key fields.
        key_string = Layout(types=(list,), expected="list", keys=dict.fromkeys(node.list_keys)).step
        by_key = {key_string(item): item for item in applied} if node.list_keys and applied else {}
        for index, item in enumerate(merged):
            applied_item = by_key.get(key_string(item)) if node.list_keys else item
            yield from disallowed_nulls(node.items, applied_item, item, f"{path}[{index}]")
    elif isinstance(merged, dict) and isinstance(applied, dict):
        for name, value in applied.items():
            child = node.child(name)
            child_path = f"{path}.{name}".removeprefix(".")
            if child is None or name not in merged:
                continue
            if merged[name] is not None:
                yield from disallowed_nulls(child, value, merged[name], child_path)
            elif value is None and child.type and not child.nullable and child.default is None:
                message = f'Invalid value: "null": {child_path} in body must be of type {child.type}: "null"'
                yield Violation(child_path, message, TYPE_INVALID)
