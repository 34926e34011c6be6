"""Writes by controllers, which their next reconcile waits to see in the caches."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable
from functools import partial
from typing import Generic, TypeVar

from google.protobuf.message import Message

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import Conflict, Forbidden, NotFound, PreconditionFailed
from orchestra.control.controllers.plans.job_tracking import is_over, is_tracked
from orchestra.objects.kinds import POD, ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.kinds.families import ObjectWithStatus
from orchestra.objects.policies.budgets import mark_disrupted
from orchestra.pb import core, meta
from orchestra.store.informer import Informer
from orchestra.store.objects import ObjectStore

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")

CONCURRENT_WRITES = 16


class OwnWrites(Generic[K]):
    """Writes objects for one controller, and remembers the revision of each write under the reconciled key.

    seen() waits until the caches have reached these revisions. A reconcile that begins with it never creates
    or deletes twice. client-go has ControllerExpectations for this.

    No method changes another object that has replaced the given one under its name.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._revisions: dict[K, dict[Kind, int]] = {}

    async def seen(self, key: K, *informers: Informer) -> None:
        """Returns once the caches show all writes that were made for the key.

        Raises: DeadlineExceeded.
        """
        revisions = self._revisions.get(key)
        if not revisions:
            return
        for informer in informers:
            await informer.wait_revision(revisions.get(informer.kind, 0))
        self._revisions.pop(key, None)

    def expect(self, key: K, obj: ObjectT) -> ObjectT:
        """Makes seen() wait for this state of an object too, and returns the object."""
        revisions = self._revisions.setdefault(key, {})
        kind = kind_of(obj)
        revisions[kind] = max(revisions.get(kind, 0), int(obj.metadata.resourceVersion or 0))
        return obj

    async def create(self, key: K, obj: ObjectT) -> ObjectT:
        """Creates an object. Raises: what ObjectStore.create() raises."""
        return self.expect(key, await self._objects.create(obj))

    async def update(self, key: K, obj: ObjectT, subresource: str = "") -> ObjectT:
        """Replaces an object that was changed since it was read. Raises: what ObjectStore.update() raises."""
        return self.expect(key, await self._objects.update(obj, subresource=subresource))

    async def mutate(
        self,
        key: K,
        obj: ObjectT,
        change: Callable[[ObjectT], bool | None],
        *,
        subresource: str = "",
    ) -> ObjectT:
        """Applies `change` to the newest state of an object; it returns False to write nothing.

        Raises: what ObjectStore.mutate() raises.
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

        The spec may have changed meanwhile: the status has its observedGeneration.
        Raises: Conflict when the status has changed.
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
        """Deletes an object. Returns its last state, and whether it is removed already.

        grace_seconds: None for the object's own. unchanged: only if it is as it was read.
        Raises: NotFound, PreconditionFailed.
        """
        options = delete_options(obj, unchanged=unchanged)
        if grace_seconds is not None:
            options.gracePeriodSeconds = grace_seconds
        metadata = obj.metadata
        last, removed = await self._objects.delete(kind_of(obj), metadata.namespace, metadata.name, options)
        return self.expect(key, last), removed


def delete_options(obj: ApiObject, *, unchanged: bool = False) -> meta.DeleteOptions:
    """Options that delete `obj` and no other object of its name; with `unchanged` only as it was read."""
    preconditions = meta.Preconditions(uid=obj.metadata.uid)
    if unchanged:
        preconditions.resourceVersion = obj.metadata.resourceVersion
    return meta.DeleteOptions(preconditions=preconditions)


async def unless_gone(write: Awaitable[T]) -> T | None:
    """The result of a write, None if the object is gone or was replaced by another of its name."""
    try:
        return await write
    except (NotFound, PreconditionFailed):
        return None


async def remove_finalizer(objects: ObjectStore, obj: ApiObject, finalizer: str) -> None:
    """Takes a finalizer off an object, unless the object is gone."""
    its = obj.metadata
    change = partial(drop_finalizer, finalizer)
    await unless_gone(objects.mutate(kind_of(obj), its.namespace, its.name, change, uid=its.uid))


def drop_finalizer(finalizer: str, live: ApiObject) -> bool:
    """Removes a finalizer in place, and returns whether the object had it."""
    if finalizer not in live.metadata.finalizers:
        return False
    live.metadata.finalizers.remove(finalizer)
    return True


async def note_disruption(objects: ObjectStore, pod: core.Pod, reason: str, message: str) -> None:
    """Sets DisruptionTarget on a pod about to be deleted, if its Job is still to judge its end."""

    def change(live: core.Pod) -> bool:
        if is_over(live):
            return False
        mark_disrupted(live, reason, message, objects.clock.wall_ns())
        return True

    if is_tracked(pod):
        its = pod.metadata
        await unless_gone(
            objects.mutate(POD, its.namespace, its.name, change, subresource="status", uid=its.uid)
        )


def is_namespace_terminating(error: BaseException) -> bool:
    """Whether a create failed because its namespace is being deleted, so that a retry makes no sense."""
    return isinstance(error, Forbidden) and "being terminated" in error.message


async def all_of(writes: Iterable[Callable[[], Awaitable[T]]], limit: int = CONCURRENT_WRITES) -> list[T]:
    """Makes writes, `limit` at a time. After a failure it starts no further ones.

    Raises: the first failure, once the writes of its batch have ended.
    """
    waiting = list(writes)
    done: list[T] = []
    for start in range(0, len(waiting), limit):
        if start:
            await yield_if_due()
        results = await asyncio.gather(
            *(write() for write in waiting[start : start + limit]), return_exceptions=True
        )
        for result in results:
            if isinstance(result, BaseException):
                raise result
            done.append(result)
    return done
