"""The controllers of CustomResourceDefinitions: one gives them their names, one cleans up after them.

Every master serves a kind once its definition is Established: see `orchestra.store.objects.defined_kinds`.
"""

import asyncio
from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, Conflict
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.custom_resources.plans import claims_of, settled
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
from orchestra.store.objects.authors import EXEMPT, writing_as

_BY_NAME: Final = "name"
_BY_CONFLICT: Final = "conflict"
# A deleted definition waits this long for the garbage collector, which cannot tell later that the owners of a
# kind are gone.
COLLECTING_NS: Final = 30 * NS_PER_SECOND
_COLLECTING_RECHECK_NS: Final = NS_PER_SECOND // 5
_RECHECK_NS: Final = 30 * NS_PER_SECOND
_COOLDOWN_NS: Final = NS_PER_SECOND // 5
_IN_PROGRESS: Final = Condition(
    TERMINATING, True, "InstanceDeletionInProgress", "CustomResource deletion is in progress"
)
_COMPLETED: Final = Condition(TERMINATING, False, "InstanceDeletionCompleted", "removed all instances")
_NEVER_ESTABLISHED: Final = Condition(
    TERMINATING, False, "NeverEstablished", "resource was never established"
)


def _conflicting_in(definition: apiextensions.CustomResourceDefinition) -> list[str]:
    is_refused = bool(definition.status.conditions) and not is_condition_true(definition, NAMES_ACCEPTED)
    return [definition.spec.group] * is_refused


class DefinitionsReconciler:
    """Accepts the names of definitions and establishes them, in one write."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._clock = context.clock
        # The names of a group are given out one definition at a time.
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._definitions = context.informers.of(CUSTOM_RESOURCE_DEFINITION)
        self._definitions.add_index(_BY_NAME, claims_of)
        self._definitions.add_index(_BY_CONFLICT, _conflicting_in)
        self._definitions.subscribe(self._changed)
        self.informers = (self._definitions,)

    def all_keys(self) -> list[str]:
        """Every definition, the oldest first."""
        found = sorted(self._definitions.list(), key=lambda each: each.metadata.creationTimestamp.seconds)
        return [each.metadata.name for each in found]

    def _changed(
        self,
        old: apiextensions.CustomResourceDefinition | None,
        new: apiextensions.CustomResourceDefinition | None,
    ) -> None:
        if new is not None:
            self.queue.add(new.metadata.name)
        if old is not None and (new is None or not set(claims_of(old)) <= set(claims_of(new))):
            for waiting in self._definitions.by_index(_BY_CONFLICT, old.spec.group):
                self.queue.add(waiting.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes the definition's status if it has to change."""
        if self._due(key) is None:
            return DONE
        async with self._turns.setdefault(key.partition(".")[2], asyncio.Lock()):
            # The names that earlier writes have given count, also if their outcome was never reported.
            await self._definitions.wait_revision(await self._objects.newest_revision())
            if (due := self._due(key)) is None:
                return DONE
            definition, status = due

            def change(live: apiextensions.CustomResourceDefinition) -> None:
                if live.metadata.resourceVersion != definition.metadata.resourceVersion:
                    raise Conflict(f'the CustomResourceDefinition "{key}" has changed since it was read')
                live.status.CopyFrom(status)

            await self._objects.mutate(CUSTOM_RESOURCE_DEFINITION, "", key, change, subresource="status")
        return DONE

    def _due(
        self, name: str
    ) -> tuple[apiextensions.CustomResourceDefinition, apiextensions.CustomResourceDefinitionStatus] | None:
        """A cached definition and its next status, None if it needs no other."""
        if (definition := self._definitions.get("", name)) is None:
            return None
        status = settled(definition, self._is_claimed, self._clock.wall_ns()).status
        return None if status == definition.status else (definition, status)

    def _is_claimed(self, claim: str) -> bool:
        return bool(self._definitions.by_index(_BY_NAME, claim))


class CleanupReconciler:
    """Deletes the objects of a deleted definition's kind, and then lets the definition go.

    No object can appear meanwhile: each create has the definition as a premise of its transaction.
    is_collecting: whether the garbage collector still has dependents of owners of a kind.
    """

    def __init__(self, context: ControllerContext, is_collecting: Callable[[Kind], bool]) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._is_collecting = is_collecting
        # Since when the kind of each deleted definition has been without objects, on the monotonic clock.
        self._empty_since: dict[str, int] = {}
        self._definitions = context.informers.of(CUSTOM_RESOURCE_DEFINITION)
        self._definitions.subscribe(self._changed)
        context.informers.subscribe_all(lambda kind: not kind.is_built_in, self._object_changed)
        self.informers = (self._definitions,)

    def all_keys(self) -> list[str]:
        """Every definition that waits for its objects."""
        return [each.metadata.name for each in self._definitions.list() if _is_ending(each)]

    def _changed(
        self,
        old: apiextensions.CustomResourceDefinition | None,
        new: apiextensions.CustomResourceDefinition | None,
    ) -> None:
        if new is not None and _is_ending(new):
            if not _is_ending(old):
                self.queue.add(new.metadata.name)
        elif old is not None:
            self._empty_since.pop(old.metadata.name, None)

    def _object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if (
            new is None
            and old is not None
            and _is_ending(self._definitions.get("", name := kind_of(old).resource))
        ):
            self.queue.add(name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of the deletion. It reads the store: caches may not show the newest objects."""
        definition = self._definitions.get("", key)
        if definition is None or not _is_ending(definition):
            return DONE
        await self._objects.defined.catch_up()
        kind = self._objects.defined.kind_of(definition)
        if kind is not None:
            if await self._has_objects(kind) and not await self._delete_objects(definition, kind):
                # The removal of an object queues the definition, unless the kind's cache has missed it.
                return ReconcileResult(_RECHECK_NS, _COOLDOWN_NS)
            now_ns = self._clock.monotonic_ns()
            if now_ns - self._empty_since.setdefault(key, now_ns) < COLLECTING_NS and self._is_collecting(
                kind
            ):
                return ReconcileResult(_COLLECTING_RECHECK_NS)
        if len(definition.metadata.finalizers) > 1:
            # Otherwise nothing would see the condition, and the write of a large definition costs much.
            await self._report(definition, _NEVER_ESTABLISHED if kind is None else _COMPLETED)
        await remove_finalizer(self._objects, definition, CLEANUP_FINALIZER)
        return DONE

    async def _has_objects(self, kind: Kind) -> bool:
        return bool((await self._objects.list_encoded(kind, limit=1)).items)

    async def _delete_objects(self, definition: apiextensions.CustomResourceDefinition, kind: Kind) -> bool:
        """Returns whether all are gone."""
        try:
            # As in Kubernetes. The operator behind a webhook is often uninstalled before its definitions.
            with writing_as(EXEMPT):
                await self._objects.delete_collection(kind)
        except ApiError as error:
            why = f"could not issue all deletes: {error.message}"
            await self._report(definition, Condition(TERMINATING, True, "InstanceDeletionFailed", why))
            raise
        if not await self._has_objects(kind):
            return True
        await self._report(definition, _IN_PROGRESS)
        return False

    async def _report(self, definition: apiextensions.CustomResourceDefinition, condition: Condition) -> None:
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


def _is_ending(definition: apiextensions.CustomResourceDefinition | None) -> bool:
    return (
        definition is not None
        and definition.metadata.HasField("deletionTimestamp")
        and CLEANUP_FINALIZER in definition.metadata.finalizers
    )
