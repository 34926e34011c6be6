"""Lets a deleted VolumeAttributesClass go once no claim and no volume names it."""

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.storage.plans.volumes import without_finalizer
from orchestra.objects.kinds import (
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    VOLUME_ATTRIBUTES_CLASS,
    ApiObject,
)
from orchestra.objects.volumes import ATTRIBUTES_PROTECTION
from orchestra.pb import storage
from orchestra.store.informer import latest


class AttributesClassesReconciler:
    """Its keys are the names of the classes."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._classes = context.informers.of(VOLUME_ATTRIBUTES_CLASS)
        self._users = (context.informers.of(PERSISTENT_VOLUME_CLAIM), context.informers.of(PERSISTENT_VOLUME))
        self.informers = (self._classes, *self._users)
        self._classes.subscribe(self._class_changed)
        for users in self._users:
            users.subscribe(self._user_changed)

    def all_keys(self) -> list[str]:
        """Every class."""
        return [each.metadata.name for each in self._classes.list()]

    def _class_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        self.queue.add(latest(old, new).metadata.name)

    def _user_changed(
        self,
        old: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
        new: storage.PersistentVolume | storage.PersistentVolumeClaim | None,
    ) -> None:
        if old is not None and old.spec.volumeAttributesClassName:
            self.queue.add(old.spec.volumeAttributesClassName)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the finalizer from a deleted class that is not in use."""
        await self._writes.wait_until_cached(key, self._classes)
        found = self._classes.get("", key)
        if found is None or not found.metadata.HasField("deletionTimestamp"):
            return DONE
        for users in self._users:
            await users.wait_revision(int(found.metadata.resourceVersion))
            if any(each.spec.volumeAttributesClassName == key for each in users.list()):
                return DONE
        if ATTRIBUTES_PROTECTION in found.metadata.finalizers:
            await unless_gone(self._writes.update(key, without_finalizer(found, ATTRIBUTES_PROTECTION)))
        return DONE
