"""Helpers with which controllers write objects.

Controllers read from the informers' caches, which lag behind the store. `OwnWrites` lets the next reconcile
of a work queue key wait until the caches show the writes of the previous reconcile.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable
from functools import partial
from typing import Generic, TypeVar

from google.protobuf.message import Message

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.verbs.evicting import EvictionCause
from orchestra.base.errors import Conflict, Forbidden, NotFound, PreconditionFailed
from orchestra.control.controllers.plans.job_tracking import has_ended
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.informers import Informer
from orchestra.objects.kinds import JOB, POD, REPLICATION_CONTROLLER, ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.kinds.families import ObjectWithStatus
from orchestra.objects.pods.fencing import default_grace_seconds
from orchestra.objects.policies.budgets import mark_disrupted
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core, meta

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")

CONCURRENT_WRITES = 16


class OwnWrites(Generic[K]):
    """Writes objects for one controller, and remembers each write's revision under the key being reconciled.

    A reconcile that begins with `wait_until_cached` sees what earlier reconciles of its key have created and
    deleted, and so does not repeat that. Kubernetes has ControllerExpectations for this purpose.

    Updates and deletions check the uid, so they fail if the object was deleted and created again.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        # For each key and each kind, the highest store revision that was written and not yet awaited.
        self._revisions: dict[K, dict[Kind, int]] = {}

    async def wait_until_cached(self, key: K, *informers: Informer) -> None:
        """Waits until the given caches show all writes that were made for the key.

        Raises: DeadlineExceeded.
        """
        revisions = self._revisions.get(key)
        if not revisions:
            return
        for informer in informers:
            await informer.wait_revision(revisions.get(informer.kind, 0))
        self._revisions.pop(key, None)

    def expect(self, key: K, obj: ObjectT) -> ObjectT:
        """Makes `wait_until_cached` also wait for this version of an object. Returns the object."""
        revisions = self._revisions.setdefault(key, {})
        kind = kind_of(obj)
        revisions[kind] = max(revisions.get(kind, 0), int(obj.metadata.resourceVersion or 0))
        return obj

    async def create(self, key: K, obj: ObjectT, made_from: ApiObject | None = None) -> ObjectT:
        """Creates an object. `WriteOptions` explains `made_from`. Raises as `ObjectStore.create` does."""
        created = await self._objects.create(obj, write_options=WriteOptions(made_from=made_from))
        return self.expect(key, created)

    async def update(self, key: K, obj: ObjectT, subresource: str = "") -> ObjectT:
        """Writes the caller's edited copy of an object. Raises the errors of `ObjectStore.update`."""
        return self.expect(key, await self._objects.update(obj, subresource=subresource))

    async def mutate(
        self,
        key: K,
        obj: ObjectT,
        change: Callable[[ObjectT], bool | None],
        *,
        subresource: str = "",
    ) -> ObjectT:
        """Calls `change` to edit the latest version of an object, and writes the result.

        If `change` returns False, nothing is written. Raises the errors of `ObjectStore.mutate`.
        """
        metadata = obj.metadata
        return self.expect(
            key,
            await self._objects.mutate(
                kind_of(obj),
                metadata.namespace,
                metadata.name,
                change,
                subresource=subresource,
                uid=metadata.uid,
            ),
        )

    async def write_status(self, key: K, obj: ObjectWithStatus, status: Message) -> None:
        """Replaces the status of an object, unless the object is gone.

        The spec may have changed since `obj` was read. Clients can tell that from status.observedGeneration.

        Raises: Conflict if the stored status is no longer that of `obj`.
        """

        def change(live: ObjectWithStatus) -> bool:
            if live.status != obj.status:
                name = f'{kind_of(obj).resource} "{obj.metadata.name}"'
                raise Conflict(f"the status of {name} has changed since it was read")
            live.status.CopyFrom(status)
            return True

        try:
            await self.mutate(key, obj, change, subresource="status")
        except NotFound:
            return

    async def delete(
        self, key: K, obj: ObjectT, *, grace_seconds: int | None = None, unchanged: bool = False
    ) -> tuple[ObjectT, bool]:
        """Deletes an object. Returns its last state, and whether it has already been removed from the store.

        With `grace_seconds` None, the default applies, such as a pod's terminationGracePeriodSeconds. With
        `unchanged`, the object is deleted only if it still has the resourceVersion of `obj`.

        Raises: NotFound, PreconditionFailed.
        """
        options = delete_options(obj, unchanged=unchanged)
        if grace_seconds is not None:
            options.gracePeriodSeconds = grace_seconds
        metadata = obj.metadata
        last, removed = await self._objects.delete(kind_of(obj), metadata.namespace, metadata.name, options)
        return self.expect(key, last), removed

    async def disrupt(
        self, key: K, pod: core.Pod, reason: str, message: str, *, grace_seconds: int | None = None
    ) -> tuple[core.Pod, bool]:
        """Deletes a pod as `delete` does, with the condition DisruptionTarget. Budgets do not apply."""
        if is_deleting(pod) or 0 in (grace_seconds, default_grace_seconds(pod)):
            await record_disruption(self._objects, pod, reason, message)
            return await self.delete(key, pod, grace_seconds=grace_seconds)
        # In one transaction, so that a pod whose deletion fails is not left with the condition.
        options = delete_options(pod)
        if grace_seconds is not None:
            options.gracePeriodSeconds = grace_seconds
        cause = EvictionCause(reason, message, overrides_budgets=True, is_delete=True)
        last, removed = await self._objects.evict(pod.metadata.namespace, pod.metadata.name, options, cause)
        return self.expect(key, last), removed


