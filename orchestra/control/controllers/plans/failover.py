"""Decides how a new pod is fenced, and what may happen to a pod while its node is silent.

The rule: act at once where the action can be taken back, and wait where it cannot.
"""

import contextlib
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.objects import volumes
from orchestra.objects.pods.admission.default_tolerations import DEFAULT_SECONDS, UNREACHABLE_TAINT
from orchestra.objects.pods.fencing import (
    AT_MOST_ONE,
    LONG_LEASE,
    PINNED,
    is_pinned,
    needs_lease,
    needs_long_lease,
)
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.temporary_replicas import NODE_SILENT, VOLUME_FAILOVER
from orchestra.objects.volumes.copies import FAILOVER_SECONDS, REPLICATED_PARAMETERS, seconds_of
from orchestra.objects.volumes.matching import default_class
from orchestra.pb import core, storage

# The types of inline volumes whose data other nodes can reach.
_NETWORK_SOURCES = ("nfs", "csi")
# "true" on a pod that started as one of several writers. Its application can share the volumes.
SHARED_WRITER = "orchestra.dev/shared-writer"


class Storage(Enum):
    """Where a claim's data is."""

    # On one node only.
    LOCAL = auto()
    MIRRORED = auto()
    REPLICATED = auto()
    # Outside the nodes, with an access mode for one node, or for many.
    EXCLUSIVE = auto()
    SHARED = auto()


# A pod with such a claim needs no lease. It cannot move, or the mirror's link does the job of one.
_TIED = frozenset((Storage.LOCAL, Storage.MIRRORED))


class ClaimUse(NamedTuple):
    """One claim of a pod."""

    storage: Storage
    # Whether the volume has left the pod's node, or a restore or a move has put it on hold.
    is_withdrawn: bool = False
    # For REPLICATED: the class's failoverSeconds.
    failover_ns: int = 0
    # Whether it is a generic ephemeral volume, which no other pod will use.
    is_ephemeral: bool = False


class ReplicaOwner(NamedTuple):
    """The ReplicaSet or ReplicationController of a pod."""

    replicas: int
    # Whether its Deployment has the strategy Recreate.
    is_recreate: bool = False
    # Whether its template sets nodeName.
    names_node: bool = False


class FailoverPolicy(NamedTuple):
    """How to treat a pod on a silent node. By default it is evicted when its toleration ends."""

    # The reason with which the pod is marked as replaceable before that, or "".
    replaceable: str = ""
    # For a requested failover: the time after the node's loss that replaces the default toleration.
    evict_after_ns: int | None = None
    # Whether the pod stays until it is known to have stopped.
    needs_proof: bool = False
    # Whether even a deleted pod stays for the default toleration, because a successor waits for it.
    delays_successor: bool = False


def claim_use(
    claim: storage.PersistentVolumeClaim,
    volume: storage.PersistentVolume | None,
    classes: Sequence[storage.StorageClass],
    node: str = "",
) -> ClaimUse:
    """Describes the claim of a pod on `node`. `volume` is its bound volume, if any."""
    modes = set(claim.spec.accessModes)
    is_shared = "ReadWriteMany" in modes or modes == {"ReadOnlyMany"}
    external = ClaimUse(Storage.SHARED if is_shared else Storage.EXCLUSIVE)
    if volume is not None and not volumes.is_provisioned(volume):
        return ClaimUse(Storage.LOCAL) if _is_only_on(volume, node) else external
    is_withdrawn = volume is not None and (
        volumes.node_of(volume) != node or volumes.HOLD in volume.metadata.annotations
    )
    if volume is not None and _is_converted_to_mirror(volume):
        return ClaimUse(Storage.MIRRORED, is_withdrawn)
    name = volumes.storage_class_name_of(claim) if volumes.names_class(claim) else default_class(classes)
    found = next((each for each in classes if each.metadata.name == name), None)
    if found is None or found.provisioner != volumes.PROVISIONER:
        return external if volume is None else ClaimUse(Storage.LOCAL, is_withdrawn)
    if volumes.is_mirrored_class(found):
        return ClaimUse(Storage.MIRRORED, is_withdrawn)
    # All other parameters of the built-in provisioner are about copies on other nodes.
    if set(found.parameters) <= {volumes.FOLDER_PARAMETER, volumes.SOURCE_PARAMETER}:
        return ClaimUse(Storage.LOCAL, is_withdrawn)
    seconds = seconds_of(found.parameters.get(FAILOVER_SECONDS, "")) or int(
        REPLICATED_PARAMETERS[FAILOVER_SECONDS]
    )
    if volume is None or not volumes.listed_nodes(volume, volumes.COPY_NODES):
        # Without a replica, an early eviction gains nothing.
        seconds = max(seconds, DEFAULT_SECONDS)
    return ClaimUse(Storage.REPLICATED, is_withdrawn, seconds * NS_PER_SECOND)


