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


def restricts_user(pod: core.Pod, container: core.Container) -> bool:
    """Whether the securityContext, which a policy may have required, forbids commands with another user."""
    contexts = (pod.spec.securityContext, container.securityContext)
    return pod.spec.securityContext.supplementalGroupsPolicy == "Strict" or any(
        each.runAsNonRoot or each.HasField("runAsUser") or each.HasField("runAsGroup") for each in contexts
    )


def hook_user(pod: core.Pod, container: core.Container, *, is_pre_stop: bool) -> str:
    """Returns the USER[:GROUP] for a hook's command, or "" for the container's own."""
    users = docker_options_of(pod).get(container.name, {}).get("hookUsers", {})
    user = users.get("preStop" if is_pre_stop else "postStart", "")
    if restricts_user(pod, container):
        return ""
    # `:GROUP` alone means root with that group.
    return f"0{user}" if user.startswith(":") else user
