"""Tracks the node's CSI volumes and the pods that use them, and runs a task for each volume and publication.

A pod's worker calls `provide` until that returns a path, and
`release` when the pod has ended. The tasks do the rest, and outlive the worker if a driver is slow.
"""

import asyncio
from collections.abc import Callable, Container, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, Self
from weakref import WeakKeyDictionary

from orchestra.aio.backoff import Backoff
from orchestra.aio.supervisor import Branch
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.objects.volumes.csi import unique_name
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.csi import records
from orchestra_agent.volumes.csi.context import RETRY_MS, CsiContext, failure_message
from orchestra_agent.volumes.csi.dependencies import CsiDependencies
from orchestra_agent.volumes.csi.driver import CALL_SECONDS, Driver, DriverError, node_service
from orchestra_agent.volumes.csi.expansion import VolumeExpander
from orchestra_agent.volumes.csi.publishing import Publisher
from orchestra_agent.volumes.csi.registration import DriverRegistry
from orchestra_agent.volumes.csi.specs import (
    Capability,
    Target,
    inline_spec,
    persistent_spec,
    volumes_of_claim,
)
from orchestra_agent.volumes.csi.staging import unstage
from orchestra_agent.volumes.csi.state import NodeVolume, Publication
from orchestra_agent.volumes.failures import PodRejected, VolumeFailure
from orchestra_agent.volumes.stats import VolumeStats

log = get_logger("agent.csi")
_WAIT_SECONDS: Final = 1.0
_REUSE_SECONDS: Final = 10.0


