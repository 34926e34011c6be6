"""The RBAC controller: maintains the default roles and bindings, and the rules of aggregated ClusterRoles.

It combines Kubernetes' reconciliation of the bootstrap policy with its ClusterRole aggregation controller.
"""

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
from orchestra.informers import latest
from orchestra.objects.kinds import CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ApiObject
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

# The only queue key. All roles are reconciled together, because any ClusterRole may aggregate any other.
_ALL = "all"


class RolesReconciler:
    """Reconciles all ClusterRoles and ClusterRoleBindings together, and the default Roles."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self.informers = (
            context.informers.of(CLUSTER_ROLE),
            context.informers.of(CLUSTER_ROLE_BINDING),
            context.informers.of(ROLE),
        )
        for informer in self.informers:
            informer.subscribe(self._changed)

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        # The default Roles are all in SYSTEM_NAMESPACE (kube-system), so Roles in other namespaces do not
        # matter.
        if latest(old, new).metadata.namespace in ("", SYSTEM_NAMESPACE):
            self.queue.add(_ALL)

    def all_keys(self) -> list[str]:
        return [_ALL]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates or updates each role and binding that differs from its desired state."""
        cluster_roles, bindings, roles = self.informers
        cluster_wide_to_write = list(plan(cluster_roles.list(), bindings.list()))
        system_roles_to_write = plan_in_namespace(roles.list(SYSTEM_NAMESPACE))
        planned = (*cluster_wide_to_write, *system_roles_to_write)
        await run_in_batches([partial(self._write, obj) for obj in planned])
        # The cooldown lets the next reconcile handle several changes together.
        return ReconcileResult(cooldown_ns=cooldown_ns_for(len(cluster_roles)))

    async def _write(self, obj: ApiObject) -> None:
        write = self._objects.update if obj.metadata.resourceVersion else self._objects.create
        # These errors mean that the cache is stale. When the missing change arrives, it queues the key again.
        with contextlib.suppress(AlreadyExists, Conflict, NotFound):
            await write(obj)
