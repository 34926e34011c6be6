"""Sets up and releases one pod's persistent volumes: its claims, NFS exports and inline CSI volumes.

The caller repeats each failed step.
"""

import asyncio
import contextlib
from collections.abc import Callable, Container
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import OnDemand, actor_of
from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects.volumes import claim_name
from orchestra.pb import core
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure, errors_with_volume_name
from orchestra_agent.volumes.mounts import is_persistent
from orchestra_agent.volumes.persistent_volumes.pod_claims import PersistentVolumes, VolumeAccess
from orchestra_agent.volumes.sources.empty_dir import fs_group
from orchestra_agent.volumes.stats import plugin_of

if TYPE_CHECKING:
    from orchestra_agent.volumes.csi.manager import CsiManager

log = get_logger("agent.volumes")


class PodStorage:
    """The persistent volumes of a pod that has any. Each method's `pod` is the pod's current version."""

    def __init__(
        self,
        pod: core.Pod,
        directory: PodDirectory,
        access: VolumeAccess,
        spawner_root: str,
        csi: "OnDemand[CsiManager] | None",
    ) -> None:
        self._directory = directory
        self._catalog = access.catalog
        self._persistent = PersistentVolumes(pod, directory, access, spawner_root)
        self._csi = csi
        self._drbd = access.drbd
        self._has_unmount_failed = False

    @property
    def has_csi_volumes(self) -> bool:
        """Whether a CSI driver provides one of the volumes. This is known once `provide` has succeeded."""
        return bool(self._persistent.csi_sources())

    def may_write_remotely(self, pod: core.Pod, *, is_released: bool) -> bool:
        """Whether an NFS or CSI volume may still be mounted, and so flush writes even of a killed pod."""
        csi = actor_of(self._csi)
        if csi is not None and csi.has_volumes(pod.metadata.uid):
            return True
        return self._persistent.may_use_nfs() and (self._has_unmount_failed or not is_released)

    async def provide(self, pod: core.Pod, node: str) -> None:
        """Sets up the volumes, but only checks those of CSI drivers. Raises: VolumeFailure, NotKnownYet."""
        self._persistent.acquire(node)
        csi_sources = self._persistent.csi_sources()
        try:
            for volume in filter(is_persistent, pod.spec.volumes):
                bound = self._catalog.volume_of(pod.metadata.namespace, claim_name(pod, volume))
                # The package `csi` times its own mounts.
                timing = (
                    contextlib.nullcontext()
                    if volume.name in csi_sources
                    else OPERATIONS.storage("volume_mount", plugin_of(volume, bound))
                )
                with errors_with_volume_name(volume.name), timing:
                    await in_daemon_thread(partial(self._persistent.provide, volume, fs_group(pod)))
        finally:
            self._persistent.record_format_events()

    async def provide_csi(self, pod: core.Pod, names: Container[str], on_change: Callable[[], None]) -> None:
        """Has the drivers publish the CSI volumes among `names`. It does not wait for the drivers.

        `on_change` is called when it is worth trying again.
        Raises: NotKnownYet while a driver is at work; VolumeFailure, PodRejected, OSError.
        """
        sources = {name: each for name, each in self._persistent.csi_sources().items() if name in names}
        if not sources:
            return
        if self._csi is None:
            raise VolumeFailure("this node does not support csi")
        manager = await self._csi.get()
        from orchestra_agent.volumes.csi.pod_links import link_volumes

        link_volumes(manager, pod, sources, self._directory, on_change)

    def resume(self, pod: core.Pod, *, is_running: bool) -> None:
        """Takes over the volumes after the agent has restarted. See `PodVolumes.resume`."""
        if is_running:
            self._persistent.resume()
        if (csi := actor_of(self._csi)) is None:
            return
        if is_running:
            csi.resume(pod)
        else:
            csi.release(pod)

    async def release(self, pod: core.Pod) -> None:
        """Unmounts and releases the volumes. It does not wait for CSI drivers."""
        try:
            await asyncio.to_thread(self._persistent.unmount)
        except OSError as error:
            self._has_unmount_failed = True
            log.warning("cannot unmount a pod's volume", pod=pod.metadata.name, why=error)
        if (csi := actor_of(self._csi)) is not None:
            csi.release(pod)
        if (drbd := actor_of(self._drbd)) is not None:
            # A pod that has ended must lose nothing if its machine is then switched off.
            for name in self._catalog.used_by(pod.metadata.uid):
                await drbd.flush(name)
        self._catalog.use(pod.metadata.uid, volumes=set())

    async def wait_until_unpublished(self, pod: core.Pod) -> None:
        """Waits until the CSI drivers have unpublished the volumes. Call it after `release`."""
        if (csi := actor_of(self._csi)) is not None:
            await csi.wait_until_unpublished(pod.metadata.uid)
