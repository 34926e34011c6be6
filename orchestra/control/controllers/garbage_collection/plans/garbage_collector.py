"""Decides what the garbage collector does with the dependents of deleted owners: delete or orphan them.

Source: Kubernetes' pkg/controller/garbagecollector.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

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
    """The input of `plan_dependent`: an object that has owner references."""

    obj: ApiObject
    # The state of each owner, by uid. An owner without an entry counts as PRESENT.
    owners: Mapping[str, OwnerState]
    # Whether the object is itself the owner of other objects.
    has_dependents: bool = False


@dataclass(frozen=True, slots=True)
class DependentPlan:
    """What the garbage collector does with an object that has owners."""

    # The propagation policy with which to delete the object, or "" to keep it.
    delete: str = ""
    # The uids of the owners whose references are removed from the object.
    remove_owners: frozenset[str] = frozenset()


def plan_dependent(observed: DependentObserved) -> DependentPlan:
    """Plans to delete an object with no PRESENT owner, or else to drop its ABSENT and WAITING owners."""
    metadata: meta.ObjectMeta = observed.obj.metadata
    if metadata.HasField("deletionTimestamp") or not metadata.ownerReferences:
        return DependentPlan()
    by_state: dict[OwnerState, set[str]] = {state: set() for state in OwnerState}
    for reference in metadata.ownerReferences:
        state = observed.owners.get(reference.uid, OwnerState.PRESENT)
        by_state[state].add(reference.uid)
    absent_or_waiting = by_state[OwnerState.ABSENT] | by_state[OwnerState.WAITING]
    if not absent_or_waiting:
        return DependentPlan()
    if by_state[OwnerState.PRESENT]:
        return DependentPlan(remove_owners=frozenset(absent_or_waiting))
    # An owner that waits for this object must also wait for the object's own dependents.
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
    # The dependents that the controller puts in its work queue, so that `plan_dependent` is called for them.
    queue: tuple[ApiObject, ...] = ()
    # The finalizer to remove from the owner, so that its deletion can finish, or "" to remove none yet.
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
    """Returns the state of an owner that exists."""
    return OwnerState.WAITING if is_deleted_in_foreground(owner) else OwnerState.PRESENT


def in_cycle(obj: ApiObject, dependents_of: Callable[[str], Iterable[ApiObject]]) -> bool:
    """Whether the object's foreground deletion waits for itself, through a cycle of owner references.

    `dependents_of` returns the dependents of the owner with a uid.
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
    """Plans to delete or orphan the dependents of an object being deleted, and to remove its finalizer."""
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
    # Skip the dependents whose own foreground deletion has begun: nothing is left to do but to wait for them.
    queue = tuple(dependent for dependent in dependents if not is_deleted_in_foreground(dependent))
    # In a cycle, the objects would wait for each other forever, so this one does not wait.
    if blocking and not in_cycle(obj, dependents_of):
        return OwnerPlan(queue=queue)
    return OwnerPlan(queue=queue, finish=FINALIZER_FOREGROUND)
