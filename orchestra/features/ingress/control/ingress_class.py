"""Maintains the built-in IngressClass `orchestra`, whose Ingresses the built-in proxy serves.

This class is marked as the default, unless another IngressClass is the default. A user can also disable the
built-in class with the annotation `orchestra.dev/disabled: "true"`, which removes that mark too.
"""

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
    """Creates the class if it is missing. It never overwrites a user's `is-default-class: "false"`."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._classes = context.informers.of(INGRESS_CLASS)
        self._classes.subscribe(lambda old, new: self.queue.add(classes.OWN_CLASS))
        self.informers = (self._classes,)

    def all_keys(self) -> list[str]:
        return [classes.OWN_CLASS]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the class, or adds or removes its default annotation."""
        existing = self._classes.get("", key)
        wanted = copy_of(_BUILT_IN if existing is None else existing)
        if wanted.spec.controller != classes.CONTROLLER:
            # A user has created a class of this name for another ingress controller.
            return DONE
        has_other_default = any(
            classes.is_default(each) for each in self._classes.list() if each is not existing
        )
        if not has_other_default and classes.is_served(wanted):
            wanted.metadata.annotations.setdefault(classes.DEFAULT_ANNOTATION, "true")
        elif classes.is_default(wanted):
            del wanted.metadata.annotations[classes.DEFAULT_ANNOTATION]
        if existing is None:
            with contextlib.suppress(AlreadyExists):
                await self._objects.create(wanted)
        elif wanted != existing:
            await self._objects.update(wanted)
        return DONE
