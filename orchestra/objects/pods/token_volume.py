"""The projected volume `kube-api-access-…`, which gives a pod's containers their ServiceAccount's token.

Admission adds this *token volume* to new pods, as in Kubernetes. But the masters remove it from the copy of
the pod that they send to the agent. The agent instead writes the token, the CA certificates and the namespace
into a directory for the pod. There are two reasons:

- A projected volume would delay the pod's start until a master is reachable and the ConfigMap
  kube-root-ca.crt exists. The agent can start the pod with an empty token file, and fill it later.
- On some nodes, Orchestra runs containers as plain processes, for which it cannot mount volumes. They get the
  directory's path in an environment variable.

Loops run over slices (`[:]`), which is faster than over protobuf's repeated fields.
Source: Kubernetes, "Managing Service Accounts".
"""

import re
from collections.abc import MutableSequence
from typing import Final

from orchestra.base import service_account_files
from orchestra.pb import core

# The prefix of the token volume's name. Five random characters follow it.
PREFIX: Final = "kube-api-access-"
# The ConfigMap with the cluster's CA certificates.
ROOT_CA: Final = "kube-root-ca.crt"
_GENERATED_NAME: Final = re.compile(PREFIX + "[a-z0-9]{5}")
# `encode_for_cache` puts this in place of a generated name. It has the same length as such a name, because
# protobuf encodes the length of each string.
_FIXED_NAME: Final = f"{PREFIX}00000".encode()


def _default_source() -> core.VolumeSource:
    result = core.VolumeSource()
    result.projected.defaultMode = 0o644
    sources = result.projected.sources
    token = sources.add().serviceAccountToken
    token.path = service_account_files.TOKEN
    # The same value as in Kubernetes' ServiceAccount admission plugin.
    token.expirationSeconds = 3607
    root_ca = sources.add().configMap
    root_ca.localObjectReference.name = ROOT_CA
    root_ca.items.add(key=service_account_files.CA_FILE, path=service_account_files.CA_FILE)
    namespace = sources.add().downwardAPI.items.add(path=service_account_files.NAMESPACE).fieldRef
    namespace.apiVersion = "v1"
    namespace.fieldPath = "metadata.namespace"
    return result


# The source of every token volume that admission adds.
SOURCE: Final = _default_source()


def _containers(spec: core.PodSpec) -> list[core.Container | core.EphemeralContainerCommon]:
    containers: list[core.Container | core.EphemeralContainerCommon] = [*spec.containers[:]]
    if spec.initContainers:
        containers += spec.initContainers
    if spec.ephemeralContainers:
        containers += (each.ephemeralContainerCommon for each in spec.ephemeralContainers)
    return containers


def find_token_volume(spec: core.PodSpec) -> core.Volume | None:
    """Returns the first volume whose name has the token volume's prefix, whatever its source is."""
    for volume in spec.volumes[:]:
        if volume.name.startswith(PREFIX):
            return volume
    return None


def mount(spec: core.PodSpec, name: str) -> None:
    """Mounts the token volume in each container that has no other mount at the token's path.

    If the pod has no token volume yet and a container needs it, it is added under `name`.
    """
    existing = find_token_volume(spec)
    is_used = False
    if existing is not None:
        name = existing.name
    for container in (*spec.initContainers[:], *spec.containers[:]):
        if all(each.mountPath != service_account_files.MOUNT_PATH for each in container.volumeMounts[:]):
            container.volumeMounts.add(name=name, readOnly=True, mountPath=service_account_files.MOUNT_PATH)
            is_used = True
    if is_used and existing is None:
        spec.volumes.add(name=name).volumeSource.CopyFrom(SOURCE)


def encode_for_cache(spec: core.PodSpec) -> bytes:
    """Encodes a spec for use as a cache key, so that all pods of one template have equal bytes.

    The token volume's random name is replaced by a fixed one. The encoded spec passes validation if and only
    if the original does, so the result of validation can be cached.
    """
    data: bytes = spec.SerializeToString(deterministic=True)
    volume = find_token_volume(spec)
    if volume is None or not _GENERATED_NAME.fullmatch(volume.name) or _FIXED_NAME in data:
        return data
    return data.replace(volume.name.encode(), _FIXED_NAME)


def removable_volume_name(spec: core.PodSpec) -> str:
    """Returns the token volume's name if the agent can provide its files without it, and "" otherwise.

    That requires the volume to be exactly as admission adds it, and to be mounted only at the usual path.
    """
    volume = find_token_volume(spec)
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
    """Returns the pod to send to its agent: if possible, a copy without the token volume and its mounts.

    The copy has automountServiceAccountToken: true, which tells the agent to provide the token's files.
    """
    name = removable_volume_name(pod.spec)
    if not name:
        return pod
    result = core.Pod()
    result.CopyFrom(pod)
    spec = result.spec
    spec.automountServiceAccountToken = True
    _remove_by_name(spec.volumes, name)
    for container in _containers(spec):
        _remove_by_name(container.volumeMounts, name)
    return result


def _remove_by_name(
    items: MutableSequence[core.Volume] | MutableSequence[core.VolumeMount], name: str
) -> None:
    for index in reversed(range(len(items))):
        if items[index].name == name:
            del items[index]
