"""Creates the built-in StorageClasses `local`, `replicated` and `mirrored`, also after their deletion.

All use Orchestra's built-in provisioner, which keeps a volume in a folder on one node. With `replicated` the
volume is also copied to a second node at intervals, and with `mirrored` each write goes to a second node at
once. If the first node is lost, the copy takes over.

A class that exists is never changed, so a user's edits stay.
"""

import contextlib
from collections.abc import Mapping
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.objects import volumes
from orchestra.objects.kinds import STORAGE_CLASS
from orchestra.objects.volumes.copies import REPLICATED_CLASS, REPLICATED_PARAMETERS
from orchestra.objects.volumes.matching import default_class
from orchestra.pb import meta, storage

# The parameters of each built-in class, by its name.
BUILT_IN: Final[Mapping[str, Mapping[str, str]]] = {
    volumes.LOCAL_CLASS: {},
    REPLICATED_CLASS: REPLICATED_PARAMETERS,
    volumes.MIRRORED_CLASS: {volumes.REPLICATION_PARAMETER: volumes.SYNCHRONOUS},
}


class StorageClassesReconciler:
    """Creates each built-in StorageClass that is missing. Its keys are the names of the classes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._classes = context.informers.of(STORAGE_CLASS)
        self._classes.subscribe(self._changed)
        self.informers = (self._classes,)

    def all_keys(self) -> list[str]:
        return list(BUILT_IN)

    def _changed(self, old: storage.StorageClass | None, new: storage.StorageClass | None) -> None:
        if old is not None and new is None and old.metadata.name in BUILT_IN:
            self.queue.add(old.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates a class if it is missing. `local` becomes the default class unless there is one already."""
        if self._classes.get(namespace="", name=key) is not None:
            return DONE
        storage_class = storage.StorageClass(
            metadata=meta.ObjectMeta(name=key),
            provisioner=volumes.PROVISIONER,
            parameters=BUILT_IN[key],
            volumeBindingMode="WaitForFirstConsumer",
            allowVolumeExpansion=True,
        )
        if key == volumes.LOCAL_CLASS and not default_class(self._classes.list()):
            storage_class.metadata.annotations[volumes.DEFAULT_CLASS] = "true"
        with contextlib.suppress(AlreadyExists):
            await self._objects.create(storage_class)
        return DONE
