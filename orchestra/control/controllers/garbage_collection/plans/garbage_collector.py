"""The plans of the garbage collector: delete or orphan the dependents of deleted owners.

Source: Kubernetes' pkg/controller/garbagecollector.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum

from orchestra.base.records import dataclass
from orchestra.objects.generic.deletion import FINALIZER_FOREGROUND, FINALIZER_ORPHAN
from orchestra.objects.kinds import ApiObject
from orchestra.pb import meta


class OwnerState(Enum):
    """The state of an owner that an object refers to."""

    PRESENT = "present"
    ABSENT = "absent"
    # It is being deleted in the foreground, and waits until its dependents are deleted.
    WAITING = "waiting"


@dataclass(frozen=True, slots=True)
class DependentObserved:
    """An object with owners. owners: their states by uid. has_dependents: whether it owns others itself."""

    obj: ApiObject
    owners: Mapping[str, OwnerState]
    has_dependents: bool = False


@dataclass(frozen=True, slots=True)
class DependentPlan:
    """What the garbage collector does with an object that has owners."""

    # The propagation policy with which to delete the object, or "" to keep it.
    delete: str = ""
    # The uids of the owners whose references are removed from the object.
    remove_owners: frozenset[str] = frozenset()


def plan_dependent(observed: DependentObserved) -> DependentPlan:
    """Deletes an object without owners, or removes its references to the owners that are gone."""
    metadata: meta.ObjectMeta = observed.obj.metadata
    if metadata.HasField("deletionTimestamp") or not metadata.ownerReferences:
        return DependentPlan()
    by_state: dict[OwnerState, set[str]] = {state: set() for state in OwnerState}
    for reference in metadata.ownerReferences:
        state = observed.owners.get(reference.uid, OwnerState.PRESENT)
        by_state[state].add(reference.uid)
    gone = by_state[OwnerState.ABSENT] | by_state[OwnerState.WAITING]
    if not gone:
        return DependentPlan()
    if by_state[OwnerState.PRESENT]:
        return DependentPlan(remove_owners=frozenset(gone))
    if by_state[OwnerState.WAITING] and observed.has_dependents:
        return DependentPlan(delete="Foreground")
    if FINALIZER_FOREGROUND in metadata.finalizers:
        return DependentPlan(delete="Foreground")
    if FINALIZER_ORPHAN in metadata.finalizers:
        return DependentPlan(delete="Orphan")
    return DependentPlan(delete="Background")


@dataclass(frozen=True, slots=True)
class OwnerPlan:
    """What the garbage collector does for an owner that is being deleted."""

    # The dependents that lose their reference to the owner.
    orphan: tuple[ApiObject, ...] = ()
    # The dependents to reconcile.
    queue: tuple[ApiObject, ...] = ()
    # The finalizer to remove from the owner afterwards, or "" for none.
    finish: str = ""


def awaits_dependents(metadata: meta.ObjectMeta) -> bool:
    """Whether an object's deletion waits until its dependents are deleted or orphaned."""
    return metadata.HasField("deletionTimestamp") and (
        FINALIZER_FOREGROUND in metadata.finalizers or FINALIZER_ORPHAN in metadata.finalizers
    )


def is_deleted_in_foreground(obj: ApiObject) -> bool:
    """Whether the object is being deleted in the foreground: after its dependents."""
    metadata: meta.ObjectMeta = obj.metadata
    return metadata.HasField("deletionTimestamp") and FINALIZER_FOREGROUND in metadata.finalizers


def state_of(owner: ApiObject) -> OwnerState:
    """The state of an owner that exists."""
    return OwnerState.WAITING if is_deleted_in_foreground(owner) else OwnerState.PRESENT


def in_cycle(obj: ApiObject, dependents_of: Callable[[str], Iterable[ApiObject]]) -> bool:
    """Whether the object waits for itself, through dependents that wait for theirs.

    dependents_of: the dependents of an owner, by its uid.
    """
    seen = set[str]()
    to_visit = [obj]
    while to_visit:
        for dependent in filter(is_deleted_in_foreground, dependents_of(to_visit.pop().metadata.uid)):
            if dependent.metadata.uid == obj.metadata.uid:
                return True
            if dependent.metadata.uid not in seen:
                seen.add(dependent.metadata.uid)
                to_visit.append(dependent)
    return False


def plan_owner(
    obj: ApiObject,
    dependents: Sequence[ApiObject],
    dependents_of: Callable[[str], Iterable[ApiObject]],
) -> OwnerPlan:
    """Deletes or orphans the dependents of an object that is being deleted, then removes its finalizer."""
    metadata: meta.ObjectMeta = obj.metadata
    if not metadata.HasField("deletionTimestamp"):
        return OwnerPlan()
    if FINALIZER_ORPHAN in metadata.finalizers:
        return OwnerPlan(orphan=tuple(dependents), finish=FINALIZER_ORPHAN)
    if FINALIZER_FOREGROUND not in metadata.finalizers:
        return OwnerPlan()
    blocking = any(
        reference.uid == metadata.uid and reference.blockOwnerDeletion
        for dependent in dependents
        for reference in dependent.metadata.ownerReferences
    )
    # A dependent that waits itself was reconciled before, and queues its owner when it is removed.
    queue = tuple(dependent for dependent in dependents if not is_deleted_in_foreground(dependent))
    if blocking and not in_cycle(obj, dependents_of):
        return OwnerPlan(queue=queue)
    return OwnerPlan(queue=queue, finish=FINALIZER_FOREGROUND)
