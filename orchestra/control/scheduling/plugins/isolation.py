"""A filter plugin of the scheduler for the isolation that a pod's security context requires.

Unlike in Kubernetes, not every node can run every pod: its container runtime may lack Linux namespaces, and
its agent (Orchestra's kubelet) may run without root. Agents publish their abilities as node labels. A
PodShape has the fields of a pod that affect scheduling, and its `isolation` lists the required features.
"""

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects.pods.isolation import (
    IDS_LABEL,
    RUNTIME_LABEL,
    USER_LABEL,
    USER_NAMESPACE_REQUIREMENT,
    USER_NAMESPACES_LABEL,
    first_unmet_requirement,
)


class NodeIsolation:
    """Rejects a node whose container runtime lacks a feature that the pod requires."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """Returns a reason such as `node(s) couldn't provide readOnlyRootFilesystem`, or None."""
        if not shape.isolation:
            return None
        labels = node.labels
        # The labels have the node's runtime and, if its agent runs without root, the agent's user ID and the
        # limit of the user IDs that containers can have.
        missing = first_unmet_requirement(
            shape.isolation, *(labels.get(key, "") for key in (RUNTIME_LABEL, USER_LABEL, IDS_LABEL))
        )
        if (
            USER_NAMESPACE_REQUIREMENT in shape.isolation
            and RUNTIME_LABEL in labels
            and USER_NAMESPACES_LABEL not in labels
        ):
            missing = USER_NAMESPACE_REQUIREMENT
        return f"node(s) couldn't provide {missing}" if missing else None
