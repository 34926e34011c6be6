"""Starts the controllers of VolumeSnapshots and clones when the cluster first has work for them.

`manager.ControllerGroup` runs the loader as a background task.
"""

import asyncio

from orchestra.aio.loading import import_in_thread
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.storage.volume_copies import RunCommands
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import snapshots
from orchestra.pb import storage


class SnapshotsLoader:
    """Waits for an object of the snapshot API, or for a claim or a volume that needs a copy."""

    def __init__(self, context: ControllerContext, run_commands: RunCommands) -> None:
        self._context = context
        self._run_commands = run_commands
        self._is_used = asyncio.Event()
        informers = context.informers
        informers.subscribe_all(lambda kind: kind.group == snapshots.GROUP, lambda *_: self._is_used.set())
        informers.of(PERSISTENT_VOLUME_CLAIM).subscribe(self._claim_changed)
        informers.of(PERSISTENT_VOLUME).subscribe(self._volume_changed)

    def _claim_changed(self, old: object, new: storage.PersistentVolumeClaim | None) -> None:
        if new is not None and snapshots.awaits_copy(new):
            self._is_used.set()

    def _volume_changed(self, old: object, new: storage.PersistentVolume | None) -> None:
        if new is not None and snapshots.source_of(new):
            self._is_used.set()

    async def run(self) -> None:
        """Waits until the controllers are needed, and then runs them until it is cancelled."""
        await self._is_used.wait()
        module = await import_in_thread("orchestra.control.controllers.storage.snapshots.controllers")
        await module.run(self._context, self._run_commands)
