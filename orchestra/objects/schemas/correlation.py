"""Finds the old value of a value in an update, and tells whether it is unchanged.

An unchanged value need not meet the rules that its schema got later. Kubernetes calls this ratcheting.
"""

from collections.abc import Iterable
from itertools import repeat
from typing import Any, Final

from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.values import identity

# Stands for the old value of what is new, or of an item that has no key to find it by.
ABSENT: Final[Any] = object()


def key_of(node: Node, item: Any) -> Any:
    """What identifies an item in a list of the type map. node: the list's."""
    if type(item) is not dict:
        return ABSENT
    return tuple([identity(item.get(key, ABSENT)) for key in node.list_keys])


def old_items(node: Node, items: list[Any], old: Any) -> Iterable[Any]:
    """The old value of each item of a list. Only the items of a map have one."""
    if node.list_type != "map" or type(old) is not list:
        return repeat(ABSENT, len(items))
    by_key = {key_of(node, item): item for item in reversed(old) if type(item) is dict}
    return [by_key.get(key_of(node, item), ABSENT) for item in items]


def old_field(old: Any, key: str) -> Any:
    """The old value of a field."""
    return old.get(key, ABSENT) if type(old) is dict else ABSENT


class Comparison:
    """Compares the values of one update, each at most once."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], bool] = {}

    def unchanged(self, node: Node, value: Any, old: Any) -> bool:
        """Whether a value is as it was. As in Kubernetes, an object with an unknown field never is."""
        kind = type(value)
        if kind is not dict and kind is not list:
            return bool(identity(value) == identity(old))
        if type(old) is not kind or len(old) != len(value):
            return False
        pair = id(value), id(old)
        if pair not in self._known:
            self._known[pair] = self._same(node, value, old)
        return self._known[pair]

    def _same(self, node: Node, value: Any, old: Any) -> bool:
        if type(value) is dict:
            return all(
                (child := node.child(key)) is not None and self.unchanged(child, item, old.get(key, ABSENT))
                for key, item in value.items()
            )
        if node.list_type != "map" or node.items is None:
            return bool(identity(value) == identity(old))
        pairs = zip(value, old_items(node, value, old), strict=True)
        return all(self.unchanged(node.items, item, before) for item, before in pairs)
