"""The controller of API Priority and Fairness objects.

It maintains the default FlowSchemas and PriorityLevelConfigurations (*schemas* and *levels*), and the
Dangling condition of each schema, which reports whether the schema's level exists.
"""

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
    corrected_default,
    is_outdated_default,
    with_dangling_condition,
)
from orchestra.informers import Informer
from orchestra.objects.kinds import FLOW_SCHEMA, PRIORITY_LEVEL_CONFIGURATION
from orchestra.objects.kinds.families import ObjectWithSpec
from orchestra.objects.policies.flow_defaults import DEFAULT_FLOW_SCHEMAS, DEFAULT_PRIORITY_LEVELS

# The only queue key. There are few such objects, and a change of a level can affect any schema.
_ALL: Final = "all"


class FlowControlReconciler:
    """Reconciles all FlowSchemas and PriorityLevelConfigurations together."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._clock = context.clock
        self.informers = (
            context.informers.of(PRIORITY_LEVEL_CONFIGURATION),
            context.informers.of(FLOW_SCHEMA),
        )
        for informer in self.informers:
            informer.subscribe(lambda old, new: self.queue.add(_ALL))

    def all_keys(self) -> list[str]:
        return [_ALL]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Reconciles the levels before the schemas, so that no default schema refers to a missing level."""
        levels, schemas = self.informers
        for cache, defaults in ((levels, DEFAULT_PRIORITY_LEVELS), (schemas, DEFAULT_FLOW_SCHEMAS)):
            await self._writes.wait_until_cached(_ALL, *self.informers)
            names = sorted({*defaults, *(each.metadata.name for each in cache.list())})
            await run_in_batches(partial(self._reconcile_object, cache, defaults, name) for name in names)
        return ReconcileResult(cooldown_ns=cooldown_ns_for(len(schemas) + len(levels)))

    async def _reconcile_object(
        self, cache: Informer[Any], defaults: Mapping[str, ObjectWithSpec], name: str
    ) -> None:
        """Makes the next write, if any, that the level or the schema with this name needs."""
        stored = cache.get(namespace="", name=name)
        default = defaults.get(name)
        # These errors mean that the cache is stale. When the missing change arrives, it queues the key again.
        with contextlib.suppress(AlreadyExists, Conflict, NotFound, PreconditionFailed):
            if stored is None:
                if default is not None:
                    await self._writes.create(_ALL, copy.deepcopy(default))
                return
            corrected = None if default is None else corrected_default(stored, default)
            # Delete an object that is left over from an Orchestra release with other defaults.
            if default is None and is_outdated_default(stored):
                await self._writes.delete(_ALL, stored, unchanged=True)
            elif corrected is not None:
                await self._writes.update(_ALL, corrected)
            elif cache.kind is FLOW_SCHEMA:
                levels, _ = self.informers
                level = levels.get(namespace="", name=stored.spec.priorityLevelConfiguration.name)
                changed_schema = with_dangling_condition(
                    stored, has_level=level is not None, now_ns=self._clock.wall_ns()
                )
                if changed_schema is not None:
                    await self._writes.update(_ALL, changed_schema, subresource="status")
