"""Tells which Docker options a project's pods may have. An agent refuses a pod with an unknown one."""

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds
from orchestra.objects.pods.isolation import OPTIONS_REVISION, OPTIONS_REVISION_LABEL, RUNTIME_LABEL


def require_current_nodes(context: Context, path: KeyPath) -> None:
    """Refuses the key at `path` while a node's agent is too old to protect it. Unknown nodes pass."""
    for node in context.target.nodes:
        labels = node.metadata.labels
        revision = labels.get(OPTIONS_REVISION_LABEL, "")
        is_current = revision.isdecimal() and int(revision) >= OPTIONS_REVISION
        if not is_current and labels.get(RUNTIME_LABEL, "simulated") != "simulated":
            name = node.metadata.name
            context.error(
                path, f"cannot be protected while the node {name} has an older Orchestra: upgrade it"
            )
            return


def enforces_pod_security(context: Context) -> bool:
    """Whether the project's namespace is known to enforce the level baseline or restricted."""
    namespace = context.existing(kinds.NAMESPACE, context.namespace)
    labels = namespace.metadata.labels if namespace is not None else {}
    return labels.get("pod-security.kubernetes.io/enforce", "privileged") != "privileged"
