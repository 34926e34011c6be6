"""Decides which PersistentVolumes can be bound to a PersistentVolumeClaim, and which nodes can use them.

The scheduler and the binder must agree, so both use these functions.

A volume populator, or Velero's data mover, brings a claim's volume itself. It waits for the annotation
SELECTED_NODE, fills a volume on that node under a claim of its own, the *prime claim*, and then points the
volume's claimRef at the first claim. So that claim gets a node, but never a new volume, which would be empty.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from orchestra.objects import volumes
from orchestra.objects.pods.placement import LabelledNode, term_matches
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.selectors import selector_from
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import snapshots
from orchestra.pb import core, storage

# In cache indexes, this takes the place of a claim's `namespace/name` for a volume that has no claim. Claims
# that have no volume are listed under it too.
UNBOUND: Final = "/"
# No claim has this uid, so no claim is bound to a volume that has it in spec.claimRef.
SUPERSEDED: Final = "superseded-by-a-newer-volume"
# The same for a volume that only its node vouches for. An administrator removes it to let the claim have the
# volume, because a node must not be able to attract the data of any claim.
UNCONFIRMED: Final = "kept-from-an-earlier-cluster"
CONFIRMING_PATCH: Final = '{"spec": {"claimRef": {"uid": null}}}'
# Velero's data mover puts this label into the selector of a claim that it restores.
_VELERO_RESTORE_LABEL: Final = "velero.io/dynamic-pv-restore"
# lib-volume-populator, VolSync and KubeVirt's importer end a prime claim's name in this and the other's uid.
_PRIME_MARKER: Final = "prime-"


def claim_key(claim: storage.PersistentVolumeClaim) -> str:
    """Returns `namespace/name`, the key of a claim in cache indexes."""
    return f"{claim.metadata.namespace}/{claim.metadata.name}"


def claim_keys(pod: core.Pod) -> list[str]:
    """Returns the keys of the claims that a pod uses.

    The list is empty for a mirror pod. A node creates its mirror pods itself, and could otherwise gain access
    to any claim by naming it in one.
    """
    is_mirror_pod = bool(mirrored_hash(pod))
    return [f"{pod.metadata.namespace}/{name}" for name in volumes.claim_names(pod) if not is_mirror_pod]


def reservation_key(volume: storage.PersistentVolume) -> str:
    """Returns the key of the claim in a volume's spec.claimRef, or UNBOUND."""
    reference = volume.spec.claimRef
    return f"{reference.namespace}/{reference.name}" if reference.name else UNBOUND


def default_class(classes: Iterable[storage.StorageClass]) -> str:
    """Returns the name of the default StorageClass, or "" if there is none.

    If several are marked as the default, the newest wins, and of equally new ones the first by name, as in
    Kubernetes. Orchestra's built-in class `local` wins only if no other class is marked as the default.
    """
    ranks = (
        (
            each.metadata.name == volumes.LOCAL_CLASS,
            -ns_of(each.metadata.creationTimestamp),
            each.metadata.name,
        )
        for each in classes
        if volumes.is_default(each)
    )
    _, _, name = min(ranks, default=(False, 0, ""))
    return name


