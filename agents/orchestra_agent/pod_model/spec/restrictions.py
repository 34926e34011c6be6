"""Decides for each start of a container which AppArmor profile it gets, and what the node cannot do for it.

Admission has refused the pods that ask for too much. It has not seen ephemeral containers, nor the pods that
an earlier release has admitted: the first are refused here, and the others run on with a warning.
"""

from collections.abc import Iterator
from dataclasses import replace

from orchestra.objects.pods import restrictions
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import core
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.runtime.contract import DEFAULT_APPARMOR, ContainerSpec, UnsupportedFeatures

_NO_MOUNTS = "it is ignored: this node has no namespaces"
# Other volumes are copies for this pod alone, such as that of a ConfigMap or of the token.
_SHARED = ("emptyDir", "ephemeral", "hostPath", "nfs", "persistentVolumeClaim")


def restricted(
    spec: ContainerSpec, pod: core.Pod, container: core.Container, isolation: str, lacks: UnsupportedFeatures
) -> ContainerSpec:
    """Adds the container's AppArmor profile to its spec. Raises: SecurityFailure."""
    if any(each.ephemeralContainerCommon.name == container.name for each in pod.spec.ephemeralContainers):
        if lacks.apparmor and container.securityContext.appArmorProfile.type not in ("", "Unconfined"):
            raise SecurityFailure(f"Cannot enforce AppArmor: {lacks.apparmor}")
        if isolation != NAMESPACES and container.securityContext.readOnlyRootFilesystem:
            raise SecurityFailure(
                "this node's agent has no namespaces: it cannot provide readOnlyRootFilesystem"
            )
    if lacks.apparmor or spec.security is None:
        return spec
    name = _profile(pod, container, is_image=spec.root.base == "image")
    return replace(spec, security=replace(spec.security, apparmor=name))


def _profile(pod: core.Pod, container: core.Container, *, is_image: bool) -> str:
    """As under containerd, an image gets the default profile unless its manifest says otherwise."""
    asked = restrictions.apparmor_of(pod, container)
    if asked.type == "Localhost":
        if not asked.localhostProfile.strip():
            raise SecurityFailure("appArmorProfile: the type Localhost needs the name of a profile")
        return asked.localhostProfile
    if asked.type == "Unconfined" or container.securityContext.privileged:
        return ""
    return DEFAULT_APPARMOR if asked.type or is_image else ""


def ignored_fields(
    pod: core.Pod, container: core.Container, isolation: str, lacks: UnsupportedFeatures
) -> list[str]:
    """A sentence for each field that should restrict the container, and has no effect on this node."""
    found = (
        *restrictions.ignored_annotations(pod),
        *restrictions.ignored_in_pod(pod.spec),
        *restrictions.ignored_in_container(container),
        *_ignored_here(pod, container, isolation, lacks),
    )
    return list(dict.fromkeys(f"{field}: {fate}" for field, fate in found))


def ignored_ids(
    pod: core.Pod, container: core.Container, spec: ContainerSpec, *, has_users: bool
) -> Iterator[str]:
    """The same for users and groups. has_users: whether the pod's sandbox has a user namespace."""
    if restrictions.has_user_namespace(pod.spec) and not has_users:
        yield "hostUsers: it is ignored, because an earlier release has started the pod: replace it"
    has_group = any(
        each.HasField("runAsGroup") for each in (container.securityContext, pod.spec.securityContext)
    )
    if has_group and spec.security is not None and spec.security.group is None:
        yield "runAsGroup: it is ignored: the container keeps the groups of the agent's ordinary user"


def _ignored_here(
    pod: core.Pod, container: core.Container, isolation: str, lacks: UnsupportedFeatures
) -> Iterator[tuple[str, str]]:
    if lacks.apparmor and restrictions.needs_apparmor(pod, container):
        yield "appArmorProfile", f"it is ignored: {lacks.apparmor}"
    if pod.spec.runtimeClassName and is_static(pod):
        yield "runtimeClassName", "it is ignored: a static pod has the node's own runtime"
    if isolation == NAMESPACES:
        return
    if container.securityContext.procMount == "Default":
        yield "securityContext.procMount", _NO_MOUNTS
    claims = {each.name for each in pod.spec.volumes if each.volumeSource.persistentVolumeClaim.readOnly}
    shared = {
        each.name
        for each in pod.spec.volumes
        if any(field.name in _SHARED for field, _ in each.volumeSource.ListFields())
    }
    for index, mount in enumerate(container.volumeMounts):
        if mount.name in claims or (mount.readOnly and mount.name in shared):
            yield f"volumeMounts[{index}].readOnly", _NO_MOUNTS
