"""Finds the ConfigMaps and Secrets that a pod refers to.

Loops run over slices (`[:]`), which is faster than over protobuf's repeated fields.
"""

from collections.abc import Iterator
from typing import Final, TypeAlias

from orchestra.objects.pods.static_pods import SOURCE, mirrored_hash
from orchestra.objects.pods.token_volume import removable_volume_name
from orchestra.objects.pods.trust_bundles import bundle_config_map_name
from orchestra.pb import core

# CONFIG_MAP or SECRET, and the name of the object in the pod's namespace.
Reference: TypeAlias = tuple[str, str]

CONFIG_MAP: Final = "configmap"
SECRET: Final = "secret"
# The ConfigMap of `volumes.folder_records`.
FOLDER_RECORDS: Final = "orchestra-host-folders"


def config_references(pod: core.Pod) -> frozenset[Reference]:
    """Returns all references of a pod, including its image pull secrets.

    The pull secrets of a mirror pod are left out. A node writes its mirror pods itself, and could otherwise
    get any Secret by naming it. Its other references are returned, so that the masters can reject the pod.
    """
    references = volume_and_env_references(pod)
    if not pod.spec.imagePullSecrets or mirrored_hash(pod):
        return references
    return references | {(SECRET, each.name) for each in pod.spec.imagePullSecrets if each.name}


def needs_folder_records(pod: core.Pod) -> bool:
    """Whether a pod's node may need the ConfigMap FOLDER_RECORDS."""
    sources = (each.volumeSource for each in pod.spec.volumes[:])
    if not any(each.HasField("hostPath") or each.HasField("persistentVolumeClaim") for each in sources):
        return False
    # These pods belong to their node, and begin afresh on a new one.
    is_daemon = any(each.kind == "DaemonSet" for each in pod.metadata.ownerReferences)
    return not is_daemon and SOURCE not in pod.metadata.annotations


def volume_and_env_references(pod: core.Pod) -> frozenset[Reference]:
    """Returns the references in the pod's volumes and in its containers' environment variables."""
    spec = pod.spec
    references = set(_references_in_volumes(spec))
    for container in spec.containers[:] + spec.initContainers[:]:
        references.update(_references_in_environment(container))
    for ephemeral in spec.ephemeralContainers[:]:
        references.update(_references_in_environment(ephemeral.ephemeralContainerCommon))
    return frozenset([(kind, name) for kind, name in references if name])


def volume_references(source: core.VolumeSource) -> Iterator[Reference]:
    """Yields the references of one volume."""
    if source.HasField("configMap"):
        yield CONFIG_MAP, source.configMap.localObjectReference.name
    elif source.HasField("secret"):
        yield SECRET, source.secret.secretName
    elif source.HasField("projected"):
        for part in source.projected.sources:
            if part.HasField("configMap"):
                yield CONFIG_MAP, part.configMap.localObjectReference.name
            if part.HasField("secret"):
                yield SECRET, part.secret.localObjectReference.name
            if part.HasField("clusterTrustBundle"):
                # Orchestra sends a node the bundle's certificates in the form of a ConfigMap, which does not
                # exist in the API.
                yield CONFIG_MAP, bundle_config_map_name(part.clusterTrustBundle)


def _references_in_volumes(spec: core.PodSpec) -> Iterator[Reference]:
    # Skip the standard token volume (kube-api-access-*). It refers to the ConfigMap kube-root-ca.crt, but the
    # agent can write the volume's files without that ConfigMap.
    token_volume_name = removable_volume_name(spec)
    for volume in spec.volumes[:]:
        if volume.name != token_volume_name:
            yield from volume_references(volume.volumeSource)


def _references_in_environment(
    container: core.Container | core.EphemeralContainerCommon,
) -> Iterator[Reference]:
    for entry in container.env[:]:
        if entry.HasField("valueFrom"):
            if entry.valueFrom.HasField("configMapKeyRef"):
                yield CONFIG_MAP, entry.valueFrom.configMapKeyRef.localObjectReference.name
            elif entry.valueFrom.HasField("secretKeyRef"):
                yield SECRET, entry.valueFrom.secretKeyRef.localObjectReference.name
    for source in container.envFrom[:]:
        if source.HasField("configMapRef"):
            yield CONFIG_MAP, source.configMapRef.localObjectReference.name
        elif source.HasField("secretRef"):
            yield SECRET, source.secretRef.localObjectReference.name
