"""The garbage collector, which deletes or orphans the dependents of deleted owners.

The collector watches the metadata of every kind except Events: built-in kinds, custom kinds, and *remote*
kinds, which aggregated API servers store. It reconciles two sorts of objects: dependents whose owner may be
gone, and owners whose deletion waits for their dependents (foreground or orphan deletion).

Unlike Kubernetes, it builds no separate graph. It finds dependents through the informers' index by owner uid.
Here, *the store* is the authoritative source of an object: the cluster's store, or an aggregated API server.
"""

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
from orchestra.informers import BY_OWNER, Informer
from orchestra.informers.change_detection import METADATA
from orchestra.objects.generic.deletion import FINALIZER_ORPHAN
from orchestra.objects.kinds import API_SERVICE, EVENT, ApiObject, Kind, kind_of
from orchestra.pb import meta

log = get_logger("controllers.garbage")

# How soon to check a dependent again if the cache of its owner's kind has not synced yet.
_UNSYNCED_RETRY_SECONDS = 1.0

# Kind, namespace, name.
ObjectKey = tuple[Kind | RemoteKind, str, str]
# The special queue key (_REMOVED_OWNER, "", uid) asks a worker to queue the dependents of a removed owner.
# The kind Event serves as the marker, because Events are never collected.
_REMOVED_OWNER = EVENT
# An informer handler queues at most this many dependents itself. With more, it uses the key above.
_DEPENDENTS_PER_HANDLER_MAX = 100


def _key(obj: ApiObject) -> ObjectKey:
    kind = obj.kind if isinstance(obj, RemoteObject) else kind_of(obj)
    return kind, obj.metadata.namespace, obj.metadata.name


def _group_and_kind(reference: meta.OwnerReference) -> tuple[str, str]:
    return reference.apiVersion.rpartition("/")[0], reference.kind


