"""Owner references: which object controls another, and which objects a workload adopts or releases.

Source: Kubernetes' pkg/controller/controller_ref_manager.go.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.selectors import Selector, selector_from, selector_from_map
from orchestra.pb import core, meta


class HasMetadata(Protocol):
    """An API object of any kind."""

    @property
    def metadata(self) -> meta.ObjectMeta:
        """The object's metadata."""
        ...


T = TypeVar("T", bound=HasMetadata)


@dataclass(frozen=True, slots=True)
class OwnershipPlan(Generic[T]):
    """Which objects a workload adopts, releases and owns."""

    # The orphans that the workload's selector matches.
    adopt: tuple[T, ...]
    # The workload's objects that its selector no longer matches.
    release: tuple[T, ...]
    # The objects that the workload controls after both changes.
    owned: tuple[T, ...]


def controller_of(metadata: meta.ObjectMeta) -> meta.OwnerReference | None:
    """Returns the reference to the object's controller, or None for an orphan."""
    for reference in metadata.ownerReferences:
        if reference.controller:
            return reference
    return None


def controller_reference(owner: ApiObject) -> meta.OwnerReference:
    """Returns an owner reference that makes `owner` the controller of an object."""
    kind = kind_of(owner)
    return meta.OwnerReference(
        apiVersion=kind.api_version,
        kind=kind.kind,
        name=owner.metadata.name,
        uid=owner.metadata.uid,
        controller=True,
        blockOwnerDeletion=True,
    )


def selector_of(owner: WorkloadObject) -> Selector:
    """Returns a workload's selector. For a ReplicationController it defaults to the template's labels."""
    if isinstance(owner, core.ReplicationController):
        return selector_from_map(dict(owner.spec.selector or owner.spec.template.metadata.labels))
    return selector_from(owner.spec.selector)


def plan_ownership(
    owner: WorkloadObject, objects: Iterable[T], may_adopt: Callable[[T], bool] = lambda _: True
) -> OwnershipPlan[T]:
    """Decides which objects a workload adopts, releases and owns, ignoring other owners' objects.

    An owner that is being deleted adopts and releases nothing, and no object that is being deleted is
    adopted. `may_adopt` is an additional condition that an orphan must meet.
    """
    selector = selector_of(owner)
    deleting = owner.metadata.HasField("deletionTimestamp")
    adopt: list[T] = []
    release: list[T] = []
    owned: list[T] = []
    for obj in objects:
        metadata = obj.metadata
        controller = controller_of(metadata)
        if controller is not None and controller.uid != owner.metadata.uid:
            continue
        if controller is None and MIRROR in metadata.annotations:
            # This is the mirror pod of a static pod. A node can give such pods any labels. If they counted as
            # replicas, one node could make the workload delete its real pods as surplus.
            continue
        matches = selector.matches(metadata.labels)
        if controller is not None:
            if matches:
                owned.append(obj)
            elif not deleting:
                release.append(obj)
        elif matches and not deleting and not metadata.HasField("deletionTimestamp") and may_adopt(obj):
            adopt.append(obj)
            owned.append(obj)
    return OwnershipPlan(tuple(adopt), tuple(release), tuple(owned))


def add_controller(metadata: meta.ObjectMeta, owner: ApiObject) -> bool:
    """Makes `owner` the object's controller, in place.

    Returns False if the object has a controller already, or is being deleted.
    """
    if controller_of(metadata) is not None or metadata.HasField("deletionTimestamp"):
        return False
    metadata.ownerReferences.append(controller_reference(owner))
    return True


def remove_owner(metadata: meta.ObjectMeta, owner_uid: str) -> bool:
    """Removes the reference to an owner in place. Returns False if there is no such reference."""
    kept = [reference for reference in metadata.ownerReferences if reference.uid != owner_uid]
    if len(kept) == len(metadata.ownerReferences):
        return False
    del metadata.ownerReferences[:]
    metadata.ownerReferences.extend(kept)
    return True