def lacks_class(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim should get the default class. A claim that names a volume gets the volume's class."""
    return not volumes.names_class(claim) and not claim.spec.volumeName


def waits_for_pod(storage_class: storage.StorageClass | None) -> bool:
    """Whether claims of this class are bound only after the scheduler has chosen a node for their pod.

    This always holds for the classes of Orchestra's built-in provisioner.
    """
    return storage_class is not None and (
        storage_class.volumeBindingMode == "WaitForFirstConsumer"
        or storage_class.provisioner == volumes.PROVISIONER
    )


def mismatch(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume) -> str:
    """Returns why a volume cannot be bound to a claim, or "" if it can."""
    wanted = claim.spec
    offered = volume.spec
    reference = volume.spec.claimRef
    if snapshots.is_snapshot_volume(volume):
        return "has the data of a VolumeSnapshot, which a claim can only use as its dataSource"
    if reservation_key(volume) not in (UNBOUND, claim_key(claim)):
        return f"belongs to the claim {reference.namespace}/{reference.name}"
    if reference.uid not in ("", claim.metadata.uid):
        return "has the data of an earlier claim: remove its spec.claimRef.uid to use that"
    if volume.metadata.HasField("deletionTimestamp") or volumes.ERASE in volume.metadata.annotations:
        return "is being deleted"
    # The classes may differ if the volume names the claim, or if the claim names a volume but no class.
    takes_volume_class = wanted.volumeName and not volumes.names_class(claim)
    if volumes.storage_class_name_of(volume) != volumes.storage_class_name_of(claim) and not (
        takes_volume_class or reference.name
    ):
        return f'has the class "{volumes.storage_class_name_of(volume)}"'
    if offered.volumeMode != wanted.volumeMode:
        return f"has the volumeMode {offered.volumeMode}"
    if offered.volumeAttributesClassName != wanted.volumeAttributesClassName:
        return f'has the VolumeAttributesClass "{offered.volumeAttributesClassName}"'
    if lacking := set(wanted.accessModes) - set(offered.accessModes):
        return f"lacks the access mode {min(lacking)}"
    if volumes.storage_bytes(offered.capacity) < volumes.storage_bytes(wanted.resources.requests):
        return "is too small"
    if wanted.HasField("selector") and not selector_from(wanted.selector).matches(volume.metadata.labels):
        return "does not match the selector"
    return ""


def suitable_volumes(
    claim: storage.PersistentVolumeClaim, offered: Iterable[storage.PersistentVolume]
) -> list[storage.PersistentVolume]:
    """Returns the volumes that can be bound to a claim, the smallest first."""
    return sorted(
        (volume for volume in offered if not mismatch(claim, volume)),
        key=lambda volume: (volumes.storage_bytes(volume.spec.capacity), volume.metadata.name),
    )


def unused_kept_volume(
    claim: storage.PersistentVolumeClaim, reserved: Sequence[storage.PersistentVolume]
) -> storage.PersistentVolume | None:
    """Returns a provisioned volume that was kept for a claim of this name, but that this claim cannot get.

    Such a volume is from an earlier cluster, or is one that a restored store lacked. `reserved` has the
    volumes whose claimRef names the claim.
    """
    # A node's word alone does not stop a claim that has a volume.
    uids = ("",) if claim.spec.volumeName else ("", UNCONFIRMED)
    kept = [
        each
        for each in reserved
        if volumes.node_of(each)
        and each.spec.claimRef.uid in uids
        and not each.metadata.HasField("deletionTimestamp")
        and not snapshots.is_snapshot_volume(each)
    ]
    if not kept:
        return None
    if claim.spec.volumeName:
        # A claim that names its volume has chosen its data.
        return kept[0] if claim.spec.volumeName == volumes.name_for(claim) else None
    is_filled = snapshots.has_data_source(claim) or volumes.why_awaits_data(claim)
    return None if is_filled or suitable_volumes(claim, reserved) else kept[0]


def supersede(volume: storage.PersistentVolume) -> None:
    """Ends a kept volume's reservation, so that no claim gets it. Its data stays."""
    volume.spec.claimRef.uid = SUPERSEDED


def is_reachable(volume: storage.PersistentVolume, node: LabelledNode) -> bool:
    """Whether a node satisfies a volume's node affinity."""
    terms = volume.spec.nodeAffinity.required.nodeSelectorTerms
    return not terms or any(term_matches(term, node) for term in terms)


def needs_populator(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim's data source is neither a VolumeSnapshot nor a claim."""
    source = claim.spec.dataSourceRef
    return bool(source.name) and (source.apiGroup, source.kind) not in snapshots.SOURCE_KINDS


def awaited_program(claim: storage.PersistentVolumeClaim) -> str:
    """Returns who brings a claim's volume, as the rest of "the claim waits for ...", or "" if nobody does."""
    if _VELERO_RESTORE_LABEL in claim.spec.selector.matchLabels:
        return "Velero to restore its volume"
    if not needs_populator(claim):
        return ""
    source = claim.spec.dataSourceRef
    return f'a volume populator to fill its volume from the {source.kind}.{source.apiGroup} "{source.name}"'


def population_id(claim: storage.PersistentVolumeClaim) -> str:
    """Returns the value that an unbound claim shares with its unbound prime claim, or "" for other claims."""
    if claim.spec.volumeName:
        return ""
    if needs_populator(claim):
        return claim.metadata.uid
    _, marker, uid = claim.metadata.name.rpartition(_PRIME_MARKER)
    return uid if marker else ""


def may_take_free_volume(
    claim: storage.PersistentVolumeClaim, storage_class: storage.StorageClass | None
) -> bool:
    """Whether a claim may get a volume without a claimRef. Such a volume lacks the data of a populator."""
    is_built_in = storage_class is not None and storage_class.provisioner == volumes.PROVISIONER
    return not (is_built_in and needs_populator(claim))


def why_not_provisioned(claim: storage.PersistentVolumeClaim, storage_class: storage.StorageClass) -> str:
    """Returns why no volume can be provisioned for a claim, or "" if there is no known obstacle."""
    if volumes.is_external(storage_class):
        return ""
    if storage_class.provisioner != volumes.PROVISIONER:
        return f'storageclass "{storage_class.metadata.name}" lacks the provisioner {volumes.PROVISIONER}'
    if claim.spec.volumeMode == "Block":
        return "a block device has to be declared as a persistentvolume"
    why = why_too_large_to_mirror(claim) if volumes.is_mirrored_class(storage_class) else ""
    if why:
        return why
    if awaited_program(claim):
        return ""
    if claim.spec.HasField("selector"):
        return "no volume is made for a claim with a selector"
    if snapshots.has_data_source(claim) and not snapshots.data_source(claim)[0]:
        return "its data source is in another namespace"
    return ""


def why_too_large_to_mirror(claim: storage.PersistentVolumeClaim) -> str:
    """Returns the limit on the size of a mirrored volume if a claim exceeds it, and otherwise ""."""
    from orchestra.objects.volumes.drbd import SIZE_MAX

    is_too_large = volumes.storage_bytes(claim.spec.resources.requests) > SIZE_MAX
    return f"a mirrored volume can have at most {SIZE_MAX >> 30}Gi" if is_too_large else ""


def waiting_for_provisioner_message(storage_class: storage.StorageClass) -> str:
    """Returns the message for a claim that waits for an external provisioner, which may not be installed."""
    return f'waits for the provisioner "{storage_class.provisioner}" to create its volume'


def is_in_topology(storage_class: storage.StorageClass, labels: Mapping[str, str]) -> bool:
    """Whether a class's allowedTopologies permit volumes on a node with these labels."""
    return not storage_class.allowedTopologies or any(
        all(labels.get(each.key) in list(each.values) for each in term.matchLabelExpressions)
        for term in storage_class.allowedTopologies
    )
