"""Builds the PersistentVolumeClaims ("claims") of a StatefulSet's pods, and decides which owners they have.

The StatefulSet (the "set") deletes no claim itself. Where its persistentVolumeClaimRetentionPolicy is Delete,
the claim gets an owner reference to the set or to its pod. The garbage collector then deletes the claim once
all its owners are gone.

Source: Kubernetes' pkg/controller/statefulset/stateful_set_utils.go.
"""

from collections.abc import Sequence
from itertools import count

from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.volumes import UNLIMITED_SIZE, backups
from orchestra.objects.workloads import replica_claims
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
    if owner.spec.persistentVolumeClaimRetentionPolicy.whenDeleted == "Delete":
        claim.metadata.ownerReferences.append(controller_reference(owner))
    return claim


def replica_claim(
    first: VolumeClaim, ordinal: int, wanted_name: str, existing: Sequence[VolumeClaim]
) -> VolumeClaim | None:
    """Returns a replica's counterpart of the first replica's claim: one of `existing`, or a new one.

    Returns None if `first` holds no anonymous volume of a Compose service.
    """
    volume = replica_claims.anonymous_volume_of(first)
    if volume is None:
        return None
    for claim in existing:
        if replica_claims.replica_number(claim, first) == ordinal + 1:
            return claim
    taken = {each.metadata.name for each in existing}
    names = (f"{wanted_name}-{attempt}" if attempt else wanted_name for attempt in count())
    claim = VolumeClaim()
    metadata = claim.metadata
    metadata.namespace = first.metadata.namespace
    metadata.name = next(name for name in names if name not in taken)
    metadata.labels.update(first.metadata.labels)
    # The other annotations, and the rest of the spec, are about the first replica's data.
    for key in first.metadata.annotations.keys() & {
        replica_claims.FROM_IMAGE,
        UNLIMITED_SIZE,
        backups.EXCLUDE,
    }:
        metadata.annotations[key] = first.metadata.annotations[key]
    metadata.annotations[replica_claims.IDENTITY] = volume._replace(number=ordinal + 1).identity
    metadata.annotations[replica_claims.LEFT_BY_DOWN] = "true"
    claim.spec.accessModes.extend(first.spec.accessModes)
    claim.spec.resources.CopyFrom(first.spec.resources)
    if first.spec.storageClassName:
        claim.spec.storageClassName = first.spec.storageClassName
    return claim


def owners_of(
    owner: apps.StatefulSet, claim: VolumeClaim, pod: core.Pod | None, *, is_waiting: bool
) -> list[meta.OwnerReference]:
    """Returns the owner references that a claim should have under the set's retention policy.

    `pod` is the pod with the claim's ordinal, if it exists. Owners other than the set and that pod are kept.

    `is_waiting` means that the set handles its pods one by one (OrderedReady), and has not got to this pod
    because another is unavailable. An unowned claim then stays unowned, and the pod does not replace the set
    as owner. So if the pod is evicted while a scale-down is held up, the claim is not deleted with it.
    """
    current_owners = list(claim.metadata.ownerReferences)
    own, others = _split_owners(owner, claim)
    uids = {owner.metadata.uid, pod.metadata.uid} if pod is not None else {owner.metadata.uid}
    if any(each.uid not in uids for each in own):
        # The set or pod with that uid no longer exists. Leave the claim to the garbage collector.
        return current_owners
    if any(each.controller for each in others):
        return others
    policy = owner.spec.persistentVolumeClaimRetentionPolicy
    is_scaled_away = split_ordinal(claim.metadata.name)[1] not in ordinals_of(owner)
    has_handled_pod = pod is not None and not is_waiting
    pod_may_own = has_handled_pod or any(each.kind == "Pod" for each in own)
    if pod is not None and pod_may_own and is_scaled_away and policy.whenScaled == "Delete":
        wanted = controller_reference(pod)
    elif policy.whenDeleted == "Delete" and (has_handled_pod or own):
        wanted = controller_reference(owner)
    else:
        # This includes an unowned claim that a scale-down has left behind. It survives the set's deletion.
        return others
    is_unchanged = [(each.uid, each.controller) for each in own] == [(wanted.uid, True)]
    return current_owners if is_unchanged else [*others, wanted]


def has_other_controller(owner: apps.StatefulSet, claim: VolumeClaim) -> bool:
    """Whether the set's retention policy would delete a claim, but another controller manages it."""
    policy = owner.spec.persistentVolumeClaimRetentionPolicy
    deletes = "Delete" in (policy.whenDeleted, policy.whenScaled)
    return deletes and any(each.controller for each in _split_owners(owner, claim)[1])


def _split_owners(
    owner: apps.StatefulSet, claim: VolumeClaim
) -> tuple[list[meta.OwnerReference], list[meta.OwnerReference]]:
    """Splits a claim's owner references: those with the name of the set or of its pod, and all others."""
    name = owner.metadata.name
    pod_name = f"{name}-{split_ordinal(claim.metadata.name)[1]}"
    own_names = (("apps/v1", "StatefulSet", name), ("v1", "Pod", pod_name))
    own = []
    others = []
    for each in claim.metadata.ownerReferences:
        if (each.apiVersion, each.kind, each.name) in own_names:
            own.append(each)
        else:
            others.append(each)
    return own, others


def is_about_to_be_deleted(owner: apps.StatefulSet, claim: VolumeClaim) -> bool:
    """Whether the claim that a new pod would use is about to disappear.

    That is so if it is being deleted, or is owned by an earlier pod or set of the same name.
    """
    own, _ = _split_owners(owner, claim)
    return claim.metadata.HasField("deletionTimestamp") or any(each.uid != owner.metadata.uid for each in own)
