"""Matches each value in an updated custom object with its old value, and detects whether it has changed.

Kubernetes calls this correlation. It supplies `oldSelf` to CEL rules, and it enables "ratcheting": an
unchanged value need not satisfy constraints that were added to the schema after it was stored.
"""

from collections.abc import Iterable
from itertools import repeat
from typing import Any, Final

from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.values import hashable_key

# Stands for a missing old value: the value is new, or is an item of a list whose type is not `map`.
ABSENT: Final[Any] = object()


def list_map_key(node: SchemaNode, item: Any) -> Any:
    """Returns the hashable key of an item in a list of the type `map`. `node` is the list's schema."""
    if type(item) is not dict:
        return ABSENT
    return tuple([hashable_key(item.get(key, ABSENT)) for key in node.list_keys])


def old_items(node: SchemaNode, items: list[Any], old: Any) -> Iterable[Any]:
    """Returns the old value of each item of a list. Only items in lists of the type `map` have one."""
    if node.list_type != "map" or type(old) is not list:
        return repeat(ABSENT, len(items))
    # `reversed` makes the first of several old items with the same key win.
    by_key = {list_map_key(node, item): item for item in reversed(old) if type(item) is dict}
    return [by_key.get(list_map_key(node, item), ABSENT) for item in items]


def old_field(old: Any, key: str) -> Any:
    """Returns the old value of a field, given the old value of its object."""
    return old.get(key, ABSENT) if type(old) is dict else ABSENT


class ChangeDetector:
    """Compares new values with old ones during one update. It compares each object or list only once."""

    __slots__ = ("_results",)

    def __init__(self) -> None:
        # By the `id()` of the new and of the old value.
        self._results: dict[tuple[int, int], bool] = {}

    def is_unchanged(self, node: SchemaNode, value: Any, old: Any) -> bool:
        """Whether a value equals its old value.

        As in Kubernetes, an object counts as changed if it has a field that its schema does not describe.
        """
        value_type = type(value)
        if value_type is not dict and value_type is not list:
            return bool(hashable_key(value) == hashable_key(old))
        if type(old) is not value_type or len(old) != len(value):
            return False
        pair = id(value), id(old)
        if pair not in self._results:
            self._results[pair] = self._compare_children(node, value, old)
        return self._results[pair]

    def _compare_children(self, node: SchemaNode, value: Any, old: Any) -> bool:
        if type(value) is dict:
            for key, item in value.items():
                child = node.child(key)
                if child is None or not self.is_unchanged(child, item, old.get(key, ABSENT)):
                    return False
            return True
        if node.list_type != "map" or node.items is None:
            return bool(hashable_key(value) == hashable_key(old))
        pairs = zip(value, old_items(node, value, old), strict=True)
        return all(self.is_unchanged(node.items, item, old_item) for item, old_item in pairs)
