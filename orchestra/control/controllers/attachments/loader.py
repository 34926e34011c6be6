"""Starts the attach/detach controller when the cluster gets its first CSI volume.

A cluster without CSI volumes thus saves the controller's import time, memory and informer handlers.
`manager.ControllerGroup` runs the loader as a background task.
"""

import asyncio

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.runner import AnyController, Controller
from orchestra.objects.kinds import PERSISTENT_VOLUME, VOLUME_ATTACHMENT
from orchestra.objects.volumes.csi import is_csi
from orchestra.pb import storage


class AttachDetachLoader:
    """Creates the controllers on demand. If `run` is called again after a crash, it reuses them."""

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._is_used = asyncio.Event()
        self.controllers: tuple[AnyController, ...] = ()
        context.informers.of(PERSISTENT_VOLUME).subscribe(self._volume_changed)
        # An attachment can outlive its PersistentVolume, and must still be detached.
        context.informers.of(VOLUME_ATTACHMENT).subscribe(lambda old, new: self._is_used.set())

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        if new is not None and is_csi(new):
            self._is_used.set()

    async def run(self) -> None:
        """Waits for the first CSI volume, then runs the controllers until cancelled."""
        await self._is_used.wait()
        if not self.controllers:
            volumes = await import_in_thread("orchestra.control.controllers.attachments.reconciler")
            nodes = await import_in_thread("orchestra.control.controllers.attachments.node_status")
            workers = self._context.settings.workers
            self.controllers = (
                Controller("attachdetach", volumes.AttachDetachReconciler(self._context), workers),
                Controller("attached-volumes", nodes.AttachedVolumesReconciler(self._context), workers),
            )
        async with asyncio.TaskGroup() as group:
            for controller in self.controllers:
                group.create_task(controller.run())
