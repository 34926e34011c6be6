"""The node's side of dynamic provisioning: creates, resizes and erases local PersistentVolumes.

It reconciles the disk with the volumes that the master has sent, and reports each result to the master. It
erases a volume only if the master has marked it for erasure, which happens after a user has deleted the
volume or its claim, and never because the master does not list it.

A volume's data is on one node, and other nodes may have a copy of it. All of these nodes erase the volume.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import Protocol

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.volumes.versions import (
    BEFORE_PLACE_IN_USE,
    FAILURE,
    FAILURE_CHARS_MAX,
    NO_CLASS_FOLDER,
)
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage
from orchestra_agent.volumes.failures import VolumeFailure, describe_error
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

log = get_logger("agent.volumes")

_RETRY_MS = 500
_RETRY_MAX_MS = 30_000
# While a class's folder is missing, `volume start-empty` waits briefly for the news that it is back.
_CLASS_FOLDER_RETRY_MS = 2000


class VolumeFolders(Protocol):
    """The disk operations that the provisioner needs.

    Both methods are safe to repeat. They raise VolumeFailure and OSError.
    """

    async def provide(self, volume: storage.PersistentVolume) -> bool:
        """Makes a new volume's folder and sets its size. Returns whether that size is enforced."""
        ...

    async def erase(self, volume: storage.PersistentVolume) -> None:
        """Removes everything that this node stores of the volume: its data, snapshots and copies."""
        ...


class VolumeProvisioner:
    """Provisions or erases each volume as its object demands, and retries after a failure.

    The caller runs `run` as a background task.
    """

    def __init__(
        self,
        node: str,
        catalog: VolumeCatalog,
        folders: VolumeFolders,
        report: Callable[[wire.VolumeReport], None],
    ) -> None:
        self._node = node
        self._catalog = catalog
        self._folders = folders
        self._report = report
        # For each volume, the PersistentVolume object that was last reconciled, compared with `is`. Every
        # update from the master, also the complete list after a reconnect, brings a new object and so a new
        # reconciliation.
        self._reconciled: dict[str, storage.PersistentVolume] = {}
        # The names of the volumes that have a running task.
        self._busy: set[str] = set()
        self._changed = asyncio.Event()
        catalog.subscribe(self._changed.set)

    async def run(self) -> None:
        """Starts a task for each volume that needs reconciling, until it is cancelled.

        Each volume has its own task, so that a long erasure delays no new volume.
        """
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._changed.clear()
                self._reconciled = {
                    name: each for name, each in self._reconciled.items() if name in self._catalog.volumes
                }
                for name in self._catalog.volumes:
                    if name not in self._busy and self._volume_to_reconcile(name) is not None:
                        self._busy.add(name)
                        tasks.create_task(self._reconcile(name)).add_done_callback(
                            partial(self._on_task_done, name)
                        )
                await self._changed.wait()

    def _on_task_done(self, name: str, _: object) -> None:
        self._busy.discard(name)
        self._catalog.failures.pop(name, None)
        self._changed.set()

    def _volume_to_reconcile(self, name: str) -> storage.PersistentVolume | None:
        """Returns the volume if this node has to provision or erase it now, and otherwise None."""
        volume = self._catalog.volumes.get(name)
        # Until the catalog is current, it has the objects that the agent saved on disk earlier.
        if volume is None or not self._catalog.is_current or self._reconciled.get(name) is volume:
            return None
        if self._catalog.is_outdated(name):
            # The master has sent an older version of the PersistentVolume than this node has seen before, as
            # when the cluster was restored from a backup. Wait until the master has updated the object.
            return None
        if volumes.is_marked_for_erasure(volume):
            has_data_or_copy = self._node in volumes.holders(volume)
            pods_using_volume = self._catalog.users(name)
            is_due = has_data_or_copy and not pods_using_volume
        else:
            stores_data = self._node == volumes.node_of(volume)
            # A volume is on hold while no pod may start with it, for example while it moves to another node.
            is_on_hold = bool(volumes.why_held(volume))
            is_due = stores_data and not is_on_hold
            if volumes.is_mirrored(volume):
                # `features/drbd` first has to mount the file system with the volume's size.
                size = volumes.storage_bytes(volume.spec.capacity)
                is_due = is_due and self._catalog.usable_drbd_volumes.get(name, -1) >= size
        return volume if is_due else None

    async def _reconcile(self, name: str) -> None:
        backoff = Backoff(_RETRY_MS, _RETRY_MAX_MS)
        reported = None
        while (volume := self._volume_to_reconcile(name)) is not None:
            try:
                await self._provision_or_erase(volume)
            except (VolumeFailure, OSError) as error:
                why = describe_error(error)
                if self._catalog.failures.get(name) != why:
                    self._catalog.fail(name, why)
                    log.warning("a volume has failed", volume=name, why=why)
                    reported = None
                # A leader may have ended before it stored the report. The next one sends a new object.
                is_stored = volume.metadata.annotations.get(FAILURE) == why[:FAILURE_CHARS_MAX]
                if reported is None or (reported is not volume and not is_stored):
                    self._report(wire.VolumeReport(name=name, uid=volume.metadata.uid, failure=why))
                    reported = volume
                delay_ms = _CLASS_FOLDER_RETRY_MS if NO_CLASS_FOLDER in why else backoff.next_ms()
                await self._wait_for_update(volume, delay_ms / 1000)
            else:
                self._reconciled[name] = volume

    async def _wait_for_update(self, volume: storage.PersistentVolume, seconds: float) -> None:
        """Waits until the master sends an update of the volume, but at most `seconds`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._catalog.wait_for(
                    lambda: self._catalog.volumes.get(volume.metadata.name) is not volume
                )

    async def _provision_or_erase(self, volume: storage.PersistentVolume) -> None:
        report = wire.VolumeReport(name=volume.metadata.name, uid=volume.metadata.uid)
        if volumes.is_marked_for_erasure(volume):
            await self._folders.erase(volume)
            report.erased = True
        elif why := self._catalog.why_erased(volume.metadata.name):
            # This node has erased the volume, but the cluster was then restored from an older backup that
            # lists it. Report that the data is gone, instead of creating an empty volume.
            raise VolumeFailure(why)
        else:
            report.has_quota = await self._provide(volume)
            # The master is told the size, as a quantity, that the volume now has.
            report.provided = volume.spec.capacity["storage"].string
        self._report(report)

    async def _provide(self, volume: storage.PersistentVolume) -> bool:
        """As `VolumeFolders.provide`, but it also fails while a running pod has another folder."""
        name = volume.metadata.name
        if volumes.PROVIDED not in volume.metadata.annotations:
            # The owner has given up the former folder, and its pods are stopping.
            self._catalog.set_stale_mounts(name, {})
        try:
            has_quota = await self._folders.provide(volume)
        except VolumeFailure as error:
            if why := self._catalog.why_data_elsewhere(name):
                raise VolumeFailure(f"{describe_error(error)}{BEFORE_PLACE_IN_USE}{why}") from None
            raise
        if mount := self._catalog.stale_mount(name):
            raise VolumeFailure(mount.why)
        return has_quota