def _is_only_on(volume: storage.PersistentVolume, node: str) -> bool:
    """Whether a volume is on a node's own disk. Each provisioner has its own label for the node's name."""
    terms = volume.spec.nodeAffinity.required.nodeSelectorTerms
    requirements = [*terms[0].matchExpressions, *terms[0].matchFields] if len(terms) == 1 else []
    names_node = any(each.operator == "In" and each.values == [node] for each in requirements)
    return names_node or volume.spec.persistentVolumeSource.HasField("local")


def _is_converted_to_mirror(volume: storage.PersistentVolume) -> bool:
    if volumes.is_mirrored(volume):
        from orchestra.objects.volumes.drbd import read_mirror

        # The mirror's own controller reports a damaged record.
        with contextlib.suppress(BadRequest):
            return not read_mirror(volume).is_converting
    return False


def fence(pod: core.Pod, claims: Iterable[ClaimUse], *, wants_fast_failover: bool) -> None:
    """Annotates a new pod that must never run beside its replacement, unless its template has done so."""
    annotations = pod.metadata.annotations
    if AT_MOST_ONE in annotations:
        return
    kinds = {each.storage for each in claims}
    annotations[AT_MOST_ONE] = PINNED
    if kinds & _TIED:
        return
    if wants_fast_failover or Storage.REPLICATED in kinds:
        annotations[AT_MOST_ONE] = "true"
    elif not _outlasts_long_lease(pod):
        annotations.setdefault(LONG_LEASE, "true")


def binding_annotations(
    pod: core.Pod, claims: Sequence[ClaimUse], owner: ReplicaOwner | None
) -> dict[str, str]:
    """Returns the fencing to add when a pod is bound to a node. Only then are its volumes certainly known."""
    annotations = pod.metadata.annotations
    kinds = {each.storage for each in claims if not each.is_ephemeral}
    if needs_long_lease(pod):
        if kinds & _TIED:
            return {LONG_LEASE: "false"}
        return {LONG_LEASE: "false", AT_MOST_ONE: "true"} if Storage.REPLICATED in kinds else {}
    if AT_MOST_ONE in annotations or LONG_LEASE in annotations or Storage.LOCAL in kinds:
        return {}
    is_writer = Storage.EXCLUSIVE in kinds or (kinds <= {Storage.SHARED} and _is_only_writer(pod, owner))
    if is_writer:
        return {} if _outlasts_long_lease(pod) else {LONG_LEASE: "true"}
    is_one_of_several = owner is not None and kinds <= {Storage.SHARED} and _writes_to_network(pod)
    return {SHARED_WRITER: "true"} if is_one_of_several else {}


def _outlasts_long_lease(pod: core.Pod) -> bool:
    """Whether the pod tolerates an unreachable node for longer than the default."""
    toleration = _unreachable_toleration(pod, "NoExecute")
    if toleration is None:
        return False
    return not toleration.HasField("tolerationSeconds") or toleration.tolerationSeconds > DEFAULT_SECONDS


