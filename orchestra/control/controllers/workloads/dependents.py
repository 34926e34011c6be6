"""Connects workloads with their dependents, such as ReplicaSets with pods, or Deployments with ReplicaSets.

A *dependent* is an object whose controller reference names a workload, its *owner*. An *orphan* has no
controller reference, and is adopted by a workload whose selector matches it.
"""

from collections.abc import Callable, Iterable
from typing import Generic, TypeVar

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import Conflict
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.plans.ownership import (
    OwnershipPlan,
    add_controller,
    controller_of,
    remove_owner,
    selector_of,
)
from orchestra.informers import BY_CONTROLLER
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, ObjectT_co
from orchestra.objects.kinds.families import WorkloadObject

OwnerT_co = TypeVar("OwnerT_co", bound=WorkloadObject, covariant=True)

# The name of the informer index of orphans, by namespace.
_ORPHANS = "orphans"
# The name of the informer index of workloads that may adopt orphans, by namespace.
_ADOPTING = "adopting"


def _orphan_namespace(obj: ApiObject) -> Iterable[str]:
    return () if controller_of(obj.metadata) else (obj.metadata.namespace,)


class Dependents(Generic[OwnerT_co, ObjectT_co]):
    """Finds, adopts and releases dependents, and queues a workload when it or one of its dependents changes.

    Args:
        kind: the kind of the workloads.
        dependent_kind: the kind of the objects that they control.
        queue: the controller's work queue.
        writes: performs and tracks the controller's writes. Each write is given the owner's key, so that the
            owner's next reconcile can wait until the informers have seen it.
        is_relevant_change: whether a change of a dependent, from old to new, needs a reconcile of its owner.
        may_adopt: whether a workload needs a reconcile when an orphan that it selects appears. A finished
            Job, for example, does not.

    Attributes:
        owners: the informer of the workloads.
        cache: the informer of the dependents.
    """

    def __init__(
        self,
        context: ControllerContext,
        kind: Kind[OwnerT_co],
        dependent_kind: Kind[ObjectT_co],
        queue: WorkQueue[Key],
        writes: OwnWrites[Key],
        is_relevant_change: Callable[[ObjectT_co | None, ObjectT_co | None], bool] = lambda old, new: True,
        may_adopt: Callable[[OwnerT_co], bool] = lambda owner: True,
    ) -> None:
        self.owners = context.informers.of(kind)
        self.cache = context.informers.of(dependent_kind)
        self._objects = context.objects
        self._queue = queue
        self._writes = writes
        self._is_relevant_change = is_relevant_change
        self.cache.add_index(_ORPHANS, _orphan_namespace, of_metadata=True)
        self.owners.add_index(
            _ADOPTING, lambda owner: (owner.metadata.namespace,) if may_adopt(owner) else ()
        )
        self.owners.subscribe(self._owner_changed)
        self.cache.subscribe(self._dependent_changed)

    def owned_or_adoptable(self, owner: WorkloadObject) -> list[ObjectT_co]:
        """Returns the objects that an owner controls, and the orphans that its selector matches."""
        return self.cache.by_index(BY_CONTROLLER, owner.metadata.uid) + self.orphans_for(owner)

    def orphans_for(self, owner: WorkloadObject) -> list[ObjectT_co]:
        """Returns the orphans that an owner's selector matches."""
        orphans = self.cache.by_index(_ORPHANS, owner.metadata.namespace)
        if not orphans:
            return []
        selector = selector_of(owner)
        return [obj for obj in orphans if selector.matches(obj.metadata.labels)]

    def owner_of(self, dependent: ApiObject) -> OwnerT_co | None:
        """Returns the workload that controls an object, or None if no workload of this kind does."""
        key = self._owner_key(dependent)
        owner = self.owners.get(*key) if key is not None else None
        controller = controller_of(dependent.metadata)
        if owner is None or controller is None or controller.uid != owner.metadata.uid:
            return None
        return owner

    def _owner_key(self, dependent: ApiObject) -> Key | None:
        controller = controller_of(dependent.metadata)
        if controller is None or controller.kind != self.owners.kind.kind:
            return None
        return dependent.metadata.namespace, controller.name

    def _owner_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        changed = new if new is not None else old
        if changed is not None:
            self._queue.add(key_of(changed))

    def _dependent_changed(self, old: ObjectT_co | None, new: ObjectT_co | None) -> None:
        """Queues the old and the new owner. For an orphan, it queues every workload that could adopt it."""
        if len(self.owners) == 0:
            return
        keys = []
        orphan = None
        for obj in (old, new):
            if obj is None:
                continue
            metadata = obj.metadata
            if (controller := controller_of(metadata)) is None:
                # Only an object that is an orphan after the change can be adopted.
                orphan = new if obj is new else None
            elif controller.kind == self.owners.kind.kind:
                keys.append((metadata.namespace, controller.name))
        if not (keys or orphan is not None) or not self._is_relevant_change(old, new):
            return
        for key in keys:
            self._queue.add(key)
        if orphan is not None:
            for owner in self.owners.by_index(_ADOPTING, orphan.metadata.namespace):
                if selector_of(owner).matches(orphan.metadata.labels):
                    self._queue.add(key_of(owner))

    async def adopt_and_release(self, owner: WorkloadObject, ownership: OwnershipPlan[ObjectT]) -> None:
        """Writes the owner references that adopt and release objects, as planned.

        Raises: Conflict if the owner is being deleted, or if another controller has adopted an object first.
        """
        key = key_of(owner)
        if ownership.adopt:
            # The cache may not show yet that the owner is being deleted.
            live = await self._objects.get(self.owners.kind, *key)
            if live.metadata.uid != owner.metadata.uid or live.metadata.HasField("deletionTimestamp"):
                raise Conflict(f'{self.owners.kind.resource} "{key[1]}" has changed since it was read')
        for obj in ownership.adopt:
            written = await self._writes.mutate(key, obj, lambda live: add_controller(live.metadata, owner))
            controller = controller_of(written.metadata)
            if controller is None or controller.uid != owner.metadata.uid:
                resource = self.cache.kind.resource
                raise Conflict(f'{resource} "{obj.metadata.name}" cannot be adopted any more')
        for obj in ownership.release:
            await unless_gone(
                self._writes.mutate(key, obj, lambda live: remove_owner(live.metadata, owner.metadata.uid))
            )
