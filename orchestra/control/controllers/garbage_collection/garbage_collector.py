"""The garbage collector: deletes the dependents of deleted owners, or orphans them."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import NotFound
from orchestra.base.log import get_logger
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.aggregation.client import RemoteKind, RemoteObject
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.writes import (
    delete_options,
    drop_finalizer,
    run_in_batches,
    unless_gone,
)
from orchestra.control.controllers.garbage_collection.plans import garbage_collector
from orchestra.control.controllers.garbage_collection.plans.garbage_collector import (
    DependentObserved,
    OwnerState,
    awaits_dependents,
)
from orchestra.control.controllers.plans.ownership import remove_owner
from orchestra.objects.generic.deletion import FINALIZER_ORPHAN
from orchestra.objects.kinds import API_SERVICE, EVENT, ApiObject, Kind, kind_of
from orchestra.pb import meta
from orchestra.store.change_detection import METADATA
from orchestra.store.informer import BY_OWNER, Informer

log = get_logger("controllers.garbage")

_UNSYNCED_SECONDS = 1.0

# Kind, namespace, name.
ObjectKey = tuple[Kind | RemoteKind, str, str]
# A key of this kind, which is never collected, names the uid of a removed owner with many dependents.
_GONE = EVENT
_DEPENDENTS_AT_ONCE = 100


def _key(obj: ApiObject) -> ObjectKey:
    kind = obj.kind if isinstance(obj, RemoteObject) else kind_of(obj)
    return kind, obj.metadata.namespace, obj.metadata.name


def _group_and_kind(reference: meta.OwnerReference) -> tuple[str, str]:
    return reference.apiVersion.rpartition("/")[0], reference.kind


class GarbageCollector:
    """Follows the owner references of all objects but Events, also those of aggregated servers."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self.queue: WorkQueue[ObjectKey] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._apis = apis
        apis.on_change = self._changed
        apis.on_kind = self._remote_kind_listed
        apis.on_unseen = self._queue_waiting_owners
        # Empty while the first caches are subscribed to: all_keys() finds what they have.
        self._caches: Mapping[Kind, Informer] = {}
        # For each kind of which an object has had an owner, the groups and kinds of those owners. Only these
        # caches are searched for dependents.
        self._owned: dict[Kind, set[tuple[str, str]]] = {}
        # The dependents whose owners are of no known kind, by the owner's group and kind.
        self._undecided: dict[tuple[str, str], dict[ObjectKey, None]] = {}
        self._caches = context.informers.subscribe_all(
            lambda kind: kind is not EVENT, self._changed, METADATA
        )
        context.informers.follow_kinds(self._kind_changed)

    @property
    def informers(self) -> tuple[Informer, ...]:
        """The caches of the built-in kinds but Event. An added kind may go before its cache is filled."""
        return tuple(cache for kind, cache in self._caches.items() if kind.is_built_in)

    def all_keys(self) -> list[ObjectKey]:
        """Every object that may lack an owner, or whose deletion waits for its dependents."""
        return [_key(obj) for obj in self._objects_in(self._caches.values()) if self._is_suspect(obj)]

    def _is_suspect(self, obj: ApiObject) -> bool:
        metadata = obj.metadata
        for reference in metadata.ownerReferences[:]:
            if self._cached_state(obj, reference) is not OwnerState.PRESENT:
                return True
        return awaits_dependents(metadata)

    def has_work_for(self, kind: Kind) -> bool:
        """Whether an object may still have to be deleted or released because it names an owner of a kind."""
        is_synced = all(cache.synced.is_set() for cache in self._caches.values())
        return not is_synced or bool(self._dependents_of_kind(kind))

    def _dependents_of_kind(self, kind: Kind) -> list[ApiObject]:
        return [
            obj
            for cache in self._owned_caches(kind)
            for obj in cache.list()
            if (kind.group, kind.kind) in map(_group_and_kind, obj.metadata.ownerReferences)
            and not obj.metadata.HasField("deletionTimestamp")
        ]

    def _kind_changed(self, kind: Kind) -> None:
        """Queues the dependents of a kind that has come, or that has gone and may come back."""
        if kind in self._caches:
            keys = list(self._undecided.pop((kind.group, kind.kind), ()))
        else:
            self._owned.pop(kind, None)
            keys = [_key(obj) for obj in self._dependents_of_kind(kind)]
        for key in keys:
            self.queue.add(key)

    def _remote_kind_listed(self, kind: RemoteKind) -> None:
        """Queues the dependents of an aggregated kind, whose owners may have gone unseen."""
        for obj in self._objects_in(self._owned_caches(kind)):
            if (kind.group, kind.kind) in map(_group_and_kind, obj.metadata.ownerReferences):
                self.queue.add(_key(obj))

    def _objects_in(self, caches: Iterable[Informer]) -> Iterator[ApiObject]:
        """The objects of these caches, and those of all aggregated APIs."""
        for cache in caches:
            yield from cache.list()
        yield from self._apis.objects()

    def _cached(self, kind: Kind | RemoteKind, namespace: str, name: str) -> ApiObject | None:
        if isinstance(kind, RemoteKind):
            return self._apis.get(kind, namespace, name)
        return self._caches[kind].get(namespace, name) if kind in self._caches else None

    def _home(self, kind: Kind | RemoteKind) -> Any:
        """Returns what gets, mutates and deletes the objects of a kind."""
        return self._apis.client if isinstance(kind, RemoteKind) else self._objects

    def _kind_named(self, reference: meta.OwnerReference) -> Kind | RemoteKind | None:
        if self._apis.serves(reference.apiVersion):
            return self._apis.kind_named(*_group_and_kind(reference))
        kinds = self._objects.kinds
        if (resource := kinds.named(reference.apiVersion, reference.kind)) is not None:
            return resource.stored
        # A reference outlives the version of a custom kind in which it was written.
        kind = kinds.in_group(*_group_and_kind(reference))
        if kind is None:
            return self._apis.kind_named(*_group_and_kind(reference))
        return None if kind.is_built_in else kind

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None:
            if old is not None:
                self._removed(old)
            return
        metadata = new.metadata
        has_same_owners = old is not None and old.metadata.ownerReferences == metadata.ownerReferences
        if (
            has_same_owners
            and not metadata.HasField("deletionTimestamp")
            and not isinstance(new, RemoteObject)
        ):
            # Whatever happens to an owner queues its dependents.
            return
        references = metadata.ownerReferences[:]
        if references and not isinstance(new, RemoteObject):
            self._owned.setdefault(kind_of(new), set()).update(map(_group_and_kind, references))
        if self._is_suspect(new):
            self.queue.add(_key(new))
        if old is not None and not has_same_owners:
            self._decided(old)
            self._queue_waiting_owners(old)

    def _removed(self, obj: ApiObject) -> None:
        uid = obj.metadata.uid
        if (count := self._count_dependents(uid)) > _DEPENDENTS_AT_ONCE:
            # A worker queues them, in slices.
            self.queue.add((_GONE, "", uid))
        elif count:
            for dependent in self._dependents(uid):
                self.queue.add(_key(dependent))
        self._decided(obj)
        self._queue_waiting_owners(obj)

    def _decided(self, obj: ApiObject) -> None:
        for name in map(_group_and_kind, obj.metadata.ownerReferences) if self._undecided else ():
            waiting = self._undecided.get(name, {})
            waiting.pop(_key(obj), None)
            if not waiting:
                self._undecided.pop(name, None)

    def _queue_waiting_owners(self, dependent: ApiObject) -> None:
        """Queues the owners whose deletion waits for their dependents: this may have been the last."""
        for reference in dependent.metadata.ownerReferences[:]:
            owner = self._cached_owner(dependent, reference)
            if owner is not None and awaits_dependents(owner.metadata):
                self.queue.add(_key(owner))

    def _owned_caches(self, owner: Kind | RemoteKind | None = None) -> list[Informer]:
        """The caches that may have dependents of owners of one kind, or of any."""
        return [
            self._caches[kind]
            for kind, owners in self._owned.items()
            if kind in self._caches and (owner is None or (owner.group, owner.kind) in owners)
        ]

    def _dependents(self, uid: str) -> list[ApiObject]:
        own = [obj for cache in self._owned_caches() for obj in cache.by_index(BY_OWNER, uid)]
        return own + self._apis.dependents(uid)

    def _count_dependents(self, uid: str) -> int:
        own = sum(cache.count_by_index(BY_OWNER, uid) for cache in self._owned_caches())
        return own + len(self._apis.dependents(uid))

    def _cached_owner(self, obj: ApiObject, reference: meta.OwnerReference) -> ApiObject | None:
        kind = self._kind_named(reference)
        if kind is None:
            return None
        owner = self._cached(kind, obj.metadata.namespace if kind.namespaced else "", reference.name)
        return owner if owner is not None and owner.metadata.uid == reference.uid else None

    def _cached_state(self, obj: ApiObject, reference: meta.OwnerReference) -> OwnerState:
        """The owner's state by the caches. They may lag behind: only the store can confirm ABSENT."""
        owner = self._cached_owner(obj, reference)
        return OwnerState.ABSENT if owner is None else garbage_collector.state_of(owner)

    async def _state(self, obj: ApiObject, reference: meta.OwnerReference) -> OwnerState:
        state = self._cached_state(obj, reference)
        if state is not OwnerState.ABSENT:
            return state
        kind = self._kind_named(reference)
        if kind is None:
            # Another system's kind, or one that this master has not heard of yet.
            self._undecided.setdefault(_group_and_kind(reference), {})[_key(obj)] = None
            return OwnerState.PRESENT
        if isinstance(kind, RemoteKind):
            if kind.namespaced and not obj.metadata.namespace:
                # No path leads to such an owner.
                return OwnerState.PRESENT
        elif kind in self._caches and not self._caches[kind].synced.is_set():
            # The cache of a new kind will say nothing of an owner that is deleted before its first list.
            self.queue.add_after(_key(obj), _UNSYNCED_SECONDS)
        try:
            live = await self._home(kind).get(
                kind, obj.metadata.namespace if kind.namespaced else "", reference.name
            )
        except NotFound:
            return OwnerState.ABSENT
        return garbage_collector.state_of(live) if live.metadata.uid == reference.uid else OwnerState.ABSENT

    async def reconcile(self, key: ObjectKey) -> ReconcileResult:
        """Treats an object as an owner if its deletion waits for its dependents, else as a dependent."""
        if key[0] is _GONE:
            for cache in self._owned_caches():
                async for dependent in cache.iterate_by_index(BY_OWNER, key[2]):
                    self.queue.add(_key(dependent))
            for dependent in self._apis.dependents(key[2]):
                self.queue.add(_key(dependent))
            return DONE
        obj = self._cached(*key)
        if obj is None:
            return DONE
        if awaits_dependents(obj.metadata):
            await self._reconcile_owner(obj)
            # Each dependent that goes queues the owner, whose plan reads all of them.
            return ReconcileResult(cooldown_ns=cooldown_ns_for(self._count_dependents(obj.metadata.uid)))
        owners = {
            reference.uid: await self._state(obj, reference) for reference in obj.metadata.ownerReferences
        }
        has_dependents = bool(self._count_dependents(obj.metadata.uid))
        plan = garbage_collector.plan_dependent(DependentObserved(obj, owners, has_dependents))
        if plan.remove_owners:
            await run_in_batches([partial(self._remove_owner, obj, uid) for uid in plan.remove_owners])
        elif plan.delete:
            await self._delete(obj, plan.delete)
        return DONE

    async def _reconcile_owner(self, obj: ApiObject) -> None:
        plan = self._plan_owner(obj)
        if plan.finish:
            # The caches may not show the newest dependents yet. They would be deleted later instead of
            # orphaned. That goes for the kinds that this master has not heard of yet, too.
            await self._objects.defined.catch_up()
            if isinstance(obj, RemoteObject):
                revision = (await self._objects.list(API_SERVICE, limit=1)).revision
            else:
                revision = int(obj.metadata.resourceVersion)
            caches = tuple(self._caches.values())
            await run_in_batches([partial(cache.wait_revision, revision) for cache in caches], len(caches))
            plan = self._plan_owner(obj)
        orphans = [each for each in plan.orphan if not isinstance(each, RemoteObject)]
        if plan.finish == FINALIZER_ORPHAN:
            orphans += await self._apis.dependents_now(obj.metadata)
        await run_in_batches(
            [partial(self._remove_owner, dependent, obj.metadata.uid) for dependent in orphans]
        )
        for dependent in plan.queue:
            self.queue.add(_key(dependent))
        if plan.finish:
            await self._mutate(obj, partial(drop_finalizer, plan.finish))

    def _plan_owner(self, obj: ApiObject) -> garbage_collector.OwnerPlan:
        return garbage_collector.plan_owner(obj, self._dependents(obj.metadata.uid), self._dependents)

    async def _remove_owner(self, obj: ApiObject, owner_uid: str) -> None:
        await self._mutate(obj, lambda live: remove_owner(live.metadata, owner_uid))

    async def _mutate(self, obj: ApiObject, change: Callable[[ApiObject], bool]) -> None:
        kind, namespace, name = _key(obj)
        await unless_gone(self._home(kind).mutate(kind, namespace, name, change, uid=obj.metadata.uid))

    async def _delete(self, obj: ApiObject, policy: str) -> None:
        """Deletes an object unless it has changed: it may have got another owner."""
        options = delete_options(obj, unchanged=True)
        options.propagationPolicy = policy
        kind, namespace, name = _key(obj)
        log.info("collecting", kind=kind.kind, object=name, policy=policy)
        await self._home(kind).delete(kind, namespace, name, options)
