"""Prunes a custom object: removes the fields that its schema does not declare.

A field whose value is null is removed too, unless its schema is `nullable` or has a default.

Pruning also normalizes numbers as Kubernetes stores them (1.0 becomes 1), and reports each unknown field with
a suggestion.
"""

from typing import Any, Final

from orchestra.objects.codec.problems import PROBLEMS_MAX, TYPE_INVALID, UNKNOWN, FieldProblem, describe_value
from orchestra.objects.codec.suggestions import DEPTH_MAX, nearest
from orchestra.objects.schemas.embedded import RESOURCE_META_FIELDS, read_metadata
from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.paths import PathLink, path_steps
from orchestra.objects.schemas.values import normalize_number

# The most property names that are searched for suggestions in one whole custom object. Once this many have
# been searched, further unknown fields are reported without a suggestion.
_COMPARED_MAX: Final = 2_000
# Stands in where the CustomResourceDefinition has no schema for a value. All fields inside it are unknown.
_EMPTY_SCHEMA: Final = SchemaNode()


class Pruner:
    """Prunes one object in place. With `quiet` it reports nothing, and `problems` stays empty."""

    __slots__ = ("_names_compared", "_quiet", "problems")

    def __init__(self, *, quiet: bool) -> None:
        self.problems: list[FieldProblem] = []
        self._quiet = quiet
        self._names_compared = 0

    def prune_object(
        self, node: SchemaNode, value: dict[str, Any], link: PathLink, keep_unknown: bool, is_resource: bool
    ) -> None:
        """Prunes a JSON object. With `keep_unknown`, unknown fields are preserved.

        With `is_resource`, it is a whole Kubernetes object, so its apiVersion, kind and metadata need no
        schema.
        """
        properties = node.properties
        map_values = node.map_values
        dropped = []
        for key, item in value.items():
            if is_resource and key in RESOURCE_META_FIELDS:
                continue
            child = properties.get(key, map_values)
            if child is None:
                # The schema has `additionalProperties: true` or `false`. Pruning keeps the key in both cases,
                # so that with `false` the later validation can reject it.
                if node.allows_additional is not None:
                    child = _EMPTY_SCHEMA
                elif keep_unknown:
                    continue
                else:
                    self._report_unknown(node, key, link)
                    dropped.append(key)
                    continue
            item_type = type(item)
            if item_type is str:
                continue
            if item_type is dict:
                self.prune_object(
                    child, item, (link, key), child.preserves_unknown, child.is_embedded_resource
                )
            elif item_type is list:
                self.prune_list(child, item, (link, key), child.preserves_unknown)
            elif item is None:
                if not child.nullable and child.default is None and child is not _EMPTY_SCHEMA:
                    dropped.append(key)
            elif item_type is int or item_type is float:
                value[key] = normalize_number(item)
        for key in dropped:
            del value[key]
        if node.is_embedded_resource and link is not None:
            self._prune_resource_meta(value, link)

    def prune_list(self, node: SchemaNode, value: list[Any], link: PathLink, keep_unknown: bool) -> None:
        """Prunes the items of a list."""
        if keep_unknown and node.items is None:
            return
        child = node.items or _EMPTY_SCHEMA
        keep_unknown = keep_unknown or child.preserves_unknown
        for index, item in enumerate(value):
            item_type = type(item)
            if item_type is dict:
                self.prune_object(child, item, (link, index), keep_unknown, child.is_embedded_resource)
            elif item_type is list:
                self.prune_list(child, item, (link, index), keep_unknown)
            elif item_type is int or item_type is float:
                value[index] = normalize_number(item)

    def _prune_resource_meta(self, value: dict[str, Any], link: PathLink) -> None:
        """Prunes the apiVersion, the kind and the metadata of an embedded resource."""
        for key in ("apiVersion", "kind"):
            if not isinstance(value.get(key, ""), str):
                self._add(
                    (link, key), f"expected a string, got {describe_value(value.pop(key))}", TYPE_INVALID
                )
        if "metadata" in value:
            value["metadata"], problems = read_metadata(value["metadata"], strict=self._is_reporting)
            for problem in problems:
                problem_link: PathLink = (link, "metadata")
                for step in problem.path:
                    problem_link = (problem_link, step)
                self._add(problem_link, problem.message, problem.reason)

    @property
    def _is_reporting(self) -> bool:
        return not self._quiet and len(self.problems) < PROBLEMS_MAX

    def _add(self, link: PathLink, message: str, reason: str) -> None:
        if self._is_reporting:
            self.problems.append(FieldProblem(path_steps(link), message, reason))
        elif not self._quiet and reason != UNKNOWN:
            # `problems` is full, perhaps only of unknown fields, which fieldValidation=Warn lets pass. This
            # problem is a malformed field and must fail the write, so it overwrites the last entry.
            self.problems[-1] = FieldProblem(path_steps(link), message, reason)

    def _report_unknown(self, node: SchemaNode, key: str, link: PathLink) -> None:
        if self._is_reporting:
            self._add((link, key), self._suggestion(node, str(key)), UNKNOWN)

    def _suggestion(self, node: SchemaNode, key: str) -> str:
        """Returns the message for an unknown field.

        It suggests a similar name, or a field of the same name that is nested at most DEPTH_MAX levels
        deeper, such as `spec.replicas` for `replicas`.
        """
        if self._may_compare(len(node.properties)):
            similar = nearest(key, list(node.properties))
            if similar:
                return f'unknown field, did you mean "{similar}"?'
        # Search breadth first for a property of this name, but not below `status`, which users do not write.
        # Each entry is a path prefix and its schema.
        level = [("", node)]
        for _ in range(DEPTH_MAX):
            # An exact match is cheaper than `nearest`, so eight names count as one toward _COMPARED_MAX.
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
        """Counts names toward _COMPARED_MAX, and returns whether the search is still within that limit."""
        self._names_compared += names
        return self._names_compared <= _COMPARED_MAX
