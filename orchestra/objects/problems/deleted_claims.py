"""Finds the deleted claims that only their pods keep from being erased.

Such a deletion cannot be withdrawn. To *undelete* the claim, the binder reserves the volume for the claim's
name and lets the claim go, so that the next claim of that name gets the data.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, Kind
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.volumes import csi, links
from orchestra.pb import core, storage

# With the claim's uid as its value, this annotation has the binder keep the volume of a deleted claim.
UNDELETE: Final = "orchestra.dev/undelete"


def ends_with_claim(volume: storage.PersistentVolume) -> bool:
    has_provisioner = csi.is_csi(volume) or volumes.PROVISIONED_BY in volume.metadata.annotations
    return has_provisioner and volume.spec.persistentVolumeReclaimPolicy == "Delete"


def is_doomed(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume | None) -> bool:
    """Whether a claim is deleted, and its volume is erased once no pod has it."""
    if not claim.metadata.HasField("deletionTimestamp") or volume is None:
        return False
    return volumes.are_bound(claim, volume) and ends_with_claim(volume) and not links.sharing_claims(volume)


def held_claims(pod: core.Pod) -> list[str]:
    """Returns the claims that a pod keeps in place until someone stops it, except its ephemeral ones."""
    if not pod.spec.nodeName or pod.status.phase in FINISHED or pod.metadata.HasField("deletionTimestamp"):
        return []
    return list(
        filter(None, (each.volumeSource.persistentVolumeClaim.claimName for each in pod.spec.volumes))
    )


def undelete_command(claim: storage.PersistentVolumeClaim) -> str:
    return f"`orchestra volume undelete {claim.metadata.name} -n {claim.metadata.namespace}`"


def problem_of(claim: storage.PersistentVolumeClaim, pod: core.Pod) -> Problem:
    """Returns the problem of a claim that `is_doomed`, and that this pod holds."""
    namespace = claim.metadata.namespace
    name = claim.metadata.name
    return Problem(
        f"data/{namespace}/{name}/deleted",
        Severity.PROBLEM,
        f"claim {namespace}/{name} was deleted, and its data is erased when pod {pod.metadata.name} stops",
        f"to keep the claim and its data, run {undelete_command(claim)}. To erase them, delete the pod",
        since=claim.metadata.deletionTimestamp.seconds,
    )


async def why_pods_must_stay(
    pods: Iterable[core.Pod], read: Callable[[Kind, str, str], Awaitable[Any]]
) -> str:
    """Returns which data would be erased if these pods stopped, and the remedy, or "".

    read: reads an object by kind, namespace and name, and returns None if it does not exist.
    """
    for pod in pods:
        for name in held_claims(pod):
            claim = await read(PERSISTENT_VOLUME_CLAIM, pod.metadata.namespace, name)
            if claim is None or not claim.metadata.HasField("deletionTimestamp") or not claim.spec.volumeName:
                continue
            if is_doomed(claim, await read(PERSISTENT_VOLUME, "", claim.spec.volumeName)):
                return str(problem_of(claim, pod))
    return ""
