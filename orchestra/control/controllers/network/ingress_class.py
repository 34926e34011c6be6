"""Keeps the IngressClass `orchestra`, which is the default class while no other one is."""

import contextlib
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import INGRESS_CLASS
from orchestra.objects.network import ingress_classes as classes
from orchestra.pb import meta, networking

_BUILT_IN: Final = networking.IngressClass(
    metadata=meta.ObjectMeta(name=classes.OWN_CLASS),
    spec=networking.IngressClassSpec(controller=classes.CONTROLLER),
)


class IngressClassReconciler:
    """Creates the class when it is missing. A user's "false" in its default annotation stays."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._classes = context.informers.of(INGRESS_CLASS)
        self._classes.subscribe(lambda old, new: self.queue.add(classes.OWN_CLASS))
        self.informers = (self._classes,)

    def all_keys(self) -> list[str]:
        """The name of the class."""
        return [classes.OWN_CLASS]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the class, or gives or takes its default annotation."""
        found = self._classes.get("", key)
        wanted = copy_of(_BUILT_IN if found is None else found)
        if wanted.spec.controller != classes.CONTROLLER:
            return DONE
        has_rival = any(classes.is_default(each) for each in self._classes.list() if each is not found)
        if not has_rival and classes.is_served(wanted):
            wanted.metadata.annotations.setdefault(classes.DEFAULT_ANNOTATION, "true")
        elif classes.is_default(wanted):
            del wanted.metadata.annotations[classes.DEFAULT_ANNOTATION]
        if found is None:
            with contextlib.suppress(AlreadyExists):
                await self._objects.create(wanted)
        elif wanted != found:
            await self._objects.update(wanted)
        return DONE
