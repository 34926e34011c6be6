"""Tells which Docker options a project's pods may have. An agent refuses a pod with an unknown one."""

from typing import Final

from orchestra.compose.conversion.context import Context
from orchestra.compose.project import KeyPath
from orchestra.objects import kinds
from orchestra.objects.pods.isolation import OPTIONS_REVISION, OPTIONS_REVISION_LABEL, RUNTIME_LABEL

# The revision that has brought the options for CPU weight, swap, CDI devices and the owners of files.
_RESOURCES_REVISION: Final = 2


def outdated_node(context: Context, needed: int = _RESOURCES_REVISION) -> str:
    """Returns a node whose agent lacks a revision of the options, or "". Unknown nodes count as current."""
    for node in context.target.nodes:
        labels = node.metadata.labels
        revision = labels.get(OPTIONS_REVISION_LABEL, "")
        is_current = revision.isdecimal() and int(revision) >= needed
        if not is_current and labels.get(RUNTIME_LABEL, "simulated") != "simulated":
            return node.metadata.name
    return ""


def nodes_can_apply(context: Context, path: KeyPath) -> bool:
    """Whether the key at `path` may become one of the newest options. If not, it warns."""
    node = outdated_node(context)
    if node:
        context.warn(
            path, f"is not applied: the node {node} has an older release of Orchestra, so upgrade it"
        )
    return not node


def require_current_nodes(context: Context, path: KeyPath) -> None:
    """Refuses the key at `path` while a node's agent is too old to protect it."""
    if node := outdated_node(context, OPTIONS_REVISION):
        context.error(path, f"cannot be protected while the node {node} has an older Orchestra: upgrade it")


def enforces_pod_security(context: Context) -> bool:
    """Whether the project's namespace is known to enforce the level baseline or restricted."""
    namespace = context.existing(kinds.NAMESPACE, context.namespace)
    labels = namespace.metadata.labels if namespace is not None else {}
    return labels.get("pod-security.kubernetes.io/enforce", "privileged") != "privileged"
