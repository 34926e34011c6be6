"""The features that an agent declares in its Node's `status.declaredFeatures`, and the pods that need them.

They keep a pod away from an agent that is too old for it: the scheduler avoids the node, the hub holds back a
pod that names the node itself, and admission refuses a resize. To add a feature, name it after Kubernetes'
feature gate if there is one, list it in DECLARED_FEATURES, and yield it in `_needed_to_start`.

Source: Kubernetes' k8s.io/component-helpers/nodedeclaredfeatures.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import core

INIT_CONTAINER_RESIZE: Final = "InPlacePodVerticalScalingInitContainers"
POD_LEVEL_RESIZE: Final = "InPlacePodLevelResourcesVerticalScaling"
RESTART_ALL_CONTAINERS: Final = "RestartAllContainersOnContainerExits"

# The features of this release's agent.
DECLARED_FEATURES: Final = (
    INIT_CONTAINER_RESIZE,
    POD_LEVEL_RESIZE,
    RESTART_ALL_CONTAINERS,
    # Only a master of 0.7.0 asks for these.
    "ClusterDNSSettings",
    "DRAExtendedResource",
    "TCPTuningSysctls",
)


def features_to_start(spec: core.PodSpec) -> tuple[str, ...]:
    """Returns the features that a pod needs on its node, sorted."""
    return tuple(sorted(set(_needed_to_start(spec))))


def _needed_to_start(spec: core.PodSpec) -> Iterator[str]:
    # The scheduler passes an excerpt of the pod, so `shape_keys.py` must keep the fields that are read here.
    if may_restart_all_containers(spec):
        yield RESTART_ALL_CONTAINERS


def may_restart_all_containers(spec: core.PodSpec) -> bool:
    """Whether a container has a restart rule with the action RestartAllContainers."""
    return any(
        rule.action == "RestartAllContainers"
        for container in spec.initContainers[:] + spec.containers[:]
        for rule in container.restartPolicyRules[:]
    )
