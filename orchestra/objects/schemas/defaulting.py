"""Fills in the defaults of a schema."""

from typing import Any, Final

from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.values import normalized

# What the defaults of one object may add, by values.weight(). A default in a list's items is added to each
# item, and may itself be a list with items, so that a small schema could fill all memory.
ADDED_MAX: Final = 50_000


class TooManyDefaults(Exception):
    """The defaults of an object exceed ADDED_MAX."""


class Defaulter:
    """One walk over an object."""

    __slots__ = ("_visits", "added")

    def __init__(self) -> None:
        self.added = 0
        self._visits = 0

    def fill(self, node: Node, value: Any) -> None:
        """Adds the defaults below a node to its value."""
        if type(value) is dict:
            defaulted = node.defaulted
            if len(defaulted) > 64:
                self._spend(len(defaulted) // 8)
            for key, child in defaulted:
                item = value.get(key)
                if item is None:
                    if child.default is None or (child.nullable and key in value):
                        continue
                    item = value[key] = self._default(child)
                if child.has_defaults:
                    self.fill(child, item)
            if node.values is not None:
                self._each(node.values, value, value.items())
        elif type(value) is list and node.items is not None:
            self._each(node.items, value, enumerate(value))

    def _each(self, node: Node, holder: Any, entries: Any) -> None:
        for key, item in entries:
            if item is None and not node.nullable and node.default is not None:
                item = holder[key] = self._default(node)
            if node.has_defaults:
                self.fill(node, item)

    def _default(self, node: Node) -> Any:
        self.added += node.default_weight
        self._spend(node.default_weight)
        return normalized(node.default)

    def _spend(self, amount: int) -> None:
        self._visits += amount
        if self._visits > ADDED_MAX:
            raise TooManyDefaults
