"""The volume `kube-api-access-…`, by which a pod's spec says that its containers get their account's token.

An agent provides these files without a volume: with one call, also where it cannot mount, and without making
the pod wait for a master or for the ConfigMap kube-root-ca.crt. So agents get a pod without the volume.
Source: Kubernetes, "Managing Service Accounts".
"""

from typing import Any, Final

from orchestra.base import service_account_files
from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.pb import core

PREFIX: Final = "kube-api-access-"
ROOT_CA: Final = "kube-root-ca.crt"
_GENERATED: Final = lazy_pattern(PREFIX + "[a-z0-9]{5}")
_ANY_NAME: Final = f"{PREFIX}00000".encode()


def _source() -> core.VolumeSource:
    made = core.VolumeSource()
    made.projected.defaultMode = 0o644
    sources = made.projected.sources
    token = sources.add().serviceAccountToken
    token.path = service_account_files.TOKEN
    token.expirationSeconds = 3607
    authorities = sources.add().configMap
    authorities.localObjectReference.name = ROOT_CA
    authorities.items.add(key=service_account_files.AUTHORITIES, path=service_account_files.AUTHORITIES)
    namespace = sources.add().downwardAPI.items.add(path=service_account_files.NAMESPACE).fieldRef
    namespace.apiVersion = "v1"
    namespace.fieldPath = "metadata.namespace"
    return made


SOURCE: Final = _source()


def _containers(spec: core.PodSpec) -> list[core.Container | core.EphemeralContainerCommon]:
    found: list[core.Container | core.EphemeralContainerCommon] = spec.containers[:]  # type: ignore[assignment]
    if spec.initContainers:
        found += spec.initContainers
    if spec.ephemeralContainers:
        found += (each.ephemeralContainerCommon for each in spec.ephemeralContainers)
    return found


def named(spec: core.PodSpec) -> core.Volume | None:
    """The volume that has the name of a token's volume, whatever is in it."""
    for volume in spec.volumes[:]:
        if volume.name.startswith(PREFIX):
            return volume
    return None


def mount(spec: core.PodSpec, name: str) -> None:
    """Mounts the token in each container that has nothing in its place. `name` is for a new volume."""
    present = named(spec)
    is_used = False
    if present is not None:
        name = present.name
    for container in (*spec.initContainers[:], *spec.containers[:]):
        if all(each.mountPath != service_account_files.MOUNT_PATH for each in container.volumeMounts[:]):
            container.volumeMounts.add(name=name, readOnly=True, mountPath=service_account_files.MOUNT_PATH)
            is_used = True
    if is_used and present is None:
        spec.volumes.add(name=name).volumeSource.CopyFrom(SOURCE)


def encoded_alike(spec: core.PodSpec) -> bytes:
    """Encodes a spec with one name for the token's volume, so that pods of one template have equal bytes.

    The result is as valid as the spec.
    """
    data: bytes = spec.SerializeToString(deterministic=True)
    volume = named(spec)
    if volume is None or not _GENERATED.fullmatch(volume.name) or _ANY_NAME in data:
        return data
    return data.replace(volume.name.encode(), _ANY_NAME)


def left_to_agent(spec: core.PodSpec) -> str:
    """The name of the token's volume if it is as admission makes it, and used for nothing else; or ""."""
    volume = named(spec)
    if volume is None or volume.volumeSource != SOURCE:
        return ""
    if spec.HasField("automountServiceAccountToken") and not spec.automountServiceAccountToken:
        return ""
    name = volume.name
    for container in _containers(spec):
        for each in container.volumeMounts[:]:
            if each.name == name and (
                each.mountPath != service_account_files.MOUNT_PATH or each.subPath or each.subPathExpr
            ):
                return ""
    return name


def for_agent(pod: core.Pod) -> core.Pod:
    """The pod as its agent gets it: a copy that asks for the token instead of having its volume."""
    name = left_to_agent(pod.spec)
    if not name:
        return pod
    made = core.Pod()
    made.CopyFrom(pod)
    spec = made.spec
    spec.automountServiceAccountToken = True
    lists: list[Any] = [spec.volumes, *(each.volumeMounts for each in _containers(spec))]
    for items in lists:
        for index in reversed(range(len(items))):
            if items[index].name == name:
                del items[index]
    return made