class CsiManager(Branch):
    """The CSI volumes of the node. Create it with `restored`."""

    def __init__(self, agent: CsiDependencies) -> None:
        super().__init__("csi")
        self._agent = agent
        self._context = CsiContext(agent)
        self.registry = DriverRegistry(self._context)
        self._stats = _StatsCollector(self._context)
        # Both are keyed by the volume's unique name.
        self._volumes: dict[str, NodeVolume] = {}
        self._expanders: dict[str, VolumeExpander] = {}
        # Whether the agent is about to stop the drivers' pods, so that waiting for a driver is futile.
        self._is_stopping = False

    @classmethod
    async def restored(cls, agent: CsiDependencies) -> Self:
        """Returns a manager that has taken over the volumes of the previous agent."""
        manager = cls(agent)
        await manager._restore()
        return manager

    async def _restore(self) -> None:
        for volume, is_in_use in await asyncio.to_thread(records.read_all, self._agent.records_folder):
            if is_in_use:
                self._context.in_use.restore(volume.name)
            self._add_volume(volume)
            for publication in volume.publications.values():
                self._start_publisher(volume, publication)
        self._agent.catalog.subscribe(self._context.notify)
        self.start("node-objects", self.registry.run)
        self.start("volume-limits", self.registry.follow_limits)

    def start_session(self) -> wire.VolumesInUse:
        """Prepares for a new session with the leading master. Returns the volumes in use."""
        self.registry.start_session()
        self._context.notify()
        return self._context.in_use.start_session()

    # -- pods ----------------------------------------------------------------------------------------

    def provide(
        self,
        pod: core.Pod,
        source: core.Volume | storage.PersistentVolume,
        on_change: Callable[[], None],
    ) -> Path:
        """Has a volume published for a pod, and returns its path on the node once it is ready.

        `source` is an inline volume, or the PersistentVolume of one of the pod's claims. `on_change` is
        called when another call may have a different outcome.
        Raises: NotKnownYet while the set-up is under way, VolumeFailure with its last error, PodRejected.
        """
        spec = inline_spec(pod, source) if isinstance(source, core.Volume) else persistent_spec(pod, source)
        target = spec.target
        name = unique_name(spec.driver, spec.handle)
        for other, publication in self._publications_of(target.pod_uid):
            if publication.target.path == target.path and other.name != name:
                why = "the pod has an inline volume and a PersistentVolume with this name: rename the first"
                raise VolumeFailure(failure_message("MountVolume.SetUp", target.name, why))
        volume = self._volumes.get(name) or self._add_volume(NodeVolume(spec.driver, spec.handle))
        if target not in volume.publications:
            volume.publications[target] = Publication(target)
            self._start_publisher(volume, volume.publications[target])
        publication = volume.publications[target]
        publication.on_change = on_change
        if publication.is_released:
            # A static pod may start again with the same uid.
            raise NotKnownYet("the volume is still being unpublished")
        if publication.pod is None:
            publication.pod = pod
            self._context.notify()
        if publication.is_ready:
            return self._agent.root.on_node(target.path)
        if publication.rejection_reason:
            self.registry.refresh_limit(volume.driver)
            raise PodRejected(publication.rejection_reason, publication.failure)
        raise (
            VolumeFailure(publication.failure) if publication.failure else NotKnownYet("it is being mounted")
        )

    def resume(self, pod: core.Pod) -> None:
        """Claims the publications of a pod whose containers were started before the agent restarted."""
        for _, publication in self._publications_of(pod.metadata.uid):
            if publication.pod is None:
                publication.pod = pod
                publication.is_resumed = True
        self._context.notify()

    def release(self, pod: core.Pod) -> None:
        """Begins to unpublish the volumes of a pod whose processes are gone."""
        for _, publication in self._publications_of(pod.metadata.uid):
            # The Events about a failure need the pod.
            publication.pod = pod
            publication.is_released = True
        self._context.notify()

    def release_others(self, uids: Container[str]) -> None:
        """Begins to unpublish the volumes of all pods but these, such as pods deleted during a reboot."""
        for volume in self._volumes.values():
            for target, publication in volume.publications.items():
                if target.pod_uid not in uids:
                    publication.is_released = True
        self._context.notify()

    def has_volumes(self, uid: str) -> bool:
        """Whether a volume is, or may be, published for the pod with this uid."""
        return any(True for _ in self._publications_of(uid))

    async def wait_until_unpublished(self, uid: str) -> None:
        """Waits until all volumes of a released pod are unpublished, or until `finish`."""
        await self._context.wait_until(lambda: self._is_stopping or not self.has_volumes(uid))

    async def finish(self, seconds: float) -> None:
        """Gives the drivers `seconds` to unstage the unused volumes, before the agent stops their pods.

        The next agent removes what is left.
        """
        volumes = self._volumes.values()
        drivers = self._context.drivers
        await self._context.wait_until(
            lambda: all(each.publications or each.driver not in drivers for each in volumes), seconds
        )
        self._is_stopping = True
        self._context.notify()

    async def volume_stats(self, pod: core.Pod) -> dict[str, VolumeStats]:
        """Returns the usage of a pod's volumes, by their names in its spec."""
        return await self._stats.collect(pod, self._publications_of(pod.metadata.uid))

    def _publications_of(self, uid: str) -> Iterator[tuple[NodeVolume, Publication]]:
        for volume in self._volumes.values():
            for target, publication in volume.publications.items():
                if target.pod_uid == uid:
                    yield volume, publication

    # -- tasks ---------------------------------------------------------------------------------------

    def _add_volume(self, volume: NodeVolume) -> NodeVolume:
        self._volumes[volume.name] = volume
        self._expanders[volume.name] = VolumeExpander(self._context, volume)
        self.start_numbered("volume", partial(self._run_volume, volume))
        return volume

    def _start_publisher(self, volume: NodeVolume, publication: Publication) -> None:
        publisher = Publisher(self._context, volume, publication, self._expanders[volume.name])
        self.start_numbered("publication", publisher.run)

    async def _run_volume(self, volume: NodeVolume) -> None:
        """Expands a volume while pods use it, then unstages it. A new pod may claim it until the very end."""
        context = self._context
        backoff = Backoff(*RETRY_MS)
        logged = ""
        while True:
            await self._expanders[volume.name].run_while_published()
            async with volume.lock:
                if volume.publications:
                    continue
                driver = context.drivers.get(volume.driver)
                try:
                    await unstage(context, volume)
                    await asyncio.to_thread(records.remove, self._agent.records_folder, volume.name)
                except (VolumeFailure, OSError) as error:
                    if str(error) != logged:
                        logged = str(error)
                        log.warning("cannot unstage a CSI volume", volume=volume.name, why=error)
                else:
                    volume.saved_record = b""
                    if volume.publications:
                        continue
                    del self._volumes[volume.name], self._expanders[volume.name]
                    context.in_use.remove(volume.name)
                    context.notify()
                    return
            await context.wait_for_other_driver(volume.driver, driver, backoff.next_ms() / 1000)


