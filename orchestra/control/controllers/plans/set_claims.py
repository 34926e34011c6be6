"""The claims of a StatefulSet's pods.

The set deletes no claim. Where its retention policy says Delete, it makes itself or a pod the claim's owner,
and the garbage collector deletes the claim after that owner.
"""

from collections.abc import Sequence

from orchestra.objects import volumes
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.volumes.matching import default_class
from orchestra.objects.workloads.stateful_sets import claim_name, ordinals_of, split_ordinal
from orchestra.pb import apps, core, meta, storage

VolumeClaim = storage.PersistentVolumeClaim


def new_claim(owner: apps.StatefulSet, template: VolumeClaim, pod_name: str) -> VolumeClaim:
    """Builds the claim of a pod from one of the set's volumeClaimTemplates."""
    metadata = meta.ObjectMeta(
        namespace=owner.metadata.namespace,
        name=claim_name(template, pod_name),
        labels={**template.metadata.labels, **owner.spec.selector.matchLabels},
        annotations=template.metadata.annotations,
        finalizers=template.metadata.finalizers,
    )
    claim = VolumeClaim(metadata=metadata, spec=template.spec)
    claim.metadata.ownerReferences.extend(owners_of(owner, claim, None, is_leaving=False))
    return claim


def owners_of(
    owner: apps.StatefulSet, claim: VolumeClaim, pod: core.Pod | None, *, is_leaving: bool
) -> list[meta.OwnerReference]:
    """Returns the owners that a claim is to have under the set's retention policy.

    `pod` is the pod with the claim's ordinal, and `is_leaving` means that this pod is being deleted.
    """
    policy, present = owner.spec.persistentVolumeClaimRetentionPolicy, list(claim.metadata.ownerReferences)
    ordinal = split_ordinal(claim.metadata.name)[1]
    pod_name = f"{owner.metadata.name}-{ordinal}"
    others = [o for o in present if o.uid != owner.metadata.uid and (o.kind, o.name) != ("Pod", pod_name)]
    if others:
        return others
    if pod is None and any(each.kind == "Pod" for each in present):
        # The garbage collector is about to delete it.
        return present
    if pod is not None and is_leaving and policy.whenScaled == "Delete" and ordinal not in ordinals_of(owner):
        return [_reference(pod)]
    # A claim may have the name by chance: without a pod, it needs the set's labels too.
    labels = dict(owner.spec.selector.matchLabels).items()
    is_own = pod is not None or present or (labels and labels <= dict(claim.metadata.labels).items())
    return [_reference(owner)] if is_own and policy.whenDeleted == "Delete" else []


def _reference(obj: ApiObject) -> meta.OwnerReference:
    kind = kind_of(obj)
    return meta.OwnerReference(
        apiVersion=kind.api_version, kind=kind.kind, name=obj.metadata.name, uid=obj.metadata.uid
    )


def is_going(owner: apps.StatefulSet, claim: VolumeClaim, pod_name: str) -> bool:
    """Whether the claim that a new pod would use is about to disappear.

    That is so if it is being deleted, or is owned by an earlier pod or set of the same name.
    """
    names = (("Pod", pod_name), ("StatefulSet", owner.metadata.name))
    return claim.metadata.HasField("deletionTimestamp") or any(
        (o.kind, o.name) in names and o.uid != owner.metadata.uid for o in claim.metadata.ownerReferences
    )


def ties_to_node(
    claim: VolumeClaim, volume: storage.PersistentVolume | None, classes: Sequence[storage.StorageClass]
) -> bool:
    """Whether the claim's data is or will be on one node only. `volume` is its bound volume, if any."""
    if volume is not None and not volumes.is_provisioned(volume):
        return volume.spec.persistentVolumeSource.HasField("local")
    name = volumes.class_of(claim) if volumes.names_class(claim) else default_class(classes)
    # Any other parameter is about copies on other nodes.
    return any(
        each.provisioner == volumes.PROVISIONER and set(each.parameters) <= {volumes.FOLDER_PARAMETER}
        for each in classes
        if each.metadata.name == name
    )
