"""The VolumeAttributesClass protection controller, as in Kubernetes.

It removes the protection finalizer of a deleted class once no PersistentVolumeClaim and no PersistentVolume
refers to the class.
"""

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.storage.plans.volumes import without_finalizer
from orchestra.informers import latest
from orchestra.objects.kinds import (
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    VOLUME_ATTRIBUTES_CLASS,
    ApiObject,
)
from orchestra.objects.volumes import ATTRIBUTES_PROTECTION, attributes_classes_of
from orchestra.pb import storage


class AttributesClassesReconciler:
    """Finishes the deletion of unused VolumeAttributesClasses. A key in the work queue is a class's name."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._classes = context.informers.of(VOLUME_ATTRIBUTES_CLASS)
        self._claim_and_volume_informers = (
            context.informers.of(PERSISTENT_VOLUME_CLAIM),
            context.informers.of(PERSISTENT_VOLUME),
        )
        self.informers = (self._classes, *self._claim_and_volume_informers)
        self._classes.subscribe(self._class_changed)
        for informer in self._claim_and_volume_informers:
            informer.subscribe(self._claim_or_volume_changed)

    def all_keys(self) -> list[str]:
        return [each.metadata.name for each in self._classes.list()]

    def _class_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        self.queue.add(latest(old, new).metadata.name)

    def _claim_or_volume_changed(
        self,
        old: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
        new: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
    ) -> None:
        if old is not None:
            for name in sorted(attributes_classes_of(old)):
                self.queue.add(name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Removes the finalizer from a deleted class that is not in use."""
        await self._writes.wait_until_cached(key, self._classes)
        attributes_class = self._classes.get(namespace="", name=key)
        if attributes_class is None or not attributes_class.metadata.HasField("deletionTimestamp"):
            return DONE
        for informer in self._claim_and_volume_informers:
            # The cache must show every claim and volume that was written before the class was deleted. The
            # resourceVersions of all kinds come from one counter, so the class's can be used here.
            await informer.wait_revision(int(attributes_class.metadata.resourceVersion))
            if any(key in attributes_classes_of(each) for each in informer.list()):
                return DONE
        if ATTRIBUTES_PROTECTION in attributes_class.metadata.finalizers:
            await unless_gone(
                self._writes.update(key, without_finalizer(attributes_class, ATTRIBUTES_PROTECTION))
            )
        return DONE
