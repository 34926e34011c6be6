"""Walks over the trees in which the loader holds Compose files until they have been merged and checked.

Until `schema` has checked a tree, any node may have the wrong type. The earlier steps pass over such a node,
and leave the message to `schema`.
"""

from collections.abc import Callable
from typing import TypeAlias

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Location, TreeNode


def count_copy_against_limits(context: LoadContext, node: TreeNode, location: Location) -> None:
    """Counts a tree against the limits again, because the model will contain it once more."""
    context.count_against_limits(
        location, values=1, characters=len(node.text or "") + sum(map(len, node.members))
    )
    for child in node.items or node.members.values():
        count_copy_against_limits(context, child, location)


# Returns the replacement of a node. For an invalid node, it raises ValueError with a message for the user.
Rewrite: TypeAlias = Callable[[TreeNode, KeyPath], TreeNode]


def rewrite(context: LoadContext, root: TreeNode, pattern: str, change: Rewrite) -> TreeNode:
    """Applies a function to the nodes at a pattern such as `services.*.ports`, and returns the new tree.

    `*` stands for every member of a mapping, and `[]` for every item of a list. A node that the function
    rejects is reported and left out.
    """
    steps = pattern.split(".")

    def visit(node: TreeNode, path: KeyPath) -> TreeNode | None:
        if len(path) == len(steps):
            try:
                return change(node, path)
            except ValueError as error:
                context.error(node.location, str(error), path)
                return None
        step = steps[len(path)]
        if step == "[]" and node.is_list:
            items = [visit(item, (*path, index)) for index, item in enumerate(node.items)]
            return TreeNode([item for item in items if item is not None], node.location)
        if step != "*" and step not in node.members:
            return node
        members = node.members
        results = {key: visit(members[key], (*path, key)) for key in (members if step == "*" else (step,))}
        if all(result is members[key] for key, result in results.items()):
            return node
        merged = {**members, **results}
        return TreeNode({key: member for key, member in merged.items() if member is not None}, node.location)

    return visit(root, ()) or root
