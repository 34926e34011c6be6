"""Keeps this node's copy of one mirrored volume in the state that the volume's record demands.

The worker observes DRBD, asks `steps.py` for the next action, carries it out, and prepares the report for the
master.
"""

import asyncio
import contextlib
import time
from dataclasses import replace
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_daemon_thread, wait_until_set
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.pb import storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReport
from orchestra_agent.features.drbd import differences, file_system, steps
from orchestra_agent.features.drbd.copy_files import CopyFiles, image_bytes
from orchestra_agent.features.drbd.mounter import Mounter
from orchestra_agent.features.drbd.pod_guard import PodGuard
from orchestra_agent.features.drbd.resource import Resource
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.status import CONNECTED, STAND_ALONE, Device
from orchestra_agent.features.drbd.steps import Action, CopyLabel, NodeView
from orchestra_agent.features.drbd.teardown import Teardown
from orchestra_agent.volumes.failures import VolumeFailure, describe_error
from orchestra_agent.volumes.persistent_volumes.folders import make_home

log = get_logger("agent.mirrors")

_RETRY_MS: Final = 500
_RETRY_MAX_MS: Final = 10_000
# How soon the worker notices that a user has deleted the overwritten data.
_OVERWRITTEN_POLL_SECONDS: Final = 15.0


