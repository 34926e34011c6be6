"""Merges the securityContexts of a pod and a container into what the runtime needs.

The container's fields override the pod's. The defaults are those of container engines: no new privileges, a
bounded set of capabilities, and a seccomp filter.
"""

from collections.abc import Iterable

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.capabilities import CAPABILITIES, capability
from orchestra.objects.pods.isolation import DEVICES, is_confined
from orchestra.pb import core
from orchestra_agent.runtime.contract import Security

RUNTIME_DEFAULT, UNCONFINED = "default", ""

ALL_CAPABILITIES = (1 << len(CAPABILITIES)) - 1
# Docker's default set without MKNOD: a container that makes a device could read the node's disks.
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
        word = capability(name)
        if word == "ALL":
            mask |= ALL_CAPABILITIES
        elif word in CAPABILITIES:
            mask |= 1 << CAPABILITIES.index(word)
        else:
            raise SecurityFailure(f"unknown capability {name}: see capabilities(7) for their names")
    return mask


DEFAULT_CAPABILITIES = capability_mask(_DEFAULT)


def security_of(pod: core.Pod, container: core.Container, agent_user: int, image_user: str = "") -> Security:
    """The container's security. Raises: SecurityFailure.

    agent_user: the user id that it has by default. image_user: USER of its image, which takes root.
    """
    own, shared = container.securityContext, pod.spec.securityContext
    user = _either(own, shared, "runAsUser")
    group = _either(own, shared, "runAsGroup")
    image_user = "" if agent_user or user is not None else image_user
    name = image_user.partition(":")[0]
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
    wanted = own.capabilities
    added = capability_mask(wanted.add)
    dropped = capability_mask(wanted.drop)
    # "drop ALL, add X" means X alone.
    if "ALL" in (name.upper() for name in wanted.drop):
        capabilities = added
    else:
        capabilities = (DEFAULT_CAPABILITIES | added) & ~dropped
    privileged = own.privileged
    return Security(
        user=user,
        group=group,
        groups=tuple(sorted(set(groups))),
        named_groups=shared.supplementalGroupsPolicy != "Strict",
        capabilities=ALL_CAPABILITIES if privileged else capabilities,
        privileged=privileged,
        new_privileges=privileged or own.allowPrivilegeEscalation,
        read_only=own.readOnlyRootFilesystem,
        unmasked=privileged or own.procMount == "Unmasked",
        seccomp=UNCONFINED if privileged else _seccomp(own, shared),
        devices=_devices(pod, container),
        image_user=image_user,
        confined=is_confined(pod),
    )


def _either(own: core.SecurityContext, shared: core.PodSecurityContext, name: str) -> int | None:
    """A field of the container's context, else of the pod's, else None."""
    for context in (own, shared):
        if context.HasField(name):  # type: ignore[arg-type]
            found: int = getattr(context, name)
            return found
    return None


def _seccomp(own: core.SecurityContext, shared: core.PodSecurityContext) -> str:
    """`default`, "" for no filter, or the path of a profile in the data directory."""
    profile = own.seccompProfile if own.HasField("seccompProfile") else shared.seccompProfile
    if profile.type == "Unconfined":
        return UNCONFINED
    if profile.type != "Localhost":
        return RUNTIME_DEFAULT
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