class _Answer(NamedTuple):
    # None after an error.
    stats: VolumeStats | None
    # The event loop time from which a request calls the driver again.
    expires_at: float


class _StatsCollector:
    """Caches the drivers' answers to NodeGetVolumeStats. Pods that share a volume share its answer.

    A driver is called only when somebody asks. Each answer is reused for a while, and a request does not wait
    long for a slow driver: it then gets that volume's previous answer, or none.
    """

    def __init__(self, context: CsiContext) -> None:
        self._context = context
        self._answers: WeakKeyDictionary[NodeVolume, _Answer] = WeakKeyDictionary()
        self._calls: dict[NodeVolume, asyncio.Task[None]] = {}

    async def collect(
        self, pod: core.Pod, publications: Iterable[tuple[NodeVolume, Publication]]
    ) -> dict[str, VolumeStats]:
        """Returns the usage of a pod's volumes whose drivers report it, by their names in the pod's spec."""
        ready = [
            (volume, each.target) for volume, each in publications if each.is_ready and not each.is_released
        ]
        for volume, target in ready:
            self._refresh_if_old(volume, target)
        if pending := [self._calls[volume] for volume, _ in ready if volume in self._calls]:
            await asyncio.wait(pending, timeout=_WAIT_SECONDS)
        found: dict[str, VolumeStats] = {}
        for volume, target in ready:
            answer = self._answers.get(volume)
            if answer is not None and answer.stats is not None:
                found |= dict.fromkeys(self._names_in_pod(pod, target), answer.stats)
        return found

    def _names_in_pod(self, pod: core.Pod, target: Target) -> list[str]:
        if target.is_inline:
            return [target.name]
        volume = self._context.catalog.volumes.get(target.name)
        return (
            [] if volume is None else [each.name for each in volumes_of_claim(pod, volume.spec.claimRef.name)]
        )

    def _refresh_if_old(self, volume: NodeVolume, target: Target) -> None:
        driver = self._context.drivers.get(volume.driver)
        if driver is None or Capability.GET_VOLUME_STATS not in driver.capabilities:
            self._answers.pop(volume, None)
            return
        answer = self._answers.get(volume)
        is_current = answer is not None and asyncio.get_running_loop().time() < answer.expires_at
        if not is_current and volume not in self._calls:
            self._calls[volume] = spawn(self._call(driver, volume, target), "volume stats")

    async def _call(self, driver: Driver, volume: NodeVolume, target: Target) -> None:
        request = csi.NodeGetVolumeStatsRequest(
            volume_id=volume.handle, volume_path=target.path, staging_target_path=volume.staging_path
        )
        try:
            async with node_service(driver.endpoint) as node:
                stats = _stats_of(await node.NodeGetVolumeStats(request, timeout=CALL_SECONDS))
        except DriverError as error:
            log.debug("a CSI driver does not report a volume's usage", volume=target.name, why=error)
            stats = None
        finally:
            del self._calls[volume]
        self._answers[volume] = _Answer(stats, asyncio.get_running_loop().time() + _REUSE_SECONDS)


def _stats_of(response: csi.NodeGetVolumeStatsResponse) -> VolumeStats | None:
    """Converts a driver's answer. Returns None if it has no usage."""
    amounts = {
        each.unit: [max(0, n) for n in (each.total, each.available, each.used)] for each in response.usage
    }
    unknown = (None, None, None)
    space = amounts.get(csi.VolumeUsage.BYTES, unknown)
    inodes = amounts.get(csi.VolumeUsage.INODES, unknown)
    return VolumeStats(*space, *inodes) if amounts else None
