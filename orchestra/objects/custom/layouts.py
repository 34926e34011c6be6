"""The Layout of a custom kind: how its schema's list and map types divide an object among managers.

Source: k8s.io/kube-openapi/pkg/schemaconv.
"""

from typing import Final

from orchestra.objects.ownership.layouts import BOOLEAN, DEDUCED, NUMBER, SCALAR, STRING, Layout, layout_of
from orchestra.objects.schemas import Node
from orchestra.pb import meta

_SCALARS: Final = {"integer": NUMBER, "number": NUMBER, "boolean": BOOLEAN, "string": STRING}


def layout_of_schema(root: Node) -> Layout:
    """The layout of a whole object, without apiVersion and kind."""
    made: dict[tuple[Node, bool], Layout] = {}

    def layout(node: Node | None, keeps: bool) -> Layout:
        """keeps: the node is at or below one that preserves unknown fields."""
        if node is None:
            return DEDUCED
        if node.type in _SCALARS:
            return SCALAR if node.type == "string" and node.limits.format else _SCALARS[node.type]
        key = node, keeps or node.preserves
        if key not in made:
            made[key] = of_list(*key) if node.type == "array" else of_object(*key)
        return made[key]

    def of_list(node: Node, keeps: bool) -> Layout:
        fields = node.items.properties if node.items else {}
        keys = {name: fields[name].default if name in fields else None for name in node.list_keys}
        return Layout((list,), "list", node.list_type == "atomic", items=layout(node.items, keeps), keys=keys)

    def of_object(node: Node, keeps: bool) -> Layout:
        fields = {name: layout(child, keeps) for name, child in node.properties.items()}
        is_open = keeps or not fields if node.additional is None else node.additional
        if node.embedded:
            fields.update(apiVersion=STRING, kind=STRING)
        if node.embedded or node is root:
            fields["metadata"] = layout_of(meta.ObjectMeta)
        types, expected = ((dict,), "map") if node.type else (DEDUCED.types, DEDUCED.expected)
        others = layout(node.values, keeps) if is_open else None
        return Layout(types, expected, node.map_type == "atomic" and node is not root, fields, others)

    return of_object(root, root.preserves)
