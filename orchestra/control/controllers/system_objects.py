"""The controller that creates the system namespaces and PriorityClasses, and recreates them if deleted.

Every Kubernetes cluster has these objects, and Helm charts rely on them. This controller handles the
namespaces kube-node-lease and kube-public, and the classes system-cluster-critical and system-node-critical.
The namespaces default and kube-system are created elsewhere, before the API server starts serving.
"""

import contextlib
import copy
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.admission.plugins.namespaces import PUBLIC_NAMESPACE
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.informers import Informer
from orchestra.objects.kinds import NAMESPACE, PRIORITY_CLASS, ApiObject, Kind, kind_of
from orchestra.objects.pods.admission import priorities
from orchestra.pb import core, meta

# The objects that must exist, by name.
_OBJECTS: Final[dict[str, ApiObject]] = {
    **{
        name: core.Namespace(metadata=meta.ObjectMeta(name=name))
        for name in ("kube-node-lease", PUBLIC_NAMESPACE)
    },
    **priorities.SYSTEM_CLASSES,
}


class SystemObjectsReconciler:
    """Creates the missing objects of `_OBJECTS`. The keys of its queue are the objects' names."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._caches: dict[Kind, Informer] = {
            kind: context.informers.of(kind) for kind in (NAMESPACE, PRIORITY_CLASS)
        }
        self.informers = tuple(self._caches.values())
        for informer in self.informers:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[str]:
        return list(_OBJECTS)

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if old is not None and new is None and old.metadata.name in _OBJECTS:
            self.queue.add(old.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the object if it is missing."""
        wanted = _OBJECTS[key]
        if self._caches[kind_of(wanted)].get("", key) is None:
            with contextlib.suppress(AlreadyExists):
                await self._objects.create(copy.deepcopy(wanted))
        return DONE
