"""Starts the controller of mirrored volumes when the cluster gets its first such volume.

`manager.ControllerGroup` runs the loader as a background task.
"""

import asyncio

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.runner import AnyController, Controller
from orchestra.control.controllers.storage.volume_copy_inputs import WhyUnplaced
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.pb import storage


class MirrorsLoader:
    """Creates the controller on demand. If `run` is called again after a crash, it reuses the controller."""

    def __init__(self, context: ControllerContext, why_unplaced: WhyUnplaced) -> None:
        self._context = context
        self._why_unplaced = why_unplaced
        self._is_used = asyncio.Event()
        self._controller: AnyController | None = None
        context.informers.of(PERSISTENT_VOLUME).subscribe(self._volume_changed)

    def _volume_changed(self, old: object, new: storage.PersistentVolume | None) -> None:
        if new is not None and volumes.is_mirrored(new):
            self._is_used.set()

    async def run(self) -> None:
        """Waits for the first mirrored volume, then runs the controller until cancelled."""
        await self._is_used.wait()
        if self._controller is None:
            module = await import_in_thread("orchestra.control.controllers.storage.mirrors.reconciler")
            reconciler = module.MirrorsReconciler(self._context, self._why_unplaced)
            self._controller = Controller("volume-mirrors", reconciler, self._context.settings.workers)
        await self._controller.run()
