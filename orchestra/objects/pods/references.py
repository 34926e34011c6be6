"""Finds the ConfigMaps and Secrets that a pod refers to.

The masters use this to send each node only the objects that its own pods need, and agents use it to know
which pods depend on an object. Loops run over slices (`[:]`), which is faster than over repeated fields.
"""

from collections.abc import Iterator
from typing import Final, TypeAlias

from orchestra.objects.pods.static_pods import mirrored
from orchestra.objects.pods.token_volume import left_to_agent
from orchestra.objects.pods.trust_bundles import config_name
from orchestra.pb import core

# CONFIG_MAP or SECRET, and the name of the object in the pod's namespace.
Reference: TypeAlias = tuple[str, str]

CONFIG_MAP: Final = "configmap"
SECRET: Final = "secret"


def config_references(pod: core.Pod) -> frozenset[Reference]:
    """Returns all references of a pod, including its image pull secrets.

    The pull secrets of a mirror pod are left out. A node writes its mirror pods itself, and could otherwise
    get any Secret by naming it.
    """
    found = content_references(pod)
    if not pod.spec.imagePullSecrets or mirrored(pod):
        return found
    return found | {(SECRET, each.name) for each in pod.spec.imagePullSecrets if each.name}


def content_references(pod: core.Pod) -> frozenset[Reference]:
    """Returns the references in the pod's volumes and in its containers' environment variables."""
    spec = pod.spec
    found = set(_of_volumes(spec))
    for container in spec.containers[:] + spec.initContainers[:]:
        found.update(_of_environment(container))
    for ephemeral in spec.ephemeralContainers[:]:
        found.update(_of_environment(ephemeral.ephemeralContainerCommon))
    return frozenset([(kind, name) for kind, name in found if name])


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
                # A node receives trust bundles as a synthetic ConfigMap (see `trust_bundles.py`).
                yield CONFIG_MAP, config_name(part.clusterTrustBundle)


def _of_volumes(spec: core.PodSpec) -> Iterator[Reference]:
    # The agent provides the files of the ServiceAccount's token volume without its ConfigMap.
    provided = left_to_agent(spec)
    for volume in spec.volumes[:]:
        if volume.name != provided:
            yield from volume_references(volume.volumeSource)


def _of_environment(container: core.Container | core.EphemeralContainerCommon) -> Iterator[Reference]:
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
