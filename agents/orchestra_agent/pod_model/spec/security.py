"""Merges the securityContexts of a pod and a container into the `Security` that the runtime applies.

The container's fields override the pod's. The defaults depend on the container's root file system:

- A container that runs an image (`of_image`) has the defaults of Kubernetes with containerd.
- A container that runs on the node's files has stricter defaults: set-uid bits have no effect, it cannot
  create device files, and it has a seccomp filter.
"""

import posixpath
from collections.abc import Iterable

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.capabilities import CAPABILITIES, normalize_capability
from orchestra.objects.pods.isolation import DEVICES_ANNOTATION, is_confined
from orchestra.objects.pods.restrictions import seccomp_of
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.runtime.contract import Security

# Values of `Security.seccomp`. Any other value is the path of a profile.
RUNTIME_DEFAULT = "default"
UNCONFINED = ""

ALL_CAPABILITIES = (1 << len(CAPABILITIES)) - 1
# containerd's default capabilities, except MKNOD. Only containers that run an image get MKNOD by default.
_DEFAULT_NAMES = (
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "NET_RAW",
    "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
)  # fmt: skip


class SecurityFailure(OrchestraError):
    """A securityContext contradicts itself, or needs a feature that this node does not have."""


def capability_mask(names: Iterable[str]) -> int:
    """Converts capability names, with or without `CAP_`, to a bit mask. Raises: SecurityFailure."""
    mask = 0
    for name in names:
        word = normalize_capability(name)
        if word == "ALL":
            mask |= ALL_CAPABILITIES
        elif word in CAPABILITIES:
            mask |= 1 << CAPABILITIES.index(word)
        else:
            raise SecurityFailure(f"unknown capability {name}: see capabilities(7) for their names")
    return mask


DEFAULT_CAPABILITIES = capability_mask(_DEFAULT_NAMES)
IMAGE_CAPABILITIES = capability_mask((*_DEFAULT_NAMES, "MKNOD"))


def security_of(
    pod: core.Pod, container: core.Container, agent_user: int, image_user: str = "", *, of_image: bool = False
) -> Security:
    """Returns the user and the privileges of a container. Raises: SecurityFailure.

    agent_user: the container's default uid. It is 0 if the agent is root. If the agent is rootless, it is the
    agent's own uid on the machine, with one exception: it is 0 for a container that runs an image, if the
    agent can map other users with /etc/subuid.
    image_user: the image's USER. It applies only if `agent_user` is 0, because changing users needs root.
    of_image: whether the container's root file system is its image, rather than the node's files.
    """
    container_context = container.securityContext
    pod_context = pod.spec.securityContext
    user = _effective_field(container_context, pod_context, "runAsUser")
    group = _effective_field(container_context, pod_context, "runAsGroup")
    image_user = "" if agent_user or user is not None else image_user
    image_user_name = image_user.partition(":")[0]
    if of_image and not agent_user and user is None:
        # Like the kubelet, ignore the GROUP of the image's USER:GROUP. A missing USER becomes "0", so that
        # the runtime reads root's groups from the image's /etc/group.
        image_user = image_user_name or "0"
    # The slice protects int() from an overlong number.
    default_uid = int(image_user_name[:32]) if image_user_name.isdecimal() else agent_user
    effective_uid = default_uid if user is None else user
    if _effective_field(container_context, pod_context, "runAsNonRoot") and effective_uid == 0:
        where = f'(pod: "{pod.metadata.name}", container: {container.name})'
        if image_user_name not in ("", "root") and not image_user_name.isdecimal():
            raise SecurityFailure(
                f"container has runAsNonRoot and image has non-numeric user ({image_user_name}), cannot "
                f"verify user is non-root {where}: set securityContext.runAsUser"
            )
        if user is None:
            raise SecurityFailure(
                f"container has runAsNonRoot and would run as root {where}: set securityContext.runAsUser"
            )
        raise SecurityFailure(f"container's runAsUser breaks non-root policy {where}")
    if agent_user and user == agent_user:
        # runAsUser is the uid that the rootless agent has on the machine. Inside the agent's user namespace
        # that user has another uid, so pass None, with which the container inherits the agent's uid and gid.
        user = group = None
    groups = [*pod_context.supplementalGroups]
    if pod_context.HasField("fsGroup"):
        groups.append(pod_context.fsGroup)
    allows_privilege_escalation = (
        container_context.allowPrivilegeEscalation
        if container_context.HasField("allowPrivilegeEscalation")
        else of_image
    )
    privileged = container_context.privileged
    default_seccomp = UNCONFINED if of_image else RUNTIME_DEFAULT
    return Security(
        user=user,
        group=group,
        groups=tuple(sorted(set(groups))),
        named_groups=pod_context.supplementalGroupsPolicy != "Strict",
        capabilities=ALL_CAPABILITIES
        if privileged
        else _capabilities(container_context.capabilities, of_image),
        privileged=privileged,
        new_privileges=privileged or allows_privilege_escalation,
        read_only=container_context.readOnlyRootFilesystem,
        unmasked=privileged or container_context.procMount == "Unmasked",
        seccomp=UNCONFINED if privileged else _seccomp(pod, container, default_seccomp),
        devices=_devices(pod, container),
        image_user=image_user,
        # A confined container without an image sees only the node's programs and libraries, not its other
        # files.
        confined=is_confined(pod),
        of_image=of_image,
        # If a volume covers /etc/passwd or /etc/group, this tells the runtime to look up the user and the
        # groups in the image's own files underneath.
        hides_accounts=of_image and any(map(_hides_account_files, container.volumeMounts)),
        # The proxy's capabilities are ambient (see capabilities(7)), so that it has them without being root.
        is_ambient=is_ingress_proxy(pod),
        # HAProxy also runs with SCHED_BATCH (see sched(7)). Otherwise it preempts a backend pod whenever that
        # pod sends it a response, which lowered the measured throughput by a third.
        is_batch=is_ingress_proxy(pod),
    )


