"""Merges the securityContexts of a pod and a container into what the runtime needs.

The container's fields override the pod's. An image has the defaults of Kubernetes with containerd.
A container on the node's own files has stricter ones: the node's set-uid programs do not work for it, it
cannot make devices, and it has a seccomp filter.
"""

import posixpath
from collections.abc import Iterable

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.capabilities import CAPABILITIES, normalize_capability
from orchestra.objects.pods.isolation import DEVICES, is_confined
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core
from orchestra_agent.runtime.contract import Security

RUNTIME_DEFAULT = "default"
UNCONFINED = ""

ALL_CAPABILITIES = (1 << len(CAPABILITIES)) - 1
# containerd's default set without MKNOD, which only images get.
_DEFAULT = (
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "NET_RAW",
    "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
)  # fmt: skip


class SecurityFailure(OrchestraError):
    """A securityContext contradicts itself, or asks for something that this node does not have."""


def capability_mask(names: Iterable[str]) -> int:
    """A bit for each name, with or without `CAP_`. ALL sets all bits. Raises: SecurityFailure."""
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


DEFAULT_CAPABILITIES = capability_mask(_DEFAULT)
IMAGE_CAPABILITIES = capability_mask((*_DEFAULT, "MKNOD"))


def security_of(
    pod: core.Pod, container: core.Container, agent_user: int, image_user: str = "", *, of_image: bool = False
) -> Security:
    """The container's security. Raises: SecurityFailure.

    agent_user: the user id that it has by default. image_user: USER of its image, which takes root.
    of_image: whether its root is the image's, and not the node's files.
    """
    own = container.securityContext
    shared = pod.spec.securityContext
    user = _either(own, shared, "runAsUser")
    group = _either(own, shared, "runAsGroup")
    image_user = "" if agent_user or user is not None else image_user
    name = image_user.partition(":")[0]
    if of_image and not agent_user and user is None:
        # The kubelet drops the GROUP of USER:GROUP, and looks up root's groups as for any user.
        image_user = name or "0"
    default = int(name[:32]) if name.isdecimal() else agent_user
    if _either(own, shared, "runAsNonRoot") and not (default if user is None else user):
        where = f'(pod: "{pod.metadata.name}", container: {container.name})'
        if name not in ("", "root") and not name.isdecimal():
            raise SecurityFailure(
                f"container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is "
                f"non-root {where}: set securityContext.runAsUser"
            )
        if user is None:
            raise SecurityFailure(
                f"container has runAsNonRoot and would run as root {where}: set securityContext.runAsUser"
            )
        raise SecurityFailure(f"container's runAsUser breaks non-root policy {where}")
    if agent_user and user == agent_user:
        # An agent without privileges offers only its own user, which has another id in the user namespace.
        user = group = None
    groups = [*shared.supplementalGroups]
    if shared.HasField("fsGroup"):
        groups.append(shared.fsGroup)
    escalates = own.allowPrivilegeEscalation if own.HasField("allowPrivilegeEscalation") else of_image
    privileged = own.privileged
    return Security(
        user=user,
        group=group,
        groups=tuple(sorted(set(groups))),
        named_groups=shared.supplementalGroupsPolicy != "Strict",
        capabilities=ALL_CAPABILITIES if privileged else _capabilities(own.capabilities, of_image),
        privileged=privileged,
        new_privileges=privileged or escalates,
        read_only=own.readOnlyRootFilesystem,
        unmasked=privileged or own.procMount == "Unmasked",
        seccomp=UNCONFINED
        if privileged
        else _seccomp(own, shared, UNCONFINED if of_image else RUNTIME_DEFAULT),
        devices=_devices(pod, container),
        image_user=image_user,
        confined=is_confined(pod),
        of_image=of_image,
        hides_accounts=of_image and any(map(_hides_accounts, container.volumeMounts)),
        is_ambient=is_proxy(pod),
        # The proxy would preempt a backend with a small request at each answer, and be a third slower.
        is_batch=is_proxy(pod),
    )


def _hides_accounts(mount: core.VolumeMount) -> bool:
    return posixpath.normpath(mount.mountPath).lstrip("/") in ("etc", "etc/passwd", "etc/group")


def _capabilities(wanted: core.Capabilities, of_image: bool) -> int:
    """Applies `add` and `drop` to the default set. Raises: SecurityFailure."""
    add, drop = ([normalize_capability(name) for name in names] for names in (wanted.add, wanted.drop))
    if not of_image:
        added = capability_mask(wanted.add)
        dropped = capability_mask(wanted.drop)
        # "drop ALL, add X" means X alone.
        return added if "ALL" in drop else (DEFAULT_CAPABILITIES | added) & ~dropped
    kept = 0 if "ALL" in drop else ALL_CAPABILITIES if "ALL" in add else IMAGE_CAPABILITIES
    # runc passes over a name that it does not know. The API has warned of it.
    added, dropped = (capability_mask(set(names) & set(CAPABILITIES)) for names in (add, drop))
    return (kept | added) & ~dropped


def _either(own: core.SecurityContext, shared: core.PodSecurityContext, name: str) -> int | None:
    """A field of the container's context, else of the pod's, else None."""
    for context in (own, shared):
        if context.HasField(name):  # type: ignore[arg-type]
            found: int = getattr(context, name)
            return found
    return None


def _seccomp(own: core.SecurityContext, shared: core.PodSecurityContext, unset: str) -> str:
    """`default`, "" for no filter, or the path of a profile in the data directory; else `unset`."""
    profile = own.seccompProfile if own.HasField("seccompProfile") else shared.seccompProfile
    if profile.type == "Unconfined":
        return UNCONFINED
    if profile.type != "Localhost":
        return RUNTIME_DEFAULT if profile.type else unset
    name = profile.localhostProfile
    if not name or name.startswith("/") or ".." in name.split("/"):
        raise SecurityFailure(f'localhostProfile "{name}" is not a path below the agent\'s seccomp folder')
    return f"seccomp/{name}"


def _devices(pod: core.Pod, container: core.Container) -> tuple[str, ...]:
    """Device paths from the pod's annotations for all containers and for this one."""
    annotations = pod.metadata.annotations
    found: list[str] = []
    for key in (DEVICES, f"{DEVICES}.{container.name}"):
        for word in annotations.get(key, "").split(","):
            path = word.strip()
            if path and (not path.startswith("/dev/") or ".." in path.split("/")):
                raise SecurityFailure(f"annotation {key}: {path} is not a path below /dev")
            if path and path not in found:
                found.append(path)
    return tuple(found)
