"""Runs a worker for each mirrored volume with a copy on this node, and sends their reports to the master."""

import asyncio
import contextlib
import time
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import VOLUME_LOST, uses_mirror
from orchestra.objects.volumes.drbd_readiness import record_of
from orchestra.pb import storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReports
from orchestra_agent.features.drbd import file_system
from orchestra_agent.features.drbd.dependencies import DrbdDependencies
from orchestra_agent.features.drbd.firewall import Link, LinkFirewall
from orchestra_agent.features.drbd.resource import read_devices
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.worker import DrbdWorker
from orchestra_agent.runtime.pod_processes import kill_processes
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.persistent_volumes.drbd_control import DrbdControl

log = get_logger("agent.mirrors")

# How often DRBD's state is read. It is one small file for all volumes.
_POLL_SECONDS: Final = 0.25
# How often the firewall's rules are checked, and how soon a failed update is tried again.
_FIREWALL_SECONDS: Final = 15.0
# How long an ending pod waits for its cached writes to reach both copies.
_FLUSH_SECONDS: Final = 30.0


class DrbdManager(DrbdControl):
    """The mirrored volumes of one node."""

    def __init__(self, agent: DrbdDependencies) -> None:
        self._agent = agent
        self._catalog = agent.catalog
        self._services = WorkerServices(
            settings=agent.settings,
            catalog=agent.catalog,
            save_volume=agent.save_volume,
            stop_pods=self._stop_pods,
            protect_link=self._protect_link,
            report_changed=self._send_reports,
        )
        # The workers and their tasks, by the volume's name.
        self._workers: dict[str, DrbdWorker] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        # What was last sent: the reports without their durations, and the volumes that were disconnected.
        self._sent: tuple[MirrorReports, list[str]] = MirrorReports(), []
        self._firewall = LinkFirewall(agent.settings.data_dir, agent.accept_packets)
        self._links_changed = asyncio.Event()
        self._is_shutting_down = False
        self._changed = asyncio.Event()
        self._catalog.subscribe(self._changed.set)

    async def run(self) -> None:
        """Starts and wakes the workers until it is cancelled. DRBD keeps running without them."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._maintain_firewall())
                while True:
                    if self._changed.is_set() or not self._workers:
                        self._changed.clear()
                        self._update_workers(tasks)
                        self._links_changed.set()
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
                self._workers[name] = DrbdWorker(volume, self._services)
                self._tasks[name] = tasks.create_task(self._workers[name].run())
                self._tasks[name].add_done_callback(lambda _: self._changed.set())

    def _is_abandoned(self, worker: DrbdWorker, volume: storage.PersistentVolume | None) -> bool:
        """Whether a worker's copy is no longer part of any volume."""
        if not self._catalog.is_current or self._catalog.is_outdated(worker.name):
            return False
        if volume is not None and volume.metadata.uid == worker.uid and self._has_copy(volume):
            return False
        # A store that was restored from a backup may lack a volume that pods still use.
        return not self._catalog.users(worker.name)

    def _send_reports(self) -> None:
        # A worker reports after it has acted on a new record, which may have other endpoints.
        self._links_changed.set()
        workers = [worker for worker in self._workers.values() if worker.report is not None]
        reports = MirrorReports(
            volumes={each.uid: each.report for each in workers if each.report is not None}
        )
        for worker in workers:
            reports.volumes[worker.uid].pods_killed_serial = worker.guard.pods_killed_serial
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

    def _links(self) -> set[Link]:
        """Returns the links that DRBD may have."""
        links = {Link(*each.endpoints) for each in self._workers.values() if each.endpoints is not None}
        # After a restart of the agent, DRBD has connections that their workers have not looked at yet.
        node = self._agent.settings.name
        for volume in filter(volumes.is_mirrored, self._catalog.volumes.values()):
            endpoints = record_of(volume).endpoints
            if node in endpoints and self._has_copy(volume):
                links.update(Link(endpoints[node], each) for name, each in endpoints.items() if name != node)
        return links

    async def _protect_link(self, own_endpoint: str, other_endpoint: str) -> None:
        link = Link(own_endpoint, other_endpoint)
        self._firewall.check(link)
        await self._firewall.update(lambda: {link, *self._links()})

    async def _maintain_firewall(self) -> None:
        """Removes the rules of closed links, and restores rules that another program has deleted."""
        checked_at = time.monotonic()
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_FIREWALL_SECONDS):
                    await self._links_changed.wait()
            self._links_changed.clear()
            # Until a master has sent its list, the rules of the previous agent process stay.
            if self._firewall.links is None and not self._catalog.is_current:
                continue
            is_intact = True
            if time.monotonic() - checked_at >= _FIREWALL_SECONDS:
                checked_at = time.monotonic()
                is_intact = await self._firewall.is_intact()
            try:
                if not is_intact or frozenset(self._links()) != self._firewall.links:
                    await self._firewall.update(self._links)
            except (VolumeFailure, OSError) as error:
                log.warning("cannot update the firewall for mirrored volumes", why=error)
                await asyncio.sleep(_FIREWALL_SECONDS)

    async def _stop_pods(self, volume: str, message: str, only_fenced: bool) -> bool:
        listed = self._catalog.volumes.get(volume)
        if listed is not None and not uses_mirror(listed):
            # The volume is being converted, and its pods still use a plain folder.
            return False
        users = self._catalog.users(volume)
        doomed = {uid for uid in users if not only_fenced or self._agent.is_fenced(uid)}
        for uid in doomed:
            if (pod := self._agent.running_pod(uid)) is not None:
                log.warning(
                    "stopping a pod", pod=f"{pod.metadata.namespace}/{pod.metadata.name}", why=message
                )
                await self._agent.kill_pod(uid, VOLUME_LOST, message)
        if not doomed:
            return True
        return self._agent.has_cgroups() and await in_daemon_thread(lambda: kill_processes(doomed))

    async def flush(self, name: str) -> None:
        """Waits for a limited time until the writes that an ended pod has left in the cache are on disk."""
        worker = self._workers.get(name)
        if worker is None or name not in self._catalog.usable_drbd_volumes:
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
        worker = DrbdWorker(volume, self._services)
        worker.leave()
        await worker.run()

    async def shut_down(self, seconds: float) -> None:
        """Without this, the system would unmount the copies after the network is gone, and hang in writes."""
        self._is_shutting_down = True
        for worker in self._workers.values():
            worker.leave()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=seconds)
