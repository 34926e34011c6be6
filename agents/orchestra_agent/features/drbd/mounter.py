"""Mounts, unmounts and grows one mirrored volume in the background.

These operations block while DRBD is suspended, and only the worker can end that. So the worker never waits
for them before it has resumed DRBD.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra_agent.features.drbd import file_system
from orchestra_agent.features.drbd.copy_files import CopyFiles
from orchestra_agent.features.drbd.resource import Resource
from orchestra_agent.features.drbd.status import CONNECTED, Device
from orchestra_agent.volumes.failures import VolumeFailure, describe_error

log = get_logger("agent.mirrors")

# The pause after a failed operation.
_RETRY_SECONDS: Final = 2.0
# The pause after a failed check, which reads the whole file system and locks out an administrator's e2fsck.
_RECHECK_SECONDS: Final = 600.0
# How long the peer gets to answer a request to grow the device.
_RESIZE_SECONDS: Final = 0.5


class Mounter:
    """Runs at most one operation at a time, and calls `changed` when it has ended."""

    def __init__(self, files: CopyFiles, resource: Resource, changed: Callable[[], None]) -> None:
        self._files = files
        self._resource = resource
        self._changed = changed
        self.is_mounted = False
        # The sizes that the image and the file system are known to have, in bytes. 0 means unknown.
        self.image_size = 0
        self.file_system_size = 0
        # Why the last operation has failed, or why this one takes long, or "".
        self.problem = ""
        # Why the last check has failed, and the event loop's time until which that result stands.
        self._check_failure = ""
        self._recheck_at = 0.0
        self._task: asyncio.Task[None] | None = None
        # The removal of restic's work folder, or None if none has begun since the last mount.
        self._staging_removal: asyncio.Task[None] | None = None

    def start_mount(self, *, may_format: bool) -> None:
        """Begins to mount the volume, unless an operation is running."""
        self._start(lambda: self._mount(may_format=may_format))

    def start_unmount(self) -> None:
        """Begins to unmount the volume, unless an operation is running."""
        self._start(self.unmount)

    def start_growth(self, device: Device, size: int) -> None:
        """Begins the next step towards a volume of `size` bytes, if one is needed and possible.

        The worker calls this whenever the volume needs neither mounting nor unmounting.
        """
        # DRBD grows a device only together with the peer's.
        can_resize = device.is_synced and device.connection == CONNECTED
        if self.image_size < size:
            self._start(lambda: self._grow_image(size))
        elif (
            self.is_mounted and self.file_system_size < size and (can_resize or self._resource.size() >= size)
        ):
            self._start(lambda: self._grow_file_system(size))
        elif self._task is None:
            # The failed operation is not needed any more, as on a primary that has become the peer.
            self.problem = ""

    def start_staging_removal(self) -> None:
        """On a node that is not the primary, begins to remove restic's work folder, once.

        It runs beside the other operations, because it may take minutes, and a failover must not wait for it.
        """
        if self._staging_removal is None and not self.is_mounted:
            self._staging_removal = spawn(asyncio.to_thread(self._files.drop_staging_copy), "staging removal")

    async def wait(self, seconds: float | None = None) -> None:
        """Waits until no operation is running, but at most `seconds`."""
        if self._task is not None:
            await asyncio.wait([self._task], timeout=seconds)

    async def unmount(self) -> None:
        """Unmounts the volume in the foreground. Raises: VolumeFailure, OSError."""
        await file_system.unmount(self._files.mount_point)
        self.is_mounted = False

    def _start(self, operation: Callable[[], Coroutine[None, None, None]]) -> None:
        if self._task is None:
            self._task = spawn(self._run(operation()), "mirror mount")

    async def _run(self, operation: Coroutine[None, None, None]) -> None:
        try:
            await operation
            self.problem = ""
        except (VolumeFailure, OSError) as error:
            if describe_error(error) != self.problem:
                log.warning(
                    "an operation on a mirrored volume has failed", folder=self._files.home, why=error
                )
            self.problem = describe_error(error)
            self._changed()
            await asyncio.sleep(_RETRY_SECONDS)
        finally:
            self._task = None
            self._changed()

    async def _mount(self, *, may_format: bool) -> None:
        # An earlier agent process may have begun a mount that has ended only now.
        if not file_system.is_mounted(self._files.mount_point):
            needs_flushes = not await self._resource.disable_flushes()
            if not may_format:
                await self._check()
            await file_system.mount(
                self._resource.path,
                self._files.mount_point,
                may_format=may_format,
                needs_flushes=needs_flushes,
            )
        self.is_mounted = True
        self._staging_removal = None

    async def _check(self) -> None:
        loop = asyncio.get_running_loop()
        if await file_system.has_errors(self._resource.path):
            if loop.time() < self._recheck_at:
                raise VolumeFailure(self._check_failure)
            self.problem = "the file system has recorded errors, and is being checked"
            self._changed()
        try:
            await file_system.check(self._resource.path)
        except VolumeFailure as error:
            self._check_failure = str(error)
            self._recheck_at = loop.time() + _RECHECK_SECONDS
            raise
        self._recheck_at = 0.0

    async def _grow_image(self, size: int) -> None:
        await asyncio.to_thread(self._files.grow, size)
        await self._resource.reread_image_size()
        self.image_size = size

    async def _grow_file_system(self, size: int) -> None:
        if self._resource.size() < size:
            await self._resource.resize()
            await asyncio.sleep(_RESIZE_SECONDS)
        if self._resource.size() < size:
            raise VolumeFailure("the volume cannot grow until the other node has enlarged its copy")
        await file_system.grow(self._resource.path)
        self.file_system_size = size