def delete_options(obj: ApiObject, *, unchanged: bool = False) -> meta.DeleteOptions:
    """Returns delete options that require the uid of `obj`, and with `unchanged` also its resourceVersion.

    The object's dependents are deleted too.
    """
    preconditions = meta.Preconditions(uid=obj.metadata.uid)
    if unchanged:
        preconditions.resourceVersion = obj.metadata.resourceVersion
    options = meta.DeleteOptions(preconditions=preconditions)
    # Only these two kinds orphan their dependents by default.
    if isinstance(obj, JOB.message | REPLICATION_CONTROLLER.message):
        options.propagationPolicy = "Background"
    return options


async def unless_gone(write: Awaitable[T]) -> T | None:
    """Awaits a write. Returns None if the object is gone, or if a precondition such as its uid has failed."""
    try:
        return await write
    except (NotFound, PreconditionFailed):
        return None


async def remove_finalizer(objects: ObjectStore, obj: ApiObject, finalizer: str) -> None:
    """Removes a finalizer from a stored object, unless the object is gone."""
    metadata = obj.metadata
    change = partial(drop_finalizer, finalizer)
    await unless_gone(
        objects.mutate(kind_of(obj), metadata.namespace, metadata.name, change, uid=metadata.uid)
    )


def drop_finalizer(finalizer: str, live: ApiObject) -> bool:
    """Removes a finalizer in place, and returns whether the object had it."""
    if finalizer not in live.metadata.finalizers:
        return False
    live.metadata.finalizers.remove(finalizer)
    return True


async def record_disruption(
    objects: ObjectStore, pod: core.Pod, reason: str, message: str, *, fails: bool = False
) -> None:
    """Writes the condition DisruptionTarget before a pod is removed, so that watches see it.

    With `fails`, the pod's phase becomes Failed too.
    """

    def change(live: core.Pod) -> bool:
        if has_ended(live):
            return False
        mark_disrupted(live, reason, message, objects.clock.wall_ns())
        if fails:
            live.status.phase = "Failed"
        return True

    # The conditions of a silent original show its fate already, and a lost site has thousands of them.
    if has_ended(pod) or (is_silent_original(pod) and not pod.metadata.finalizers):
        return
    metadata = pod.metadata
    await unless_gone(
        objects.mutate(POD, metadata.namespace, metadata.name, change, subresource="status", uid=metadata.uid)
    )


def is_namespace_terminating(error: BaseException) -> bool:
    """Whether a create failed because its namespace is being deleted, so that a retry makes no sense."""
    return isinstance(error, Forbidden) and "being terminated" in error.message


async def run_in_batches(
    writes: Iterable[Callable[[], Awaitable[T]]], limit: int = CONCURRENT_WRITES
) -> list[T]:
    """Runs writes concurrently in batches of `limit`, and returns their results in order.

    If a write fails, the rest of its batch still finishes. Then the first error is raised, and no further
    batch is started.
    """
    pending = list(writes)
    done: list[T] = []
    for start in range(0, len(pending), limit):
        if start:
            await yield_if_due()
        results = await asyncio.gather(
            *(write() for write in pending[start : start + limit]), return_exceptions=True
        )
        for result in results:
            if isinstance(result, BaseException):
                raise result
            done.append(result)
    return done