class GarbageCollector:
    """The reconciler of the garbage collector. The keys of its queue are `ObjectKey`s."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self.queue: WorkQueue[ObjectKey] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._apis = apis
        apis.on_change = self._changed
        apis.on_kind_listed = self._remote_kind_listed
        # When a remote kind is no longer watched, its objects leave the cache. An owner may have been waiting
        # for the deletion of one of them.
        apis.on_unwatched = self._queue_waiting_owners
        # This empty value is temporary: `subscribe_all` below already calls `_changed`, which reads it. Those
        # calls may fail to queue an object, which is harmless: the controller queues `all_keys()` at startup.
        self._caches: Mapping[Kind, Informer] = {}
        # For each kind of which an object has had an owner: the (group, kind) of those owners. Only the
        # caches of these kinds are searched for dependents.
        self._owner_kinds: dict[Kind, set[tuple[str, str]]] = {}
        # The dependents that name an owner of an unknown kind, as ordered sets by the owner's (group, kind).
        # They are queued again when that kind is defined.
        self._with_unknown_owner: dict[tuple[str, str], dict[ObjectKey, None]] = {}
        # This is a live mapping, which changes as custom kinds are added and removed.
        self._caches = context.informers.subscribe_all(
            lambda kind: kind is not EVENT, self._changed, METADATA
        )
        context.informers.follow_kinds(self._kind_changed)

    @property
    def informers(self) -> tuple[Informer, ...]:
        """The caches to wait for. Custom kinds are left out: one may be deleted before its cache syncs."""
        return tuple(cache for kind, cache in self._caches.items() if kind.is_built_in)

    def all_keys(self) -> list[ObjectKey]:
        """Returns the objects that may have lost an owner, or whose deletion waits for their dependents."""
        return [_key(obj) for obj in self._objects_in(self._caches.values()) if self._may_need_work(obj)]

    def _may_need_work(self, obj: ApiObject) -> bool:
        metadata = obj.metadata
        for reference in metadata.ownerReferences[:]:
            if self._cached_state(obj, reference) is not OwnerState.PRESENT:
                return True
        return awaits_dependents(metadata)

    def has_work_for(self, kind: Kind) -> bool:
        """Whether an object may still have to be deleted or orphaned because of an owner of this kind.

        That is assumed while any cache has not synced.
        """
        is_synced = all(cache.synced.is_set() for cache in self._caches.values())
        return not is_synced or bool(self._dependents_of_kind(kind))

    def _dependents_of_kind(self, kind: Kind) -> list[ApiObject]:
        return [
            obj
            for cache in self._caches_with_dependents(kind)
            for obj in cache.list()
            if (kind.group, kind.kind) in map(_group_and_kind, obj.metadata.ownerReferences)
            and not obj.metadata.HasField("deletionTimestamp")
        ]

    def _kind_changed(self, kind: Kind) -> None:
        """Queues the dependents that name owners of a custom kind, when that kind is added or removed."""
        if kind in self._caches:
            keys = list(self._with_unknown_owner.pop((kind.group, kind.kind), ()))
        else:
            self._owner_kinds.pop(kind, None)
            keys = [_key(obj) for obj in self._dependents_of_kind(kind)]
        for key in keys:
            self.queue.add(key)

    def _remote_kind_listed(self, kind: RemoteKind) -> None:
        """Queues the dependents of a remote kind's objects, which may have been deleted while not watched."""
        for obj in self._objects_in(self._caches_with_dependents(kind)):
            if (kind.group, kind.kind) in map(_group_and_kind, obj.metadata.ownerReferences):
                self.queue.add(_key(obj))

    def _objects_in(self, caches: Iterable[Informer]) -> Iterator[ApiObject]:
        """Yields the objects of these caches, and all remote objects."""
        for cache in caches:
            yield from cache.list()
        yield from self._apis.objects()

    def _cached(self, kind: Kind | RemoteKind, namespace: str, name: str) -> ApiObject | None:
        if isinstance(kind, RemoteKind):
            return self._apis.get(kind, namespace, name)
        return self._caches[kind].get(namespace, name) if kind in self._caches else None

    def _store_for(self, kind: Kind | RemoteKind) -> Any:
        """Returns the `ObjectStore`, or a remote kind's client. Both have `get`, `mutate` and `delete`."""
        return self._apis.client if isinstance(kind, RemoteKind) else self._objects

    def _kind_named(self, reference: meta.OwnerReference) -> Kind | RemoteKind | None:
        """Returns the kind that an owner reference names, or None if no such kind is known."""
        if self._apis.serves(reference.apiVersion):
            return self._apis.kind_named(*_group_and_kind(reference))
        kinds = self._objects.kinds
        if (resource := kinds.named(reference.apiVersion, reference.kind)) is not None:
            return resource.stored
        # The reference may name a version of a custom kind that is no longer served.
        kind = kinds.in_group(*_group_and_kind(reference))
        if kind is None:
            return self._apis.kind_named(*_group_and_kind(reference))
        # A built-in kind with an apiVersion that is not served counts as unknown.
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
            # There is nothing to do: if one of the owners is deleted, that event will queue this object.
            return
        references = metadata.ownerReferences[:]
        if references and not isinstance(new, RemoteObject):
            self._owner_kinds.setdefault(kind_of(new), set()).update(map(_group_and_kind, references))
        if self._may_need_work(new):
            self.queue.add(_key(new))
        if old is not None and not has_same_owners:
            self._forget_unknown_owners(old)
            self._queue_waiting_owners(old)

    def _removed(self, obj: ApiObject) -> None:
        uid = obj.metadata.uid
        if (count := self._count_dependents(uid)) > _DEPENDENTS_PER_HANDLER_MAX:
            # A worker queues them, because it can yield to the event loop in between.
            self.queue.add((_REMOVED_OWNER, "", uid))
        elif count:
            for dependent in self._dependents(uid):
                self.queue.add(_key(dependent))
        self._forget_unknown_owners(obj)
        self._queue_waiting_owners(obj)

    def _forget_unknown_owners(self, obj: ApiObject) -> None:
        """Removes an object from the dependents that name owners of unknown kinds."""
        if not self._with_unknown_owner:
            return
        for name in map(_group_and_kind, obj.metadata.ownerReferences):
            waiting = self._with_unknown_owner.get(name, {})
            waiting.pop(_key(obj), None)
            if not waiting:
                self._with_unknown_owner.pop(name, None)

    def _queue_waiting_owners(self, dependent: ApiObject) -> None:
        """Queues a dependent's owners that are waiting for their dependents, since none may be left now."""
        for reference in dependent.metadata.ownerReferences[:]:
            owner = self._cached_owner(dependent, reference)
            if owner is not None and awaits_dependents(owner.metadata):
                self.queue.add(_key(owner))

    def _caches_with_dependents(self, owner: Kind | RemoteKind | None = None) -> list[Informer]:
        """Returns the caches that may have dependents of owners of one kind, or with None of any kind."""
        return [
            self._caches[kind]
            for kind, owners in self._owner_kinds.items()
            if kind in self._caches and (owner is None or (owner.group, owner.kind) in owners)
        ]

    def _dependents(self, uid: str) -> list[ApiObject]:
        local = [obj for cache in self._caches_with_dependents() for obj in cache.by_index(BY_OWNER, uid)]
        return local + self._apis.dependents(uid)

    def _count_dependents(self, uid: str) -> int:
        local = sum(cache.count_by_index(BY_OWNER, uid) for cache in self._caches_with_dependents())
        return local + len(self._apis.dependents(uid))

    def _cached_owner(self, obj: ApiObject, reference: meta.OwnerReference) -> ApiObject | None:
        kind = self._kind_named(reference)
        if kind is None:
            return None
        owner = self._cached(kind, obj.metadata.namespace if kind.namespaced else "", reference.name)
        return owner if owner is not None and owner.metadata.uid == reference.uid else None

    def _cached_state(self, obj: ApiObject, reference: meta.OwnerReference) -> OwnerState:
        """Returns an owner's state from the caches. They may lag, so only the store can confirm ABSENT."""
        owner = self._cached_owner(obj, reference)
        return OwnerState.ABSENT if owner is None else garbage_collector.state_of(owner)

    async def _confirmed_state(self, obj: ApiObject, reference: meta.OwnerReference) -> OwnerState:
        """Returns an owner's state, and confirms an absence with the store. In doubt the owner is PRESENT."""
        state = self._cached_state(obj, reference)
        if state is not OwnerState.ABSENT:
            return state
        kind = self._kind_named(reference)
        if kind is None:
            # No such kind exists in the cluster, or this process has not seen its definition yet.
            self._with_unknown_owner.setdefault(_group_and_kind(reference), {})[_key(obj)] = None
            return OwnerState.PRESENT
        if kind.namespaced and not obj.metadata.namespace:
            # A cluster-scoped object cannot have a namespaced owner: there is no namespace to look in.
            return OwnerState.PRESENT
        cache = None if isinstance(kind, RemoteKind) else self._caches.get(kind)
        if cache is not None and not cache.synced.is_set():
            # If the owner is deleted before this cache's initial list, no deletion event will ever queue the
            # dependent. So check it again soon.
            self.queue.add_after(_key(obj), _UNSYNCED_RETRY_SECONDS)
        try:
            live = await self._store_for(kind).get(
                kind, obj.metadata.namespace if kind.namespaced else "", reference.name
            )
        except NotFound:
            return OwnerState.ABSENT
        return garbage_collector.state_of(live) if live.metadata.uid == reference.uid else OwnerState.ABSENT

    async def reconcile(self, key: ObjectKey) -> ReconcileResult:
        """Treats an object as an owner if its deletion waits for its dependents, else as a dependent."""
        if key[0] is _REMOVED_OWNER:
            _, _, owner_uid = key
            for cache in self._caches_with_dependents():
                async for dependent in cache.iterate_by_index(BY_OWNER, owner_uid):
                    self.queue.add(_key(dependent))
            for dependent in self._apis.dependents(owner_uid):
                self.queue.add(_key(dependent))
            return DONE
        obj = self._cached(*key)
        if obj is None:
            return DONE
        if awaits_dependents(obj.metadata):
            await self._reconcile_owner(obj)
            # Each deletion of a dependent queues the owner again, and each such reconcile reads all remaining
            # dependents. To avoid quadratic work, the pause before the next one grows with their number.
            return ReconcileResult(cooldown_ns=cooldown_ns_for(self._count_dependents(obj.metadata.uid)))
        owners = {
            reference.uid: await self._confirmed_state(obj, reference)
            for reference in obj.metadata.ownerReferences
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
            # Before the finalizer is removed, all caches must catch up. Otherwise a dependent that they do
            # not show yet would later be deleted instead of orphaned. Wait first for `defined`, the cache of
            # CustomResourceDefinitions, because a new custom kind gets its cache only once it appears there.
            await self._objects.crd_cache.catch_up()
            if isinstance(obj, RemoteObject):
                # A remote object's resourceVersion is not a revision of the cluster's database. Get the
                # database's current revision from a list request, for which any kind would do.
                revision = (await self._objects.list(API_SERVICE, limit=1)).revision
            else:
                revision = int(obj.metadata.resourceVersion)
            caches = tuple(self._caches.values())
            waits = [partial(cache.wait_revision, revision) for cache in caches]
            await run_in_batches(waits, limit=len(waits))
            plan = self._plan_owner(obj)
        orphans = [each for each in plan.orphan if not isinstance(each, RemoteObject)]
        if plan.finish == FINALIZER_ORPHAN:
            # Remote dependents are listed from their servers, because there is no revision to wait for.
            orphans += await self._apis.fetch_dependents(obj.metadata)
        await run_in_batches(
            [partial(self._remove_owner, dependent, obj.metadata.uid) for dependent in orphans]
        )
        for dependent in plan.queue:
            self.queue.add(_key(dependent))
        if plan.finish:
            await self._mutate(obj, partial(drop_finalizer, plan.finish))

    def _plan_owner(self, obj: ApiObject) -> garbage_collector.OwnerPlan:
        dependents = self._dependents(obj.metadata.uid)
        return garbage_collector.plan_owner(obj, dependents, dependents_of=self._dependents)

    async def _remove_owner(self, obj: ApiObject, owner_uid: str) -> None:
        await self._mutate(obj, lambda live: remove_owner(live.metadata, owner_uid))

    async def _mutate(self, obj: ApiObject, change: Callable[[ApiObject], bool]) -> None:
        """Applies `change` to the stored object. Does nothing if it is gone or has been replaced."""
        kind, namespace, name = _key(obj)
        await unless_gone(self._store_for(kind).mutate(kind, namespace, name, change, uid=obj.metadata.uid))

    async def _delete(self, obj: ApiObject, policy: str) -> None:
        """Deletes an object unless it has changed since it was read: it may have gained an owner."""
        options = delete_options(obj, unchanged=True)
        options.propagationPolicy = policy
        kind, namespace, name = _key(obj)
        log.info("collecting", kind=kind.kind, object=name, policy=policy)
        await self._store_for(kind).delete(kind, namespace, name, options)