class DrbdWorker:
    """One volume's copy on this node. The caller runs `run`, and calls `wake` after each change."""

    def __init__(self, volume: storage.PersistentVolume, services: WorkerServices) -> None:
        self.name = volume.metadata.name
        self.uid = volume.metadata.uid
        self._services = services
        self._catalog = services.catalog
        self._node = services.settings.name
        self._data_dir = services.settings.data_dir.absolute()
        self.files = CopyFiles(self._data_dir / volumes.home_of(volume), services.settings.eviction)
        self.resource = Resource(self.files)
        self.mounter = Mounter(self.files, self.resource, self.wake)
        self.guard = PodGuard(self.name, self._current_view, services)
        self._teardown = Teardown(self.name, self.resource, self.mounter, services)
        # The report for the master without `disconnected_ms`, or None if there is nothing to report.
        self.report: MirrorReport | None = None
        # This node's and the other node's "ADDRESS:PORT" for the current link, or None if none is open.
        self.endpoints: tuple[str, str] | None = None
        # DRBD's state when the worker last looked. The manager wakes the worker when that is out of date.
        self.observed_device: Device | None = None
        # The monotonic time since which DRBD has been disconnected, or None while it is not.
        self.disconnected_since: float | None = None
        self._label: CopyLabel | None = None
        # Whether this process has made DRBD connect, and has not seen the connection established or refused.
        self._is_connecting = False
        self._refusals = 0
        # The link in which the comparison that the record asks for was begun, or 0.
        self._verified_link = 0
        self._tested_serial = 0
        self._kept_link = 0
        # True also until the worker has looked.
        self._keeps_overwritten = True
        # Why the last action has failed, or "".
        self._problem = ""
        self._backoff = Backoff(_RETRY_MS, _RETRY_MAX_MS)
        # Set by `leave`. The worker then takes the copy from DRBD, whatever the record says.
        self._is_leaving = False
        self._changed = asyncio.Event()

    def wake(self) -> None:
        """Makes the worker look at the volume and at DRBD again."""
        self._changed.set()
        self.guard.wake()

    def leave(self) -> None:
        """Makes `run` take the copy from DRBD and return. The files stay."""
        self._is_leaving = True
        self.wake()

    async def run(self) -> None:
        """Reconciles until `leave` has taken effect. A failed action is retried."""
        async with asyncio.TaskGroup() as tasks:
            guard = tasks.create_task(self.guard.run())
            await self._reconcile_until_left()
            guard.cancel()

    async def _reconcile_until_left(self) -> None:
        is_loaded = False
        timeout: float | None
        while True:
            self._changed.clear()
            try:
                if not is_loaded:
                    await self._load()
                    is_loaded = True
                if self._is_leaving:
                    await self._teardown.try_clean_demotion()
                    await self._take_down()
                    return
                if self._keeps_overwritten:
                    folders = await in_daemon_thread(lambda: differences.kept_folders(self.files))
                    self._keeps_overwritten = bool(folders)
                await self._reconcile()
            except (VolumeFailure, OrchestraError, OSError) as error:
                self._record_failure(error)
                timeout = self._backoff.next_ms() / 1000
            else:
                timeout = _OVERWRITTEN_POLL_SECONDS if self._keeps_overwritten else None
            await wait_until_set(self._changed, timeout)

    async def _load(self) -> None:
        """Finds out what an earlier agent process has left."""
        await self.resource.find()
        # An unreadable label must not keep the copy from being taken down and erased.
        if not self._is_leaving:
            self._label = await asyncio.to_thread(self.files.read_label)
        self.mounter.is_mounted = file_system.is_mounted(self.files.mount_point)
        device = self.resource.device()
        if device is not None and steps.is_half_configured(device):
            await self._take_down()

    def _volume(self) -> storage.PersistentVolume | None:
        """Returns the volume's object, or None while the master lacks it or has an outdated one."""
        volume = self._catalog.volumes.get(self.name)
        is_usable = (
            volume is not None
            and volume.metadata.uid == self.uid
            and volumes.is_mirrored(volume)
            and not self._catalog.is_outdated(self.name)
        )
        return volume if is_usable else None

    def _observe(self, volume: storage.PersistentVolume) -> NodeView:
        """Returns the input for `steps.py`, and updates what the worker remembers of DRBD's states."""
        mirror = drbd.read_mirror(volume)
        device = self.observed_device = self.resource.device()
        now = time.monotonic()
        is_connected = device is not None and device.is_connected
        self.disconnected_since = None if is_connected else self.disconnected_since or now
        self.guard.wake()
        if self._is_connecting and device and (is_connected or device.connection == STAND_ALONE):
            self._is_connecting = False
            self._refusals = 0 if is_connected else self._refusals + 1
        if not mirror.may_verify:
            self._verified_link = 0
        elif device is not None and device.is_verifying:
            self._verified_link = mirror.link
        others = [endpoint for node, endpoint in mirror.endpoints.items() if node != self._node]
        self.endpoints = None
        if self._node in mirror.endpoints and others:
            self.endpoints = mirror.endpoints[self._node], others[0]
        return self._view(volume, mirror, device)

    def _current_view(self) -> NodeView | None:
        """Returns the view without changing anything. Raises: BadRequest."""
        volume = self._volume()
        if volume is None:
            return None
        return self._view(volume, drbd.read_mirror(volume), self.resource.device())

    def _view(self, volume: storage.PersistentVolume, mirror: drbd.Mirror, device: Device | None) -> NodeView:
        return NodeView(
            node=self._node,
            mirror=mirror,
            primary=volumes.node_of(volume),
            is_current=self._catalog.is_current,
            label=self._label,
            device=device,
            is_mounted=self.mounter.is_mounted,
            is_in_use=bool(self._catalog.users(self.name)) and not mirror.is_converting,
            refusals=self._refusals,
            has_begun_verification=self._verified_link == mirror.link,
            detaches_on_error=self.resource.detaches_on_error,
            tested_serial=self._tested_serial,
            kept_link=self._kept_link,
        )

    async def _reconcile(self) -> None:
        """Carries out actions until the worker has to wait, and then reports."""
        previous_view = None
        while not self._is_leaving:
            volume = self._volume()
            if volume is None:
                break
            view = self._observe(volume)
            self._update_catalog(volume, view)
            action = steps.next_action(view)
            if action in (None, Action.MOUNT, Action.UNMOUNT):
                self._problem = ""
                self._start_background_work(action, volume, view)
                self._report_on(view)
                self._backoff.reset()
                return
            assert action is not None
            if view == previous_view:
                raise VolumeFailure(f"the attempt to {action.value} has had no effect")
            previous_view = view
            log.info(action.value, volume=self.name, link=view.mirror.link)
            # The saved object only matters if the store is restored from a backup. If saving fails, as on a
            # full disk, the catalog retries later, and the action must not wait for that.
            await self._services.save_volume(self.name)
            await self._carry_out(action, volume, view)
        self._set_report(None)

    async def _carry_out(self, action: Action, volume: storage.PersistentVolume, view: NodeView) -> None:
        match action:
            case Action.CREATE:
                await self._create(volume, view.mirror.link)
            case Action.DISCARD:
                await asyncio.to_thread(self.files.discard)
                self._label = None
                if self._node != view.mirror.peer:
                    await asyncio.to_thread(self.files.remove_empty_folders)
            case Action.SET_ASIDE:
                image = await asyncio.to_thread(self.files.set_aside, view.mirror.link)
                self._label = None
                log.warning(
                    "the volume's former data is kept as a file system", volume=self.name, image=image
                )
            case Action.TAKE_DOWN:
                await self._take_down()
            case Action.CONNECT:
                await self._connect(volume, view)
            case Action.DISCONNECT:
                self._is_connecting = False
                await self.resource.disconnect()
            case Action.PROMOTE_ALONE | Action.PROMOTE_BY_FORCE:
                await self.resource.promote_alone(by_force=action is Action.PROMOTE_BY_FORCE)
            case Action.DETACH_ON_ERROR | Action.MARK_ON_ERROR:
                await self.resource.set_error_policy(detaches=action is Action.DETACH_ON_ERROR)
            case Action.KEEP_DIFFERENCES:
                assert view.device is not None
                await self._keep_differences(view.mirror.compared_link, view.device.out_of_sync_bytes)
            case Action.TEST_DISK:
                assert view.label is not None
                await self._write_label(view.label)
                self._tested_serial = view.mirror.serial
            case Action.VERIFY:
                await self.resource.verify()
                self._verified_link = view.mirror.link
            case _:
                resource = self.resource
                commands = {
                    Action.ATTACH: resource.attach,
                    Action.INITIALIZE: resource.initialize,
                    Action.PROMOTE: resource.promote,
                    Action.DEMOTE: resource.demote,
                    Action.SUSPEND: resource.suspend,
                    Action.RESUME: resource.resume,
                }
                await commands[action]()

    async def _create(self, volume: storage.PersistentVolume, link: int) -> None:
        await asyncio.to_thread(make_home, self.files.home, self._data_dir)
        await asyncio.to_thread(self.files.create, _wanted_size(volume))
        try:
            await self.resource.create_metadata()
        except (VolumeFailure, OSError):
            await asyncio.to_thread(self.files.discard)
            raise
        await self._write_label(CopyLabel(created_link=link))
        self.mounter.image_size = 0
        self._refusals = 0

    async def _keep_differences(self, link: int, size: int) -> None:
        self._keeps_overwritten = True
        if not await asyncio.to_thread(differences.keep_blocks, self.files, link, size):
            await self._take_down()
            await asyncio.to_thread(differences.keep_copy, self.files, link)
            self._label = None
        self._kept_link = link

    async def _write_label(self, label: CopyLabel) -> None:
        # All threads of the shared pool may be waiting for the blocked volume.
        await in_daemon_thread(lambda: self.files.write_label(label))
        self._label = label

    async def _connect(self, volume: storage.PersistentVolume, view: NodeView) -> None:
        secret = volume.metadata.annotations.get(drbd.LINK_SECRET)
        if self._label is None or self.endpoints is None or not secret:
            raise VolumeFailure("the master has not sent the addresses and the secret of the link")
        endpoints = self.endpoints
        await self._services.protect_link(*endpoints)
        await self._write_label(replace(self._label, used_link=view.mirror.link))
        await self.resource.connect(*endpoints, secret, is_peer=self._node != view.primary)
        self._is_connecting = True

    async def _take_down(self) -> None:
        self._is_connecting = False
        await self._teardown.force()

    def _start_background_work(
        self, action: Action | None, volume: storage.PersistentVolume, view: NodeView
    ) -> None:
        if self._node != view.primary:
            self.mounter.start_staging_removal()
        if action is Action.MOUNT:
            self.mounter.start_mount(may_format=not view.mirror.is_formatted)
        elif action is Action.UNMOUNT:
            self.mounter.start_unmount()
        elif view.device is not None:
            self.mounter.start_growth(view.device, _wanted_size(volume))

    def _update_catalog(self, volume: storage.PersistentVolume, view: NodeView) -> None:
        """Tells the pods whether they may start, and the provisioner which size the volume has."""
        mirror = view.mirror
        if volume.metadata.annotations.get(volumes.PROVIDED) == volume.spec.capacity["storage"].string:
            self.mounter.file_system_size = _wanted_size(volume)
        is_primary = self._node == view.primary and self._node not in mirror.superseded
        is_mounted = is_primary and view.is_mounted and mirror.is_formatted
        if is_mounted and not mirror.is_converting:
            file_system.link_data(self.files.home)
        is_writable = view.device is not None and not view.device.is_suspended
        is_usable = is_mounted and is_writable and mirror.state != drbd.HANDOVER
        self._catalog.set_drbd_size(self.name, self.mounter.file_system_size if is_usable else None)

    def _report_on(self, view: NodeView) -> None:
        mirror = view.mirror
        device = view.device or Device()
        report = MirrorReport(
            serial=mirror.serial,
            condition=steps.condition(view),
            used_link=self._label.used_link if self._label else 0,
            is_consistent=device.is_consistent,
            is_mounted=self.mounter.is_mounted,
            port=self.resource.minor or 0,
            problem=self._problem or self.mounter.problem,
            keeps_overwritten=self._keeps_overwritten,
        )
        if report.condition == MirrorReport.FAILED:
            report.problem = f"{self.files.image} is {'damaged or unreadable' if self._label else 'missing'}"
        if device.is_resyncing:
            missing = device.out_of_sync_bytes / max(self.resource.size(), 1)
            report.synced_percent = min(int((1 - missing) * 10), 9) * 10
        if view.has_begun_verification and device.connection == CONNECTED:
            report.differing_bytes = device.out_of_sync_bytes
        self._set_report(report)

    def _record_failure(self, error: VolumeFailure | OrchestraError | OSError) -> None:
        """Reports a failed action. Without a device, the copy is unusable until a retry succeeds."""
        problem = describe_error(error) if isinstance(error, OSError) else str(error)
        if problem != self._problem:
            log.warning("a step for a mirrored volume has failed", volume=self.name, why=problem)
        self._problem = problem
        volume = self._volume()
        if volume is None:
            return
        # A damaged record has no serial that a report could name. The master reports that damage itself.
        with contextlib.suppress(OrchestraError):
            serial = drbd.read_mirror(volume).serial
            condition = MirrorReport.FAILED if self.resource.device() is None else MirrorReport.BUSY
            report = MirrorReport(serial=serial, condition=condition, problem=problem)
            if self._kept_link:
                # The kept copy may be the reason why there is no room for a new one.
                report.keeps_overwritten = self._keeps_overwritten
            self._set_report(report)

    def _set_report(self, report: MirrorReport | None) -> None:
        self.report = report
        self._services.report_changed()


def _wanted_size(volume: storage.PersistentVolume) -> int:
    return image_bytes(volumes.storage_bytes(volume.spec.capacity))
