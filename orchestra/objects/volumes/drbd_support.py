"""Tells from Node objects where a mirrored volume can have its copies.

Each agent reports what its machine lacks in the Node condition `volumes.MIRRORS_SUPPORTED`.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.volumes import MIRRORS_SUPPORTED
from orchestra.pb import core

_NODES_NAMED_MAX: Final = 3


def why_unsupported(node: core.Node) -> str:
    """Returns what the node lacks for mirrored volumes, or "" if it supports them."""
    for condition in node.status.conditions:
        if condition.type == MIRRORS_SUPPORTED:
            return "" if condition.status == "True" else condition.message or "the node does not say why"
    return "no agent has reported on this node"


def why_no_pair(nodes: Sequence[core.Node]) -> str:
    """Returns why no two of these nodes can have the copies of a mirrored volume, or "" if two can."""
    reasons = sorted((node.metadata.name, why_unsupported(node)) for node in nodes)
    lacking = [f"node {name}: {why}" for name, why in reasons if why]
    supporting = [name for name, why in reasons if not why]
    if len(supporting) >= 2:
        return ""
    found = f"only {supporting[0]} does" if supporting else "none does"
    if len(lacking) > _NODES_NAMED_MAX:
        lacking[_NODES_NAMED_MAX:] = [f"and {len(lacking) - _NODES_NAMED_MAX} more"]
    details = f" ({'; '.join(lacking)})" if lacking else ""
    return f"a mirrored volume needs two nodes that support it, and {found}{details}"
