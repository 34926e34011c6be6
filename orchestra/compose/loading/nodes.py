"""The tree in which the loader holds Compose files until they have been merged and checked.

Every `Node` remembers where it was written. Nodes are never changed, so trees can share them. Until `schema`
has checked a tree, any node may have the wrong type. The accessors here then return nothing, so the earlier
steps pass over such a node and leave the message to `schema`.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from orchestra.compose.loading.context import LoadContext
from orchestra.compose.project import KeyPath, Location

Scalar: TypeAlias = str | int | float | bool | None
# A value in which nodes and plain Python values may be mixed.
Template: TypeAlias = "Node | Scalar | Mapping[str, Template] | Sequence[Template]"


@dataclass(slots=True, eq=False)
class Node:
    """One value of a Compose file. The location of a mapping's member is the line of its key."""

    value: "Scalar | dict[str, Node] | list[Node]"
    location: Location

    @property
    def is_mapping(self) -> bool:
        return isinstance(self.value, dict)

    @property
    def is_list(self) -> bool:
        return isinstance(self.value, list)

    @property
    def members(self) -> "Mapping[str, Node]":
        return self.value if isinstance(self.value, dict) else {}

    @property
    def items(self) -> "Sequence[Node]":
        return self.value if isinstance(self.value, list) else ()

    @property
    def text(self) -> str | None:
        return self.value if isinstance(self.value, str) else None

    def member(self, key: str) -> "Node":
        """Returns a member of a mapping. A missing one is null, at the mapping's location."""
        return self.members.get(key) or Node(None, self.location)

    def derive(self, template: Template) -> "Node":
        """Returns a tree whose new nodes have this node's location."""
        if isinstance(template, Node):
            return template
        if template is None or isinstance(template, str | int | float):
            return Node(template, self.location)
        if isinstance(template, Mapping):
            return Node({key: self.derive(value) for key, value in template.items()}, self.location)
        return Node([self.derive(item) for item in template], self.location)

    def substituted(self, text: str, template: str) -> "Node":
        """Returns a node for the result of substituting variables into `template`."""
        return Node(text, replace(self.location, template=template))

    def with_members(self, members: Mapping[str, Template]) -> "Node":
        """Returns this mapping with members added or replaced."""
        return self.derive({**self.members, **members})

    def with_defaults(self, defaults: Mapping[str, Template]) -> "Node":
        """Returns this mapping with the members that it lacks. Any other node is returned as it is."""
        missing = {key: value for key, value in defaults.items() if key not in self.members}
        return self.with_members(missing) if missing and self.is_mapping else self

    def without(self, key: str) -> "Node":
        """Returns this mapping without one of its members."""
        return self.derive({name: member for name, member in self.members.items() if name != key})

    def plain(self) -> object:
        """Returns the value as dictionaries, lists and scalars."""
        if isinstance(self.value, dict):
            return {key: member.plain() for key, member in self.value.items()}
        if isinstance(self.value, list):
            return [item.plain() for item in self.value]
        return self.value


def count_copy_against_limits(context: LoadContext, node: Node, location: Location) -> None:
    """Counts a tree against the limits again, because the model will contain it once more."""
    context.count_against_limits(
        location, values=1, characters=len(node.text or "") + sum(map(len, node.members))
    )
    for child in node.items or node.members.values():
        count_copy_against_limits(context, child, location)


# Returns the replacement of a node. For an invalid node, it raises ValueError with a message for the user.
Rewrite: TypeAlias = Callable[[Node, KeyPath], Node]


def rewrite(context: LoadContext, root: Node, pattern: str, change: Rewrite) -> Node:
    """Applies a function to the nodes at a pattern such as `services.*.ports`, and returns the new tree.

    `*` stands for every member of a mapping, and `[]` for every item of a list. A node that the function
    rejects is reported and left out.
    """
    steps = pattern.split(".")

    def visit(node: Node, path: KeyPath) -> Node | None:
        if len(path) == len(steps):
            try:
                return change(node, path)
            except ValueError as error:
                context.error(node.location, str(error), path)
                return None
        step = steps[len(path)]
        if step == "[]" and node.is_list:
            items = [visit(item, (*path, index)) for index, item in enumerate(node.items)]
            return Node([item for item in items if item is not None], node.location)
        if step != "*" and step not in node.members:
            return node
        members = node.members
        results = {key: visit(members[key], (*path, key)) for key in (members if step == "*" else (step,))}
        if all(result is members[key] for key, result in results.items()):
            return node
        merged = {**members, **results}
        return Node({key: member for key, member in merged.items() if member is not None}, node.location)

    return visit(root, ()) or root
