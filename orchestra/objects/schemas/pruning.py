"""Removes from an object what its schema does not have, and the nulls that its schema does not allow."""

from typing import Any, Final

from orchestra.objects.codec.problems import PROBLEMS_MAX, TYPE_INVALID, UNKNOWN, FieldProblem, shown
from orchestra.objects.codec.suggestions import DEPTH_MAX, nearest
from orchestra.objects.schemas.embedded import OWN_FIELDS, read_metadata
from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.paths import Link, steps_of
from orchestra.objects.schemas.values import number

# The names that one object's unknown fields are compared with, in all. Later ones get no suggestion.
_COMPARED_MAX: Final = 2_000
_NOTHING: Final = Node()


class Pruner:
    """One walk over an object. quiet: it reports nothing, as for an object that is already stored."""

    __slots__ = ("_compared", "_quiet", "problems")

    def __init__(self, *, quiet: bool) -> None:
        self.problems: list[FieldProblem] = []
        self._quiet = quiet
        self._compared = 0

    def fields(self, node: Node, value: dict[str, Any], link: Link, keeps: bool, whole: bool) -> None:
        """Prunes an object. keeps: unknown fields stay. whole: it has an apiVersion, a kind and metadata."""
        properties = node.properties
        other = node.values
        dropped = []
        for key, item in value.items():
            if whole and key in OWN_FIELDS:
                continue
            child = properties.get(key, other)
            if child is None:
                if node.additional is not None:
                    child = _NOTHING
                elif keeps:
                    continue
                else:
                    self._unknown(node, key, link)
                    dropped.append(key)
                    continue
            kind = type(item)
            if kind is str:
                continue
            if kind is dict:
                self.fields(child, item, (link, key), child.preserves, child.embedded)
            elif kind is list:
                self.items(child, item, (link, key), child.preserves)
            elif item is None:
                if not child.nullable and child.default is None and child is not _NOTHING:
                    dropped.append(key)
            elif kind is int or kind is float:
                value[key] = number(item)
        for key in dropped:
            del value[key]
        if node.embedded and link is not None:
            self._own_fields(value, link)

    def items(self, node: Node, value: list[Any], link: Link, keeps: bool) -> None:
        """Prunes the items of a list."""
        if keeps and node.items is None:
            return
        child = node.items or _NOTHING
        keeps = keeps or child.preserves
        for index, item in enumerate(value):
            kind = type(item)
            if kind is dict:
                self.fields(child, item, (link, index), keeps, child.embedded)
            elif kind is list:
                self.items(child, item, (link, index), keeps)
            elif kind is int or kind is float:
                value[index] = number(item)

    def _own_fields(self, value: dict[str, Any], link: Link) -> None:
        """Prunes the apiVersion, the kind and the metadata of an embedded resource."""
        for key in ("apiVersion", "kind"):
            if not isinstance(value.get(key, ""), str):
                self._add((link, key), f"expected a string, got {shown(value.pop(key))}", TYPE_INVALID)
        if "metadata" in value:
            value["metadata"], problems = read_metadata(value["metadata"], strict=self._reports)
            for problem in problems:
                at: Link = (link, "metadata")
                for step in problem.path:
                    at = (at, step)
                self._add(at, problem.message, problem.reason)

    @property
    def _reports(self) -> bool:
        return not self._quiet and len(self.problems) < PROBLEMS_MAX

    def _add(self, link: Link, message: str, reason: str) -> None:
        if self._reports:
            self.problems.append(FieldProblem(steps_of(link), message, reason))
        elif not self._quiet and reason != UNKNOWN:
            # Unknown fields must not crowd out a mistake that refuses the write.
            self.problems[-1] = FieldProblem(steps_of(link), message, reason)

    def _unknown(self, node: Node, key: str, link: Link) -> None:
        if self._reports:
            self._add((link, key), self._suggestion(node, str(key)), UNKNOWN)

    def _suggestion(self, node: Node, key: str) -> str:
        """The message for an unknown field, with a similar name or the place where the field belongs."""
        if self._may_compare(len(node.properties)) and (similar := nearest(key, list(node.properties))):
            return f'unknown field, did you mean "{similar}"?'
        level = [("", node)]
        for _ in range(DEPTH_MAX):
            if not self._may_compare(sum(len(parent.properties) for _, parent in level) // 8):
                break
            level = [
                (f"{prefix}{name}{'[]' if child.items else ''}.", child.items or child)
                for prefix, parent in level
                for name, child in parent.properties.items()
                if name != "status"
            ]
            places = [prefix + key for prefix, inner in level if key in inner.properties]
            if len(places) == 1:
                return f'unknown field here, did you mean "{places[0]}"?'
            if places:
                break
        return "unknown field"

    def _may_compare(self, names: int) -> bool:
        self._compared += names
        return self._compared <= _COMPARED_MAX
