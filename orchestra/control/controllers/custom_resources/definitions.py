"""The two controllers of CustomResourceDefinitions, which this module calls definitions.

`DefinitionsReconciler` combines Kubernetes' naming and establishing controllers. `CleanupReconciler` is its
CRD finalizer. Every master serves a custom kind once the definition is Established. The queue keys of both
reconcilers are the definitions' `metadata.name`.
"""

import asyncio
from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import ApiError, Conflict
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.custom_resources.plans import accepted_name_keys, with_desired_status
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import remove_finalizer, unless_gone
from orchestra.objects.copying import copy_of
from orchestra.objects.definition_status import (
    CLEANUP_FINALIZER,
    NAMES_ACCEPTED,
    TERMINATING,
    Condition,
    is_condition_true,
    set_condition,
)
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ApiObject, Kind, kind_of
from orchestra.pb import apiextensions

# The index of definitions by the name keys that they hold.
_BY_NAME_KEY: Final = "name"
# The index, by API group, of the definitions that were refused a name because another definition holds it.
_BY_CONFLICT: Final = "conflict"
# A deleted definition waits at most this long for the garbage collector to handle the dependents of its
# custom objects. The collector looks up a dependent's owner first, which it cannot do without the definition.
_GARBAGE_COLLECTION_WAIT_NS: Final = 30 * NS_PER_SECOND
_GARBAGE_COLLECTION_POLL_NS: Final = NS_PER_SECOND // 5
# While custom objects remain, the longest and the shortest time between two reconciles of their definition.
_RECHECK_NS: Final = 30 * NS_PER_SECOND
_COOLDOWN_NS: Final = NS_PER_SECOND // 5
_IN_PROGRESS: Final = Condition(
    TERMINATING, True, "InstanceDeletionInProgress", "CustomResource deletion is in progress"
)
_COMPLETED: Final = Condition(TERMINATING, False, "InstanceDeletionCompleted", "removed all instances")
_NEVER_ESTABLISHED: Final = Condition(
    TERMINATING, False, "NeverEstablished", "resource was never established"
)


def _group_if_refused(definition: apiextensions.CustomResourceDefinition) -> list[str]:
    is_refused = bool(definition.status.conditions) and not is_condition_true(definition, NAMES_ACCEPTED)
    return [definition.spec.group] if is_refused else []


class DefinitionsReconciler:
    """Accepts the names that a definition requests and marks it Established, in one write."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        # A lock for each API group, so that two definitions never get the same name concurrently.
        self._group_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._definitions = context.informers.of(CUSTOM_RESOURCE_DEFINITION)
        self._definitions.add_index(_BY_NAME_KEY, accepted_name_keys)
        self._definitions.add_index(_BY_CONFLICT, _group_if_refused)
        self._definitions.subscribe(self._changed)
        self.informers = (self._definitions,)

    def all_keys(self) -> list[str]:
        """Returns the keys of all definitions, oldest first, so that the oldest wins a conflict."""
        found = sorted(self._definitions.list(), key=lambda each: each.metadata.creationTimestamp.seconds)
        return [each.metadata.name for each in found]

    def _changed(
        self,
        old: apiextensions.CustomResourceDefinition | None,
        new: apiextensions.CustomResourceDefinition | None,
    ) -> None:
        if new is not None:
            self.queue.add(new.metadata.name)
        if old is not None and (
            new is None or not set(accepted_name_keys(old)) <= set(accepted_name_keys(new))
        ):
            # A name has become free, and a definition that was refused may get it now.
            for waiting in self._definitions.by_index(_BY_CONFLICT, old.spec.group):
                self.queue.add(waiting.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes the definition's status if it has to change."""
        if self._status_update(key) is None:
            return DONE
        # A definition's `metadata.name` is PLURAL.GROUP.
        group = key.partition(".")[2]
        async with self._group_locks.setdefault(group, asyncio.Lock()):
            # The cache must show all names that earlier writes have assigned, including writes that failed
            # with an unknown outcome.
            await self._definitions.wait_revision(await self._objects.newest_revision())
            if (update := self._status_update(key)) is None:
                return DONE
            definition, status = update

            def change(live: apiextensions.CustomResourceDefinition) -> None:
                if live.metadata.resourceVersion != definition.metadata.resourceVersion:
                    raise Conflict(f'the CustomResourceDefinition "{key}" has changed since it was read')
                live.status.CopyFrom(status)

            await self._objects.mutate(CUSTOM_RESOURCE_DEFINITION, "", key, change, subresource="status")
        return DONE

    def _status_update(
        self, name: str
    ) -> tuple[apiextensions.CustomResourceDefinition, apiextensions.CustomResourceDefinitionStatus] | None:
        """Returns a cached definition and its desired status, or None if it is gone or has that status."""
        if (definition := self._definitions.get("", name)) is None:
            return None
        status = with_desired_status(definition, self._is_name_taken, self._clock.wall_ns()).status
        return None if status == definition.status else (definition, status)

    def _is_name_taken(self, name_key: str) -> bool:
        return bool(self._definitions.by_index(_BY_NAME_KEY, name_key))


