"""Keeps the namespaces that every Kubernetes cluster has, and that charts and clients count on."""

import contextlib
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.contract import DONE, ControllerContext, Outcome
from orchestra.objects.kinds import NAMESPACE, ApiObject
from orchestra.pb import core, meta
from orchestra.store.objects.admission.namespaces import PUBLIC

_NAMES: Final = ("kube-node-lease", PUBLIC)


class SystemNamespacesReconciler:
    """Creates those that a master does not wait for at its start. Its keys are their names."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._namespaces = context.informers.of(NAMESPACE)
        self.informers = (self._namespaces,)
        self._namespaces.subscribe(self._changed)

    def all_keys(self) -> list[str]:
        """Every such namespace."""
        return list(_NAMES)

    def _changed(self, old: ApiObject, new: ApiObject) -> None:
        if new is None and old.metadata.name in _NAMES:
            self.queue.add(old.metadata.name)

    async def reconcile(self, key: str) -> Outcome:
        """Creates the namespace if it is missing."""
        if self._namespaces.get("", key) is None:
            with contextlib.suppress(AlreadyExists):
                await self._objects.create(core.Namespace(metadata=meta.ObjectMeta(name=key)))
        return DONE
