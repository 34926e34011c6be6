"""Chooses a container's AppArmor profile, and lists the security settings that this node cannot enforce.

Admission may reject a pod that needs an unsupported feature. Ephemeral containers are added later, so this
module checks them itself. A pod that is already running when the agent is upgraded is not rejected, and only
gets the warnings.
"""

from collections.abc import Iterator
from dataclasses import replace

from orchestra.objects.pods import restrictions
from orchestra.objects.pods.isolation import NAMESPACES, RUNTIME_HANDLERS
from orchestra.pb import core
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.runtime.contract import DEFAULT_APPARMOR_PROFILE, ContainerSpec, UnsupportedFeatures

_NO_MOUNTS = "it is ignored: this node has no namespaces"
# The volume types whose files are shared with other containers or with the node, so that `readOnly` matters.
# The files of other volumes, such as a ConfigMap's, are copies, so a write does not change the original.
_SHARED_VOLUME_TYPES = ("emptyDir", "ephemeral", "hostPath", "nfs", "persistentVolumeClaim")


def with_apparmor_profile(
    spec: ContainerSpec,
    pod: core.Pod,
    container: core.Container,
    isolation: str,
    unsupported: UnsupportedFeatures,
) -> ContainerSpec:
    """Returns the runtime's spec of a container with its AppArmor profile added.

    Raises: SecurityFailure for an invalid profile, or an ephemeral container that needs an unsupported
    feature. The container then does not start, and reports CreateContainerConfigError.
    """
    if any(each.ephemeralContainerCommon.name == container.name for each in pod.spec.ephemeralContainers):
        if unsupported.apparmor and container.securityContext.appArmorProfile.type not in ("", "Unconfined"):
            raise SecurityFailure(f"Cannot enforce AppArmor: {unsupported.apparmor}")
        if isolation != NAMESPACES and container.securityContext.readOnlyRootFilesystem:
            raise SecurityFailure(
                "this node's agent has no namespaces: it cannot provide readOnlyRootFilesystem"
            )
    # `spec.security` is None for a container that runs with the agent's own user and privileges.
    if unsupported.apparmor or spec.security is None:
        return spec
    name = _apparmor_profile(pod, container, is_image=spec.root.base == "image")
    return replace(spec, security=replace(spec.security, apparmor=name))


def _apparmor_profile(pod: core.Pod, container: core.Container, *, is_image: bool) -> str:
    """Returns the name of the container's AppArmor profile, or "" for none.

    As under containerd, a container that runs an image gets the default profile unless its manifest chooses
    another. A container that runs on the node's files (`is_image` is false) gets no profile by default.
    """
    profile = restrictions.apparmor_of(pod, container)
    if profile.type == "Localhost":
        if not profile.localhostProfile.strip():
            raise SecurityFailure("appArmorProfile: the type Localhost needs the name of a profile")
        return profile.localhostProfile
    if profile.type == "Unconfined" or container.securityContext.privileged:
        return ""
    return DEFAULT_APPARMOR_PROFILE if profile.type or is_image else ""


def ignored_fields(
    pod: core.Pod,
    container: core.Container,
    isolation: str,
    unsupported: UnsupportedFeatures,
    *,
    has_landlock: bool = False,
) -> list[str]:
    """Returns a warning for each field that should restrict the container, but has no effect on this node."""
    # The first three functions yield (field, explanation) for the settings that every node ignores.
    ignored = (
        *restrictions.ignored_annotations(pod),
        *restrictions.ignored_in_pod(pod.spec),
        *restrictions.ignored_in_container(container),
        *_ignored_here(pod, container, isolation, unsupported),
        *(() if isolation == NAMESPACES or has_landlock else _writable_mounts(pod, container)),
    )
    return list(dict.fromkeys(f"{field}: {explanation}" for field, explanation in ignored))


def ignored_user_settings(pod: core.Pod, *, has_users: bool) -> Iterator[str]:
    """Yields a warning for each ignored setting about users and groups.

    `has_users` tells whether the pod really has a user namespace. A pod with `hostUsers: false` lacks one if
    an older version of the agent has started it.
    """
    if restrictions.has_user_namespace(pod.spec) and not has_users:
        yield "hostUsers: it is ignored, because an earlier release has started the pod: replace it"


def require_group(pod: core.Pod, container: core.Container, spec: ContainerSpec, agent_gid: int) -> None:
    """Raises SecurityFailure if a container would get a rootless agent's group in place of its runAsGroup."""
    contexts = container.securityContext, pod.spec.securityContext
    wanted = next((each.runAsGroup for each in contexts if each.HasField("runAsGroup")), agent_gid)
    if spec.security is not None and spec.security.group is None and wanted != agent_gid:
        raise SecurityFailure(
            f"cannot apply runAsGroup {wanted}: a container of the agent's own user has the group {agent_gid}"
        )


def why_no_sandbox(pod: core.Pod, handler: str, *, enforces_selinux: bool) -> str:
    """Returns why this node cannot confine a pod as it asks, or "". `handler` is that of its RuntimeClass."""
    if handler and handler not in RUNTIME_HANDLERS:
        return (
            f'Failed to create pod sandbox: no runtime for "{handler}" is configured: use a RuntimeClass '
            f"with one of the handlers {', '.join(RUNTIME_HANDLERS)}"
        )
    # Without SELinux, Kubernetes ignores the label too.
    if enforces_selinux and restrictions.needs_selinux_label(pod.spec):
        return "Failed to create pod sandbox: nodes give containers no SELinux label: remove seLinuxOptions"
    return ""


def _ignored_here(
    pod: core.Pod, container: core.Container, isolation: str, unsupported: UnsupportedFeatures
) -> Iterator[tuple[str, str]]:
    """Yields (field, explanation) for each field that is ignored only on this node or for this pod."""
    if unsupported.apparmor and restrictions.needs_apparmor(pod, container):
        yield "appArmorProfile", f"it is ignored: {unsupported.apparmor}"
    # "Default" asks for parts of /proc to be masked, which takes mounts.
    if isolation != NAMESPACES and container.securityContext.procMount == "Default":
        yield "securityContext.procMount", _NO_MOUNTS


def _writable_mounts(pod: core.Pod, container: core.Container) -> Iterator[tuple[str, str]]:
    """Yields (field, explanation) for each `readOnly` that matters, if nothing enforces it."""
    read_only_claims = {
        each.name for each in pod.spec.volumes if each.volumeSource.persistentVolumeClaim.readOnly
    }
    shared_volumes = {
        each.name
        for each in pod.spec.volumes
        if any(field.name in _SHARED_VOLUME_TYPES for field, _ in each.volumeSource.ListFields())
    }
    for index, mount in enumerate(container.volumeMounts):
        if mount.name in read_only_claims or (mount.readOnly and mount.name in shared_volumes):
            yield f"volumeMounts[{index}].readOnly", _NO_MOUNTS
