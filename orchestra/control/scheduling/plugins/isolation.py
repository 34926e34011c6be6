"""The isolation that a pod's security context needs."""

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
    """Refuses a node whose agent cannot isolate the pod, since it has no namespaces or is not root."""

    def rejection_reason(self, shape: PodShape, node: NodeView) -> str | None:
        """`node(s) couldn't provide readOnlyRootFilesystem`."""
        if not shape.isolation:
            return None
        labels = node.labels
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
