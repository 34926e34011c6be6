"""The role controller: keeps the default roles and bindings, and fills aggregated ClusterRoles."""

import contextlib
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists, Conflict, NotFound
from orchestra.control.controllers.auth.plans.roles import plan, plan_in_namespace
from orchestra.control.controllers.framework.contract import (
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.writes import run_in_batches
from orchestra.objects.kinds import CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ApiObject
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE
from orchestra.store.informer import latest

# The only key: any role may be part of any other.
_ALL = "all"


class RolesReconciler:
    """Reconciles all ClusterRoles and ClusterRoleBindings together, and the default Roles."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self.informers = (
            context.informers.of(CLUSTER_ROLE),
            context.informers.of(CLUSTER_ROLE_BINDING),
            context.informers.of(ROLE),
        )
        for informer in self.informers:
            informer.subscribe(self._changed)

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if latest(old, new).metadata.namespace in ("", SYSTEM_NAMESPACE):
            self.queue.add(_ALL)

    def all_keys(self) -> list[str]:
        """The only key."""
        return [_ALL]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Writes what differs from the plan."""
        roles, bindings, local = self.informers
        planned = *plan(roles.list(), bindings.list()), *plan_in_namespace(local.list(SYSTEM_NAMESPACE))
        await run_in_batches([partial(self._write, obj) for obj in planned])
        return ReconcileResult(cooldown_ns=cooldown_ns_for(len(roles)))

    async def _write(self, obj: ApiObject) -> None:
        write = self._objects.update if obj.metadata.resourceVersion else self._objects.create
        # The cache is behind. The change that it has missed queues the key again.
        with contextlib.suppress(AlreadyExists, Conflict, NotFound):
            await write(obj)
