"""Owner references: who controls an object, and what a workload adopts and releases by its selector.

Source: Kubernetes' pkg/controller/controller_ref_manager.go.
"""

from collections.abc import Callable, Iterable
from typing import Generic, Protocol, TypeVar

from orchestra.base.records import dataclass
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.selectors import Selector, selector_from, selector_from_map
from orchestra.pb import core, meta


class HasMetadata(Protocol):
    """An API object of any kind."""

    @property
    def metadata(self) -> meta.ObjectMeta:
        """Its metadata."""
        ...


T = TypeVar("T", bound=HasMetadata)


@dataclass(frozen=True, slots=True)
class Claim(Generic[T]):
    """A decision about the objects that a workload may own.

    adopt: orphans that its selector matches. release: its objects that the selector matches no more.
    owned: those that it has after that.
    """

    adopt: tuple[T, ...]
    release: tuple[T, ...]
    owned: tuple[T, ...]


def controller_of(metadata: meta.ObjectMeta) -> meta.OwnerReference | None:
    """The reference to the object's controller, None for an orphan."""
    for reference in metadata.ownerReferences:
        if reference.controller:
            return reference
    return None


def controller_reference(owner: ApiObject) -> meta.OwnerReference:
    """The reference that makes `owner` an object's controller."""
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
    """A workload's selector. A ReplicationController without one has the labels of its template."""
    if isinstance(owner, core.ReplicationController):
        return selector_from_map(dict(owner.spec.selector or owner.spec.template.metadata.labels))
    return selector_from(owner.spec.selector)


def claim(
    owner: WorkloadObject, objects: Iterable[T], may_adopt: Callable[[T], bool] = lambda _: True
) -> Claim[T]:
    """Decides which of the objects a workload owns. It ignores objects of other controllers.

    An owner that is being deleted adopts and releases nothing, and no object that is being deleted is
    adopted. may_adopt: further conditions.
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
            # A node makes mirrors up. Counted as replicas, they would have real pods deleted.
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
    return Claim(tuple(adopt), tuple(release), tuple(owned))


def add_controller(metadata: meta.ObjectMeta, owner: ApiObject) -> bool:
    """Makes `owner` the controller of an object, in place; False if it has one or is being deleted."""
    if controller_of(metadata) is not None or metadata.HasField("deletionTimestamp"):
        return False
    metadata.ownerReferences.append(controller_reference(owner))
    return True


def remove_owner(metadata: meta.ObjectMeta, owner_uid: str) -> bool:
    """Removes the reference to an owner, in place; False if there is none."""
    kept = [reference for reference in metadata.ownerReferences if reference.uid != owner_uid]
    if len(kept) == len(metadata.ownerReferences):
        return False
    del metadata.ownerReferences[:]
    metadata.ownerReferences.extend(kept)
    return True
