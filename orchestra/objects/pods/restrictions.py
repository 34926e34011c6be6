"""Reads a pod's user namespace and AppArmor settings, and finds the settings that Orchestra ignores.

The API server warns the client that writes an ignored setting. The agent repeats the warning as an Event of
the pod.
"""

from collections.abc import Iterator

from orchestra.pb import core

# The prefix of the deprecated annotation for an AppArmor profile. A container's name follows it.
APP_ARMOR_ANNOTATION_PREFIX = "container.apparmor.security.beta.kubernetes.io/"
# The prefix of a container's seccomp annotation. The container's name follows it.
CONTAINER_SECCOMP_PREFIX = "container.seccomp.security.alpha.kubernetes.io/"
POD_SECCOMP = "seccomp.security.alpha.kubernetes.io/pod"
_PROFILE_TYPE_BY_ANNOTATION_VALUE = {"runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}
_BANDWIDTH_ANNOTATIONS = ("kubernetes.io/egress-bandwidth", "kubernetes.io/ingress-bandwidth")
_MULTUS_ANNOTATIONS = ("k8s.v1.cni.cncf.io/networks", "v1.multus-cni.io/default-network")
_NO_MULTUS = (
    "it is ignored: without Multus, a pod has only the cluster's network. For broadcasts and multicast on "
    "the LAN, set hostNetwork: true. For an address on the LAN, use a Service of type LoadBalancer"
)
_NO_SELINUX = (
    "it is ignored: nodes give containers no SELinux label, and one that enforces SELinux does not start "
    "the pod"
)


def has_user_namespace(spec: core.PodSpec) -> bool:
    """Whether the pod asks for a user namespace."""
    return spec.HasField("hostUsers") and not spec.hostUsers


def apparmor_of(pod: core.Pod, container: core.Container) -> core.AppArmorProfile:
    """Returns a container's effective AppArmor profile, whose type is "" if there is none.

    The container's security context takes precedence, then its annotation, and then the pod's context.
    """
    if container.securityContext.HasField("appArmorProfile"):
        return container.securityContext.appArmorProfile
    annotated = pod.metadata.annotations.get(APP_ARMOR_ANNOTATION_PREFIX + container.name, "")
    if annotated.startswith("localhost/"):
        return core.AppArmorProfile(type="Localhost", localhostProfile=annotated.removeprefix("localhost/"))
    if annotated in _PROFILE_TYPE_BY_ANNOTATION_VALUE:
        return core.AppArmorProfile(type=_PROFILE_TYPE_BY_ANNOTATION_VALUE[annotated])
    return pod.spec.securityContext.appArmorProfile


def seccomp_of(pod: core.Pod, container: core.Container) -> core.SeccompProfile:
    """Returns a container's effective seccomp profile, whose type is "" if there is none.

    A deprecated annotation counts only without a field. It can only restrict, as Pod Security ignores it.
    """
    for context in (container.securityContext, pod.spec.securityContext):
        if context.HasField("seccompProfile"):
            return context.seccompProfile
    annotations = pod.metadata.annotations
    annotated = annotations.get(CONTAINER_SECCOMP_PREFIX + container.name, annotations.get(POD_SECCOMP, ""))
    if annotated.startswith("localhost/"):
        return core.SeccompProfile(type="Localhost", localhostProfile=annotated.removeprefix("localhost/"))
    return core.SeccompProfile(type="RuntimeDefault" if annotated.endswith("/default") else "")


def needs_apparmor(pod: core.Pod, container: core.Container) -> bool:
    """Whether the pod requires an AppArmor profile to confine the container."""
    return apparmor_of(pod, container).type not in ("", "Unconfined")


def ignored_annotations(template: core.Pod | core.PodTemplateSpec) -> Iterator[tuple[str, str]]:
    """Yields the key and a warning for each annotation that Kubernetes honors and Orchestra ignores."""
    for key in _BANDWIDTH_ANNOTATIONS:
        if key in template.metadata.annotations:
            yield key, "it is ignored: nodes do not limit a pod's traffic"
    for key in _MULTUS_ANNOTATIONS:
        # Charts write an empty list if no network is configured.
        if template.metadata.annotations.get(key, "").strip() not in ("", "[]"):
            yield key, _NO_MULTUS


def ignored_in_pod(spec: core.PodSpec) -> Iterator[tuple[str, str]]:
    """Yields the path within the spec, and a warning, for each pod-level field that has no effect."""
    if _has_selinux_label(spec.securityContext.seLinuxOptions):
        yield "securityContext.seLinuxOptions", _NO_SELINUX
    # These are recent fields of Kubernetes. `schedulingGroup` names a group of pods to schedule together, and
    # `evictionResponders` lists the components that are asked to shut the pod down when it is evicted.
    if spec.HasField("schedulingGroup"):
        yield "schedulingGroup", "it is ignored: the scheduler places each pod on its own"
    if spec.evictionResponders:
        yield "evictionResponders", "it is ignored: evictions do not wait for responders"


def ignored_in_container(container: core.Container) -> Iterator[tuple[str, str]]:
    """Yields the path within the container, and a warning, for each of its fields that has no effect."""
    context = container.securityContext
    if _has_selinux_label(context.seLinuxOptions):
        yield "securityContext.seLinuxOptions", _NO_SELINUX
    if context.privileged:
        for field, restricts in (
            ("appArmorProfile", context.appArmorProfile.type == "RuntimeDefault"),
            ("capabilities.drop", bool(context.capabilities.drop)),
            ("seccompProfile", context.seccompProfile.type not in ("", "Unconfined")),
        ):
            if restricts:
                yield f"securityContext.{field}", "it is ignored: the container is privileged"


def needs_selinux_label(spec: core.PodSpec) -> bool:
    """Whether a container of the pod asks for an SELinux label that confines it."""
    contexts = (each.securityContext for each in (*spec.initContainers, *spec.containers))
    labels = (
        (each if each.HasField("seLinuxOptions") else spec.securityContext).seLinuxOptions
        for each in contexts
    )
    return any(_has_selinux_label(each) and each.type not in ("spc_t", "unconfined_t") for each in labels)


def _has_selinux_label(options: core.SELinuxOptions) -> bool:
    """Whether the options ask for an SELinux label. Many Helm charts set an empty `seLinuxOptions: {}`."""
    return bool(options.user or options.role or options.type or options.level)
