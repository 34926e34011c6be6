"""Decides which volumes suit a claim, and on which nodes. The scheduler and the binder must agree on it."""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.objects import volumes
from orchestra.objects.pods.placement import LabelledNode, term_matches
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.selectors import selector_from
from orchestra.objects.times import ns_of
from orchestra.pb import core, storage

# The index value of volumes that no claim has, and of claims that have no volume.
UNBOUND: Final = "/"


def claim_key(claim: storage.PersistentVolumeClaim) -> str:
    """Returns `namespace/name`, under which indexes file a claim."""
    return f"{claim.metadata.namespace}/{claim.metadata.name}"


def claim_keys(pod: core.Pod) -> list[str]:
    """Returns the keys of the claims that a pod uses. A mirror pod gets none: its node writes it itself."""
    return [f"{pod.metadata.namespace}/{name}" for name in volumes.claim_names(pod) if not mirrored_hash(pod)]


def reservation_key(volume: storage.PersistentVolume) -> str:
    """Returns the key of the claim that a volume names, or UNBOUND."""
    reference = volume.spec.claimRef
    return f"{reference.namespace}/{reference.name}" if reference.name else UNBOUND


def default_class(classes: Iterable[storage.StorageClass]) -> str:
    """Returns the name of the default class, or "" if there is none.

    Of several, the newest wins, but any other one wins over the built-in class.
    """
    ranks = (
        (
            each.metadata.name != volumes.LOCAL_CLASS,
            ns_of(each.metadata.creationTimestamp),
            each.metadata.name,
        )
        for each in classes
        if volumes.is_default(each)
    )
    return max(ranks, default=(False, 0, ""))[2]


def lacks_class(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim gets the default class. One that names its volume takes that volume's."""
    return not volumes.names_class(claim) and not claim.spec.volumeName


def waits_for_pod(storage_class: storage.StorageClass | None) -> bool:
    """Whether claims of this class are bound only once a pod has a node, as Orchestra's own always are."""
    return storage_class is not None and (
        storage_class.volumeBindingMode == "WaitForFirstConsumer"
        or storage_class.provisioner == volumes.PROVISIONER
    )


def mismatch(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume) -> str:
    """Why a volume cannot be bound to a claim; "" if it can."""
    wanted = claim.spec
    offered = volume.spec
    reference = volume.spec.claimRef
    if reservation_key(volume) not in (UNBOUND, claim_key(claim)):
        return f"belongs to the claim {reference.namespace}/{reference.name}"
    if reference.uid not in ("", claim.metadata.uid):
        return "has the data of an earlier claim: remove its spec.claimRef.uid to use that"
    if volume.metadata.HasField("deletionTimestamp") or volumes.ERASE in volume.metadata.annotations:
        return "is being deleted"
    is_chosen = wanted.volumeName and not volumes.names_class(claim)
    if volumes.class_of(volume) != volumes.class_of(claim) and not (is_chosen or reference.name):
        return f'has the class "{volumes.class_of(volume)}"'
    if offered.volumeMode != wanted.volumeMode:
        return f"has the volumeMode {offered.volumeMode}"
    if lacking := set(wanted.accessModes) - set(offered.accessModes):
        return f"lacks the access mode {min(lacking)}"
    if volumes.storage_bytes(offered.capacity) < volumes.storage_bytes(wanted.resources.requests):
        return "is too small"
    if wanted.HasField("selector") and not selector_from(wanted.selector).matches(volume.metadata.labels):
        return "does not match the selector"
    return ""


def suitable(
    claim: storage.PersistentVolumeClaim, offered: Iterable[storage.PersistentVolume]
) -> list[storage.PersistentVolume]:
    """The volumes that can be bound to a claim, the smallest first."""
    return sorted(
        (volume for volume in offered if not mismatch(claim, volume)),
        key=lambda volume: (volumes.storage_bytes(volume.spec.capacity), volume.metadata.name),
    )


def is_reachable(volume: storage.PersistentVolume, node: LabelledNode) -> bool:
    """Whether a node can use a volume."""
    terms = volume.spec.nodeAffinity.required.nodeSelectorTerms
    return not terms or any(term_matches(term, node) for term in terms)


def why_not_provisioned(claim: storage.PersistentVolumeClaim, storage_class: storage.StorageClass) -> str:
    """Why no volume is made for a claim; "" if Orchestra makes one, or asks the class's provisioner."""
    if volumes.is_external(storage_class):
        return ""
    if storage_class.provisioner != volumes.PROVISIONER:
        return f'storageclass "{storage_class.metadata.name}" lacks the provisioner {volumes.PROVISIONER}'
    if claim.spec.volumeMode == "Block":
        return "a block device has to be declared as a persistentvolume"
    for field in ("selector", "dataSource", "dataSourceRef"):
        if claim.spec.HasField(field):
            return f"no volume is made for a claim with a {field}"
    return ""


def awaited_provisioner(storage_class: storage.StorageClass) -> str:
    """Says that a claim of another provisioner's class waits for a program that may not exist."""
    return f'waits for the provisioner "{storage_class.provisioner}", which is not part of Orchestra'


def is_in_topology(storage_class: storage.StorageClass, labels: Mapping[str, str]) -> bool:
    """Whether a class may make volumes on a node with these labels."""
    return not storage_class.allowedTopologies or any(
        all(labels.get(each.key) in list(each.values) for each in term.matchLabelExpressions)
        for term in storage_class.allowedTopologies
    )
