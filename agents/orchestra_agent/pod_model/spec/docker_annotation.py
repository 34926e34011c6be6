"""Reads a pod's Docker options, which most pods do not have."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.pods.docker_options import ContainerOptions


def docker_options_of(pod: core.Pod) -> "Mapping[str, ContainerOptions]":
    """Returns the options by container name. A pod with an invalid annotation has none, and never starts."""
    if DOCKER_OPTIONS not in pod.metadata.annotations:
        return {}
    from orchestra_agent.pod_model.spec.docker_containers import readable_options

    return readable_options(pod)