def _hides_account_files(mount: core.VolumeMount) -> bool:
    """Whether a volume mount covers the image's /etc/passwd or /etc/group."""
    return posixpath.normpath(mount.mountPath).lstrip("/") in ("etc", "etc/passwd", "etc/group")


def _capabilities(wanted: core.Capabilities, of_image: bool) -> int:
    """Applies `add` and `drop` to the default capabilities, and returns a mask. Raises: SecurityFailure."""
    add = [normalize_capability(name) for name in wanted.add]
    drop = [normalize_capability(name) for name in wanted.drop]
    if not of_image:
        added = capability_mask(wanted.add)
        dropped = capability_mask(wanted.drop)
        # "drop ALL, add X" means X alone.
        return added if "ALL" in drop else (DEFAULT_CAPABILITIES | added) & ~dropped
    if "ALL" in drop:
        base = 0
    elif "ALL" in add:
        base = ALL_CAPABILITIES
    else:
        base = IMAGE_CAPABILITIES
    # Like runc, ignore unknown names. The API server has already warned about them.
    added = capability_mask(set(add) & set(CAPABILITIES))
    dropped = capability_mask(set(drop) & set(CAPABILITIES))
    return (base | added) & ~dropped


def _effective_field(
    container_context: core.SecurityContext, pod_context: core.PodSecurityContext, name: str
) -> int | None:
    """Returns a field of the container's securityContext, or else of the pod's, or else None."""
    for context in (container_context, pod_context):
        if context.HasField(name):  # type: ignore[arg-type]
            found: int = getattr(context, name)
            return found
    return None


def _seccomp(pod: core.Pod, container: core.Container, default: str) -> str:
    """Returns the value of `Security.seccomp`, which is `default` if the manifest chooses no profile.

    The path of a Localhost profile is relative to the agent's data directory.
    """
    profile = seccomp_of(pod, container)
    if profile.type == "Unconfined":
        return UNCONFINED
    if profile.type != "Localhost":
        return RUNTIME_DEFAULT if profile.type else default
    name = profile.localhostProfile
    if not name or name.startswith("/") or ".." in name.split("/"):
        raise SecurityFailure(f'localhostProfile "{name}" is not a path below the agent\'s seccomp folder')
    return f"seccomp/{name}"


def _devices(pod: core.Pod, container: core.Container) -> tuple[str, ...]:
    """Returns the node's devices that the pod's annotations request for all containers or for this one."""
    annotations = pod.metadata.annotations
    found: list[str] = []
    for key in (DEVICES_ANNOTATION, f"{DEVICES_ANNOTATION}.{container.name}"):
        for word in annotations.get(key, "").split(","):
            path = word.strip()
            if path and (not path.startswith("/dev/") or ".." in path.split("/")):
                raise SecurityFailure(f"annotation {key}: {path} is not a path below /dev")
            if path and path not in found:
                found.append(path)
    return tuple(found)
