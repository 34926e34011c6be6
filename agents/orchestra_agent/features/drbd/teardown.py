"""Takes a copy from DRBD, in an order in which no pod learns the result of a blocked write."""

import asyncio
import contextlib
import time
from typing import Final

from orchestra.objects import volumes
from orchestra_agent.features.drbd import file_system
from orchestra_agent.features.drbd.mounter import Mounter
from orchestra_agent.features.drbd.pod_guard import DEPOSED_MESSAGE
from orchestra_agent.features.drbd.resource import Resource
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.status import DISKLESS
from orchestra_agent.volumes.failures import VolumeFailure

# How long to wait for a killed pod's mounts to disappear, before demoting fails and is tried again.
_CLOSE_SECONDS: Final = 10.0
_CLOSE_POLL_SECONDS: Final = 0.2
_CLEAN_UNMOUNT_SECONDS: Final = 5.0


class Teardown:
    """The steps for the volume `name`. They raise VolumeFailure and OSError, and can be repeated."""

    def __init__(self, name: str, resource: Resource, mounter: Mounter, services: WorkerServices) -> None:
        self._name = name
        self._resource = resource
        self._mounter = mounter
        self._services = services
        self._catalog = services.catalog

    async def try_clean_demotion(self) -> None:
        """Unmounts an unused volume while its writes still work, so that the next mount needs no recovery."""
        self._catalog.set_drbd_size(self._name, None)
        volume = self._catalog.volumes.get(self._name)
        if volume is not None and volumes.is_marked_for_erasure(volume):
            await self._wait_for_primary_to_leave()
        device = self._resource.device()
        if device is None or not device.is_primary or device.is_suspended or self._catalog.users(self._name):
            return
        self._mounter.start_unmount()
        await self._mounter.wait(_CLEAN_UNMOUNT_SECONDS)
        # If this fails, the caller takes the device down by force.
        with contextlib.suppress(VolumeFailure):
            await self._resource.demote()

    async def _wait_for_primary_to_leave(self) -> None:
        """On the peer, waits briefly. Leaving first would fill the primary's kernel log with I/O errors."""
        deadline = time.monotonic() + _CLEAN_UNMOUNT_SECONDS
        while time.monotonic() < deadline:
            device = self._resource.device()
            if device is None or device.is_primary or not device.is_connected:
                return
            await asyncio.sleep(_CLOSE_POLL_SECONDS)

    async def force(self) -> None:
        """Takes the copy from DRBD, without waiting for the other node or acknowledging a blocked write."""
        self._catalog.set_drbd_size(self._name, None)
        device = self._resource.device()
        if device is None:
            return
        await self._resource.disconnect()
        if device.is_primary:
            if device.disk != DISKLESS:
                await self._resource.suspend()
                await self._resource.detach()
            # Resuming completes the blocked writes, some of them successfully. No process may learn that.
            await self._services.stop_pods(self._name, DEPOSED_MESSAGE, False)
            await file_system.kill_users(self._resource.path)
            await self._resource.resume()
            await self._mounter.wait()
            await self._mounter.unmount()
            await self._demote_when_closed()
        await self._resource.remove()

    async def _demote_when_closed(self) -> None:
        deadline = time.monotonic() + _CLOSE_SECONDS
        while True:
            try:
                await self._resource.demote()
            except VolumeFailure:
                if time.monotonic() > deadline:
                    raise
                await asyncio.sleep(_CLOSE_POLL_SECONDS)
            else:
                return
