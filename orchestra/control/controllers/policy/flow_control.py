"""Keeps the default FlowSchemas and priority levels, and tells each schema whether its level exists."""

import contextlib
import copy
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists, Conflict, NotFound, PreconditionFailed
from orchestra.control.controllers.framework.contract import (
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches
from orchestra.control.controllers.policy.plans.flow_control import (
    is_outdated_default,
    revised,
    with_dangling,
)
from orchestra.objects.kinds import FLOW_SCHEMA, PRIORITY_LEVEL_CONFIGURATION
from orchestra.objects.kinds.families import ObjectWithSpec
from orchestra.objects.policies.flow_defaults import LEVELS, SCHEMAS
from orchestra.store.informer import Informer

# The only key: there are few such objects, and a level concerns any schema.
_ALL: Final = "all"


class FlowControlReconciler:
    """Reconciles all FlowSchemas and PriorityLevelConfigurations together."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._clock = context.clock
        self.informers = (
            context.informers.of(PRIORITY_LEVEL_CONFIGURATION),
            context.informers.of(FLOW_SCHEMA),
        )
        for informer in self.informers:
            informer.subscribe(lambda old, new: self.queue.add(_ALL))

    def all_keys(self) -> list[str]:
        """The only key."""
        return [_ALL]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes the levels first, so that no default schema dangles."""
        levels, schemas = self.informers
        for cache, defaults in ((levels, LEVELS), (schemas, SCHEMAS)):
            await self._writes.wait_until_cached(_ALL, *self.informers)
            names = sorted({*defaults, *(each.metadata.name for each in cache.list())})
            await run_in_batches(partial(self._keep, cache, defaults, name) for name in names)
        return ReconcileResult(cooldown_ns=cooldown_ns_for(len(schemas) + len(levels)))

    async def _keep(self, cache: Informer[Any], defaults: Mapping[str, ObjectWithSpec], name: str) -> None:
        stored = cache.get("", name)
        default = defaults.get(name)
        # The cache is behind. The change that it has missed queues the key again.
        with contextlib.suppress(AlreadyExists, Conflict, NotFound, PreconditionFailed):
            if stored is None:
                if default is not None:
                    await self._writes.create(_ALL, copy.deepcopy(default))
            elif default is None and is_outdated_default(stored):
                await self._writes.delete(_ALL, stored, unchanged=True)
            elif default is not None and (wanted := revised(stored, default)) is not None:
                await self._writes.update(_ALL, wanted)
            elif cache.kind is FLOW_SCHEMA:
                level = self.informers[0].get("", stored.spec.priorityLevelConfiguration.name)
                if (wanted := with_dangling(stored, level is not None, self._clock.wall_ns())) is not None:
                    await self._writes.update(_ALL, wanted, "status")
