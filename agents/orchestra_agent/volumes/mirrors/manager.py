"""Runs a worker for each mirrored volume with a copy on this node, and sends their reports to the master.

`persistent_volumes/mirror_loader.py` creates the manager, and is its only caller.
"""

import asyncio
import contextlib
import time
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.volumes.mirrors import VOLUME_LOST, uses_mirror
from orchestra.pb import storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReports
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.mirrors import file_system
from orchestra_agent.volumes.mirrors.drbd import read_devices
from orchestra_agent.volumes.mirrors.firewall import protect_links
from orchestra_agent.volumes.mirrors.worker import MirrorWorker, WorkerServices
from orchestra_agent.volumes.persistent_volumes.mirror_loader import MirrorDependencies

log = get_logger("agent.mirrors")

# How often DRBD's state is read. It is one small file for all volumes.
_POLL_SECONDS: Final = 0.25
# How long an ending pod waits for its cached writes to reach both copies.
_FLUSH_SECONDS: Final = 30.0


class MirrorManager:
    """The mirrored volumes of one node. The caller runs `run` as a background task."""

    def __init__(self, agent: MirrorDependencies) -> None:
        self._agent = agent
        self._catalog = agent.catalog
        self._services = WorkerServices(
            settings=agent.settings,
            catalog=agent.catalog,
            save_volume=agent.save_volume,
            stop_pods=self._stop_pods,
            protect_links=self._protect_links,
            report_changed=self._send_reports,
        )
        # The workers and their tasks, by the volume's name.
        self._workers: dict[str, MirrorWorker] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        # What was last sent: the reports without their durations, and the volumes that were disconnected.
        self._sent: tuple[MirrorReports, list[str]] = MirrorReports(), []
        self._firewall_lock = asyncio.Lock()
        self._is_shutting_down = False
        self._changed = asyncio.Event()
        self._catalog.subscribe(self._changed.set)

    async def run(self) -> None:
        """Starts and wakes the workers until it is cancelled. DRBD keeps running without them."""
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    if self._changed.is_set() or not self._workers:
                        self._changed.clear()
                        self._update_workers(tasks)
                    devices = read_devices()
                    for worker in self._workers.values():
                        if devices.get(worker.resource.minor or 0) != worker.observed_device:
                            worker.wake()
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(_POLL_SECONDS if self._workers else None):
                            await self._changed.wait()
        finally:
            self._workers.clear()
            self._tasks.clear()

    def _has_copy(self, volume: storage.PersistentVolume | None) -> bool:
        """Whether this node is one of those that a volume's record names."""
        if volume is None or not volumes.is_mirrored(volume) or volumes.is_marked_for_erasure(volume):
            return False
        nodes = {volumes.node_of(volume), *volumes.listed_nodes(volume, volumes.MIRROR_NODES)}
        return self._agent.settings.name in nodes

    def _update_workers(self, tasks: asyncio.TaskGroup) -> None:
        for name, worker in list(self._workers.items()):
            volume = self._catalog.volumes.get(name)
            if self._tasks[name].done():
                del self._workers[name], self._tasks[name]
                self._send_reports()
            elif self._is_abandoned(worker, volume):
                worker.leave()
            else:
                worker.wake()
        for name, volume in self._catalog.volumes.items():
            if name not in self._workers and self._has_copy(volume) and not self._is_shutting_down:
                self._workers[name] = MirrorWorker(volume, self._services)
                self._tasks[name] = tasks.create_task(self._workers[name].run())
                self._tasks[name].add_done_callback(lambda _: self._changed.set())

    def _is_abandoned(self, worker: MirrorWorker, volume: storage.PersistentVolume | None) -> bool:
        """Whether a worker's copy is no longer part of any volume."""
        if not self._catalog.is_current or self._catalog.is_outdated(worker.name):
            return False
        if volume is not None and volume.metadata.uid == worker.uid and self._has_copy(volume):
            return False
        # A store that was restored from a backup may lack a volume that pods still use.
        return not self._catalog.users(worker.name)

    def _send_reports(self) -> None:
        workers = [worker for worker in self._workers.values() if worker.report is not None]
        reports = MirrorReports(
            volumes={each.uid: each.report for each in workers if each.report is not None}
        )
        state = reports, [worker.uid for worker in workers if worker.disconnected_since is not None]
        if state == self._sent:
            return
        self._sent = state
        message = MirrorReports(volumes=reports.volumes)
        for worker in workers:
            if worker.disconnected_since is not None:
                seconds = time.monotonic() - worker.disconnected_since
                message.volumes[worker.uid].disconnected_ms = int(seconds * 1000)
        self._agent.send_reports(message.SerializeToString())

    async def _protect_links(self) -> None:
        async with self._firewall_lock:
            links = [worker.endpoints for worker in self._workers.values() if worker.endpoints is not None]
            await protect_links(self._agent.settings.data_dir, links)

    async def _stop_pods(self, volume: str, message: str, only_fenced: bool) -> None:
        listed = self._catalog.volumes.get(volume)
        if listed is not None and not uses_mirror(listed):
            # The volume is being converted, and its pods still use a plain folder.
            return
        registry = self._agent.registry
        for uid in self._catalog.users(volume):
            worker = registry.get(uid)
            if worker is None or registry.is_ending(uid):
                continue
            if is_fenced(worker.pod) or not only_fenced:
                log.warning("stopping a pod", pod=worker.title, why=message)
                await registry.tell(worker, events.PodFailed(VOLUME_LOST, message, grace_ns=0))

    async def flush(self, name: str) -> None:
        """Waits for a limited time until the writes that an ended pod has left in the cache are on disk."""
        worker = self._workers.get(name)
        if worker is None or name not in self._catalog.usable_mirrors:
            return
        try:
            async with asyncio.timeout(_FLUSH_SECONDS):
                await file_system.flush(worker.files.mount_point)
        except (VolumeFailure, TimeoutError) as error:
            log.warning("cannot flush a mirrored volume", volume=name, why=str(error) or "it takes too long")

    async def take_down(self, volume: storage.PersistentVolume) -> None:
        """Takes a volume's copy from DRBD, so that its files can be erased."""
        task = self._tasks.get(volume.metadata.name)
        if task is not None:
            self._workers[volume.metadata.name].leave()
            await asyncio.wait([task])
        # An earlier agent process may have left the resource, for which this one has had no worker.
        worker = MirrorWorker(volume, self._services)
        worker.leave()
        await worker.run()

    async def shut_down(self, seconds: float) -> None:
        """Takes all copies from DRBD before the machine shuts down. Call it after the pods have stopped.

        Otherwise the system would unmount them after the network is gone, and wait for blocked writes.
        """
        self._is_shutting_down = True
        for worker in self._workers.values():
            worker.leave()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=seconds)
