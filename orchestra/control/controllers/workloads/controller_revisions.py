"""Keeps the ControllerRevisions of StatefulSets and DaemonSets."""

from collections.abc import Container, Sequence

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans.controller_revisions import present, surplus
from orchestra.objects.kinds import CONTROLLER_REVISION, Kind
from orchestra.objects.workloads.controller_revisions import oldest_first
from orchestra.pb import apps


class History:
    """The revisions of the workloads of one kind."""

    def __init__(
        self,
        context: ControllerContext,
        kind: Kind[apps.StatefulSet | apps.DaemonSet],
        queue: WorkQueue[Key],
        writes: OwnWrites[Key],
    ) -> None:
        self._writes = writes
        self._dependents = Dependents(context, kind, CONTROLLER_REVISION, queue, writes)
        # The informer of revisions. The controller lists it among its informers, and passes it to `seen()`.
        self.cache = self._dependents.cache

    async def ensure(self, owner: apps.StatefulSet | apps.DaemonSet) -> list[apps.ControllerRevision]:
        """Makes sure that the owner's template has the newest revision, and returns all, oldest first.

        That revision is found, renumbered or created. Nothing is written for an owner that is being deleted.

        Raises: Conflict or AlreadyExists when the cache is behind.
        """
        key = key_of(owner)
        claimed = plan_ownership(owner, self._dependents.of(owner))
        await self._dependents.claim(owner, claimed)
        history = oldest_first(claimed.owned)
        newest = present(owner, history, lambda name: self.cache.get(key[0], name) is not None)
        if newest not in history[-1:] and not owner.metadata.HasField("deletionTimestamp"):
            write = self._writes.update if newest.metadata.uid else self._writes.create
            newest = await write(key, newest)
        return [*(r for r in history if r.metadata.name != newest.metadata.name), newest]

    async def truncate(
        self,
        owner: apps.StatefulSet | apps.DaemonSet,
        history: Sequence[apps.ControllerRevision],
        in_use: Container[str],
    ) -> None:
        """Deletes old revisions beyond spec.revisionHistoryLimit.

        `history` is the result of `ensure`. `in_use` has the names or hashes of the revisions that pods have
        or may get.
        """
        for revision in surplus(history, in_use, owner.spec.revisionHistoryLimit):
            await unless_gone(self._writes.delete(key_of(owner), revision, unchanged=True))
