"""Finds a pod that has storage mounted, or creates a mount pod. The functions raise ApiError.

A mount pod passes admission like any other, so it reaches only what its namespace may mount.
"""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Iterable
from typing import Final, NamedTuple

from orchestra.aio.waiting import cancel_and_forget, run_to_completion, spawn_restarting
from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed
from orchestra.features.backups.model.inventory import WORKLOAD_KINDS, first_pods
from orchestra.objects import volumes
from orchestra.objects.kinds import EVENT, POD
from orchestra.objects.pods.phases import AUTO_REMOVE, FINISHED, STATE_PREFIX, STOPPED
from orchestra.objects.volumes import MOUNT_POD
from orchestra.objects.volumes.access import writes_to
from orchestra.pb import core, meta

POLL_SECONDS: Final = 0.5
_MOUNT_SECONDS: Final = 90
# A mount pod that a leader has left behind ends by itself.
_LIFETIME_SECONDS: Final = 3 * 86400
_NAME: Final = "mount"
# The value of MOUNT_POD, which distinguishes this leader's mount pods from an earlier leader's.
_PROCESS: Final = secrets.token_hex(4)
# The least that container runtimes accept, for a ResourceQuota that demands resources.
_RESOURCES: Final = {"cpu": {"string": "10m"}, "memory": {"string": "16Mi"}}


class Storage(NamedTuple):
    """A claim, or else an inline NFS export."""

    namespace: str
    claim: str = ""
    nfs: core.NFSVolumeSource | None = None
    # Whether pods on different nodes can have it at once.
    is_shareable: bool = True

    @property
    def identity(self) -> str:
        return f"{self.nfs.server}:{self.nfs.path}" if self.nfs else f"claim {self.claim}"

    def volume_in(self, pod: core.Pod) -> core.Volume | None:
        """Returns the pod's volume with this storage, if possible one that it writes to."""

        def matches(volume: core.Volume) -> bool:
            nfs = volume.volumeSource.nfs
            if self.nfs is None:
                return volumes.claim_name(pod, volume) == self.claim
            return (nfs.server, nfs.path) == (self.nfs.server, self.nfs.path)

        return max(filter(matches, pod.spec.volumes), key=lambda each: writes_to(pod, each), default=None)

    def is_written_by(self, pod: core.Pod) -> bool:
        volume = self.volume_in(pod)
        return volume is not None and writes_to(pod, volume)


def is_mount_pod(pod: core.Pod) -> bool:
    return MOUNT_POD in pod.metadata.labels


def has_mounts(pod: core.Pod) -> bool:
    conditions = {each.type: each.status for each in pod.status.conditions}
    return conditions.get("PodReadyToStartContainers") == "True" and not pod.metadata.HasField(
        "deletionTimestamp"
    )


async def users_of(objects: ObjectStore, storage: Storage) -> list[core.Pod]:
    """Returns the pods that have the storage, or wait for it."""
    pods = (await objects.list(POD, storage.namespace)).items
    return [each for each in pods if each.status.phase not in FINISHED and storage.volume_in(each)]


async def delete_pod(objects: ObjectStore, pod: core.Pod) -> None:
    options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=pod.metadata.uid))
    with contextlib.suppress(NotFound, PreconditionFailed):
        await objects.delete(POD, pod.metadata.namespace, pod.metadata.name, options)


async def delete_abandoned(objects: ObjectStore, pods: Iterable[core.Pod]) -> None:
    for pod in pods:
        if pod.metadata.labels.get(MOUNT_POD, _PROCESS) != _PROCESS:
            await delete_pod(objects, pod)


def mount_pod(storage: Storage, model: core.PodSpec) -> core.Pod:
    """Returns a pod that the level `restricted` admits, for the nodes on which `model` may run."""
    pod = core.Pod()
    pod.metadata.generateName = "backup-mount-"
    pod.metadata.namespace = storage.namespace
    pod.metadata.labels[MOUNT_POD] = _PROCESS
    pod.metadata.annotations.update({STATE_PREFIX + _NAME: STOPPED, AUTO_REMOVE: "true"})
    spec = pod.spec
    spec.restartPolicy = "Never"
    spec.automountServiceAccountToken = False
    spec.terminationGracePeriodSeconds = 1
    spec.activeDeadlineSeconds = _LIFETIME_SECONDS
    spec.nodeSelector.update(model.nodeSelector)
    spec.tolerations.extend(model.tolerations)
    if model.affinity.HasField("nodeAffinity"):
        spec.affinity.nodeAffinity.CopyFrom(model.affinity.nodeAffinity)
    source = spec.volumes.add(name=_NAME).volumeSource
    if storage.nfs:
        source.nfs.CopyFrom(storage.nfs)
    else:
        source.persistentVolumeClaim.claimName = storage.claim
    container = spec.containers.add(
        name=_NAME,
        image="never-started",
        imagePullPolicy="Never",
        resources={"requests": _RESOURCES, "limits": _RESOURCES},
    )
    container.volumeMounts.add(name=_NAME, mountPath="/data")
    security = container.securityContext
    security.runAsNonRoot = True
    security.allowPrivilegeEscalation = False
    security.capabilities.drop.append("ALL")
    security.seccompProfile.type = "RuntimeDefault"
    return pod


async def _model(objects: ObjectStore, storage: Storage) -> core.PodSpec:
    """Returns the spec of a workload with the storage, whose nodes are known to reach it."""
    for kind in WORKLOAD_KINDS:
        for pod in first_pods(kind, (await objects.list(kind, storage.namespace)).items):
            if storage.volume_in(pod):
                return pod.spec
    return core.PodSpec()


@contextlib.asynccontextmanager
async def mounted(objects: ObjectStore, storage: Storage, *, yields: bool) -> AsyncIterator[core.Pod]:
    """Yields a new mount pod. With `yields`, it is deleted as soon as it keeps another pod waiting."""
    model = await _model(objects, storage)
    from_model = WriteOptions(made_from=core.Pod(spec=model))
    pod = await objects.create(mount_pod(storage, model), write_options=from_model)

    async def yield_to_others() -> None:
        while all(map(is_mount_pod, await users_of(objects, storage))):  # noqa: ASYNC110
            await asyncio.sleep(4 * POLL_SECONDS)
        await delete_pod(objects, pod)

    watcher = (
        spawn_restarting(yield_to_others, "yield storage") if yields and not storage.is_shareable else None
    )
    try:
        yield await _until_mounted(objects, pod)
    finally:
        if watcher is not None:
            cancel_and_forget(watcher)
        await run_to_completion(delete_pod(objects, pod))


async def _until_mounted(objects: ObjectStore, pod: core.Pod) -> core.Pod:
    metadata = pod.metadata
    for _ in range(int(_MOUNT_SECONDS / POLL_SECONDS)):
        try:
            pod = await objects.get(POD, metadata.namespace, metadata.name)
        except NotFound:
            raise BadRequest("the pod that was to mount it has been deleted") from None
        if has_mounts(pod):
            return pod
        await asyncio.sleep(POLL_SECONDS)
    events = (await objects.list(EVENT, metadata.namespace)).items
    warnings = [each for each in events if each.involvedObject.uid == metadata.uid and each.type == "Warning"]
    newest = max(warnings, key=lambda each: each.lastTimestamp.seconds, default=None)
    raise BadRequest(
        f"no node could mount it in {_MOUNT_SECONDS} s" + (f": {newest.message}" if newest else "")
    )
