"""Adds the `default` values of a custom resource's schema to an object."""

from typing import Any, Final

from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.values import normalized

# The total weight of the defaults that one object may receive. A default in a list's items is added to every
# item, and may itself be a list whose items get defaults, so a small schema could otherwise fill all memory.
ADDED_MAX: Final = 50_000


class TooManyDefaults(Exception):
    """The defaults of an object exceed ADDED_MAX."""


class Defaulter:
    """Adds the defaults to one object, in place."""

    __slots__ = ("_spent", "added_weight")

    def __init__(self) -> None:
        # The weight of the defaults added so far. It tells the caller whether the object has changed.
        self.added_weight = 0
        # What counts toward ADDED_MAX: the added weight, plus a charge for scanning very large schemas.
        self._spent = 0

    def fill(self, node: SchemaNode, value: Any) -> None:
        """Adds the defaults of the node's descendants to `value`. Raises: TooManyDefaults."""
        if type(value) is dict:
            defaulted = node.properties_with_defaults
            # Scanning many properties takes time even if it adds nothing, so every 8 count as a weight of 1.
            if len(defaulted) > 64:
                self._spend(len(defaulted) // 8)
            for key, child in defaulted:
                item = value.get(key)
                if item is None:
                    if child.default is None or (child.nullable and key in value):
                        continue
                    item = value[key] = self._copy_default(child)
                if child.has_defaults:
                    self.fill(child, item)
            if node.map_values is not None:
                self._fill_elements(node.map_values, value, value.items())
        elif type(value) is list and node.items is not None:
            self._fill_elements(node.items, value, enumerate(value))

    def _fill_elements(self, node: SchemaNode, container: Any, entries: Any) -> None:
        """Fills the values of a map or the items of a list. `entries` has (key or index, item)."""
        for key, item in entries:
            if item is None and not node.nullable and node.default is not None:
                item = container[key] = self._copy_default(node)
            if node.has_defaults:
                self.fill(node, item)

    def _copy_default(self, node: SchemaNode) -> Any:
        self.added_weight += node.default_weight
        self._spend(node.default_weight)
        # A deep copy, with numbers as Kubernetes stores them.
        return normalized(node.default)

    def _spend(self, amount: int) -> None:
        self._spent += amount
        if self._spent > ADDED_MAX:
            raise TooManyDefaults