class CleanupReconciler:
    """Deletes the custom objects of a deleted definition, and then removes the definition's finalizer.

    No new custom object can appear meanwhile. A master refuses to create one if its cache shows that the
    definition is being deleted. If the cache lags, the create still fails: the store commits it only if the
    stored definition is the same as the cached one.

    `is_collecting` returns whether the garbage collector still has to handle dependents whose owners are of a
    given kind.
    """

    def __init__(self, context: ControllerContext, is_collecting: Callable[[Kind], bool]) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._is_collecting = is_collecting
        # By the name of a deleted definition: the monotonic time since which its kind has had no objects.
        self._empty_since_ns: dict[str, int] = {}
        self._definitions = context.informers.of(CUSTOM_RESOURCE_DEFINITION)
        self._definitions.subscribe(self._changed)
        context.informers.subscribe_all(lambda kind: not kind.is_built_in, self._object_changed)
        self.informers = (self._definitions,)

    def all_keys(self) -> list[str]:
        """Returns the names of the deleted definitions that still have the cleanup finalizer."""
        return [each.metadata.name for each in self._definitions.list() if _needs_cleanup(each)]

    def _changed(
        self,
        old: apiextensions.CustomResourceDefinition | None,
        new: apiextensions.CustomResourceDefinition | None,
    ) -> None:
        if new is not None and _needs_cleanup(new):
            if not _needs_cleanup(old):
                self.queue.add(new.metadata.name)
        elif old is not None:
            self._empty_since_ns.pop(old.metadata.name, None)

    def _object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if new is None and old is not None:
            # A kind's `resource` is PLURAL.GROUP, which is also the `metadata.name` of its definition.
            definition_name = kind_of(old).resource
            if _needs_cleanup(self._definitions.get("", definition_name)):
                self.queue.add(definition_name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of a deletion. Objects are listed from the store, since a cache may lag."""
        definition = self._definitions.get("", key)
        if definition is None or not _needs_cleanup(definition):
            return DONE
        # Wait until this master's cache of defined kinds is up to date. A definition that was never
        # established has no kind.
        await self._objects.crd_cache.catch_up()
        kind = self._objects.crd_cache.kind_of(definition)
        if kind is not None:
            if await self._has_objects(kind) and not await self._delete_objects(definition, kind):
                # Each removal of an object queues the definition. The requeue is a fallback, in case the
                # kind's informer misses a removal.
                return ReconcileResult(requeue_after_ns=_RECHECK_NS, cooldown_ns=_COOLDOWN_NS)
            now_ns = self._clock.monotonic_ns()
            empty_for_ns = now_ns - self._empty_since_ns.setdefault(key, now_ns)
            if empty_for_ns < _GARBAGE_COLLECTION_WAIT_NS and self._is_collecting(kind):
                return ReconcileResult(requeue_after_ns=_GARBAGE_COLLECTION_POLL_NS)
        if len(definition.metadata.finalizers) > 1:
            # Another finalizer will keep the definition in existence, so report that the cleanup is done. If
            # there is no other, the definition is about to disappear, and nobody would read the condition.
            await self._write_condition(definition, _NEVER_ESTABLISHED if kind is None else _COMPLETED)
        await remove_finalizer(self._objects, definition, CLEANUP_FINALIZER)
        return DONE

    async def _has_objects(self, kind: Kind) -> bool:
        return bool((await self._objects.list_encoded(kind, limit=1)).items)

    async def _delete_objects(self, definition: apiextensions.CustomResourceDefinition, kind: Kind) -> bool:
        """Deletes all objects of the kind, and returns whether they are gone."""
        try:
            # These deletes bypass admission webhooks, as in Kubernetes. A webhook's server is often
            # uninstalled before the definitions, and its absence would block the deletes.
            with writing_as(EXEMPT):
                await self._objects.delete_collection(kind)
        except ApiError as error:
            why = f"could not issue all deletes: {error.message}"
            await self._write_condition(
                definition, Condition(TERMINATING, True, "InstanceDeletionFailed", why)
            )
            raise
        if not await self._has_objects(kind):
            return True
        await self._write_condition(definition, _IN_PROGRESS)
        return False

    async def _write_condition(
        self, definition: apiextensions.CustomResourceDefinition, condition: Condition
    ) -> None:
        """Sets a condition in the definition's status, unless the cached status has it already."""

        def change(live: apiextensions.CustomResourceDefinition) -> bool:
            before = copy_of(live.status)
            set_condition(live, condition, self._clock.wall_ns())
            return bool(live.status != before)

        name = definition.metadata.name
        uid = definition.metadata.uid
        if change(copy_of(definition)):
            await unless_gone(
                self._objects.mutate(
                    CUSTOM_RESOURCE_DEFINITION, "", name, change, subresource="status", uid=uid
                )
            )


def _needs_cleanup(definition: apiextensions.CustomResourceDefinition | None) -> bool:
    """Whether a definition is being deleted and still has the cleanup finalizer."""
    return (
        definition is not None
        and definition.metadata.HasField("deletionTimestamp")
        and CLEANUP_FINALIZER in definition.metadata.finalizers
    )
