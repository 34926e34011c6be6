"""Maintains the ControllerRevisions of StatefulSets and DaemonSets.

A controller calls `ensure` at the start of a reconcile, and `truncate` at its end. The "owner" is the
workload.
"""

from collections.abc import Container, Sequence
from functools import partial

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.plans.controller_revisions import (
    match_template,
    revision_for_template,
    revisions_to_delete,
)
from orchestra.objects.kinds import CONTROLLER_REVISION, Kind
from orchestra.objects.workloads.controller_revisions import oldest_first
from orchestra.pb import apps


class RevisionHistory:
    """Creates, adopts and deletes the revisions of all workloads of one kind."""

    def __init__(
        self,
        context: ControllerContext,
        kind: Kind[apps.StatefulSet | apps.DaemonSet],
        queue: WorkQueue[Key],
        writes: OwnWrites[Key],
    ) -> None:
        self._writes = writes
        self._dependents = Dependents(context, kind, CONTROLLER_REVISION, queue, writes)
        self.cache = self._dependents.cache

    async def ensure(self, owner: apps.StatefulSet | apps.DaemonSet) -> list[apps.ControllerRevision]:
        """Ensures that the newest revision has the owner's template. Returns all revisions, oldest first.

        An older revision with that template is renumbered; otherwise a new one is created. Neither happens
        for an owner that is being deleted.

        Raises: Conflict or AlreadyExists when the cache is out of date.
        """
        key = key_of(owner)
        ownership = plan_ownership(owner, self._dependents.owned_or_adoptable(owner))
        await self._dependents.adopt_and_release(owner, ownership)
        history = oldest_first(ownership.owned)
        template = owner.spec.template
        is_large = estimate_work_bytes(template.SerializeToString()) > OFFLOAD_THRESHOLD_BYTES
        match = await compute_in_thread_if(
            is_large, partial(match_template, template, history), queue_name="encoding"
        )
        # `newest` has no uid if it has yet to be created.
        newest = revision_for_template(
            owner, history, lambda name: self.cache.get(key[0], name) is not None, match
        )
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

        `history` is the result of `ensure`. `in_use` has the revisions that must stay because pods use them.
        A StatefulSet identifies them by name, and a DaemonSet by the hash of their template.
        """
        for revision in revisions_to_delete(history, in_use, owner.spec.revisionHistoryLimit):
            await unless_gone(self._writes.delete(key_of(owner), revision, unchanged=True))