def _unreachable_toleration(pod: core.Pod, effect: str) -> core.Toleration | None:
    taint = core.Taint(key=UNREACHABLE_TAINT, effect=effect)
    return next((each for each in pod.spec.tolerations if tolerates(each, taint)), None)


def tolerates(toleration: core.Toleration, taint: core.Taint) -> bool:
    """Whether a toleration covers a taint."""
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    if toleration.operator == "Exists":
        return True
    return bool(toleration.key) and toleration.value == taint.value


def policy_of(
    pod: core.Pod,
    claims: Sequence[ClaimUse] = (),
    owner: ReplicaOwner | None = None,
    *,
    has_eviction_grace: bool = False,
) -> FailoverPolicy:
    """Returns the policy of a pod. `has_eviction_grace` says that --node-eviction-grace is given."""
    if is_pinned(pod):
        return FailoverPolicy(needs_proof=True)
    if needs_lease(pod):
        return FailoverPolicy(evict_after_ns=0)
    policy = FailoverPolicy()
    if not is_finished(pod):
        policy = _default_policy(pod, [each for each in claims if not each.is_ephemeral], owner)
    if needs_long_lease(pod) and not (is_finished(pod) or policy.replaceable):
        policy = FailoverPolicy(needs_proof=True)
    if has_eviction_grace or pod.metadata.annotations.get(AT_MOST_ONE) == "false":
        return FailoverPolicy(policy.replaceable, evict_after_ns=0)
    return policy


def _default_policy(pod: core.Pod, claims: Sequence[ClaimUse], owner: ReplicaOwner | None) -> FailoverPolicy:
    kinds = {each.storage for each in claims}
    if Storage.EXCLUSIVE in kinds:
        return FailoverPolicy(needs_proof=True)
    if any(each.is_withdrawn for each in claims):
        return FailoverPolicy(evict_after_ns=0)
    if Storage.LOCAL in kinds:
        return FailoverPolicy(needs_proof=True)
    if Storage.REPLICATED in kinds:
        return FailoverPolicy(evict_after_ns=max(each.failover_ns for each in claims))
    if Storage.MIRRORED in kinds:
        return FailoverPolicy(VOLUME_FAILOVER)
    if _is_only_writer(pod, owner):
        can_share = pod.metadata.annotations.get(SHARED_WRITER) == "true"
        return FailoverPolicy(needs_proof=not can_share, delays_successor=can_share)
    if SERVICE_LABEL in pod.metadata.labels:
        return FailoverPolicy(delays_successor=True)
    if owner is None:
        controller = controller_of(pod.metadata)
        return FailoverPolicy(delays_successor=controller is not None and controller.kind == "Job")
    if owner.is_recreate:
        return FailoverPolicy(delays_successor=True)
    # Its temporary replica could be assigned to the silent node too, and would need another.
    may_return_to_node = owner.names_node or _unreachable_toleration(pod, "NoSchedule") is not None
    return FailoverPolicy("" if may_return_to_node else NODE_SILENT)


def written_volumes(pod: core.Pod) -> list[core.VolumeSource]:
    """Returns the volumes that a container uses as a device, or mounts without readOnly."""
    containers = (*pod.spec.initContainers, *pod.spec.containers)
    names = {mount.name for each in containers for mount in each.volumeMounts if not mount.readOnly}
    names.update(device.name for each in containers for device in each.volumeDevices)
    return [each.volumeSource for each in pod.spec.volumes if each.name in names]


def _is_only_writer(pod: core.Pod, owner: ReplicaOwner | None) -> bool:
    return owner is not None and owner.replicas <= 1 and _writes_to_network(pod)


def _writes_to_network(pod: core.Pod) -> bool:
    return any(
        field.name in ("persistentVolumeClaim", *_NETWORK_SOURCES) and not source.readOnly
        for volume in written_volumes(pod)
        for field, source in volume.ListFields()
    )
