"""Checks that one pod's claims and host folders have their data, and tells the guard how it uses them."""

import contextlib
import os
from functools import partial

from orchestra.aio.actor import actor_of
from orchestra.aio.waiting import in_daemon_thread
from orchestra.objects import volumes
from orchestra.objects.pods.references import needs_folder_records
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes.folder_uses import uses_of
from orchestra.objects.volumes.host_paths import IS_HALF_RESTORED
from orchestra.pb import core
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.blocking import BlockingCalls
from orchestra_agent.volumes.mounts import is_persistent, volume_root
from orchestra_agent.volumes.persistent_volumes import host_folders
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED
from orchestra_agent.volumes.persistent_volumes.folder_places import half_restored_folder
from orchestra_agent.volumes.persistent_volumes.folders import existing_data
from orchestra_agent.volumes.persistent_volumes.pod_claims import VolumeAccess
from orchestra_agent.volumes.sources.host_path import provide_host_path


class PodData:
    """The checks raise VolumeFailure, NotKnownYet and OSError."""

    def __init__(
        self, pod: core.Pod, directory: PodDirectory, access: VolumeAccess, spawner_root: str
    ) -> None:
        self._spawner_root = spawner_root
        self._pod = pod
        self._directory = directory
        self._catalog = access.catalog
        self._guard = access.folder_guard if needs_folder_records(pod) else None
        self._is_released = False
        self.blocking = BlockingCalls()

    def acquiring_host_paths(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Checks and registers the pod's host paths, which the block may create."""
        return host_folders.acquiring(
            self._pod, self._catalog, self._directory.data_dir, self.blocking, self._check_folders
        )

    async def _check_folders(self) -> set[str]:
        if self._guard is None or not self._has_folders():
            return set()
        guard = await self._guard.get()
        # A start may have been under way when the pod was killed.
        return set() if self._is_released else await guard.check(self._pod)

    def _has_folders(self) -> bool:
        return bool(uses_of(self._pod, partial(self._catalog.volume_of, self._pod.metadata.namespace)))

    async def check_claims(self) -> None:
        namespace = self._pod.metadata.namespace
        for name in volumes.claim_names(self._pod):
            claim = self._catalog.claims.get((namespace, name))
            problem = None if claim is None else missing_data.of_claim(claim)
            if problem is not None:
                raise VolumeFailure(missing_data.waiting_message(problem))
            volume = self._catalog.volume_of(namespace, name)
            # `bound_volume` has a better reason for these.
            if volume is None or volumes.is_mirrored(volume) or self._catalog.why_unusable(volume):
                continue
            source = volumes.link_source(volume) or volume.metadata.name
            # Two pods would write to two folders.
            if why := self._catalog.why_data_elsewhere(source, except_uid=self._pod.metadata.uid):
                raise VolumeFailure(f"{missing_data.WAITS}{why}: {missing_data.in_use_remedy(why)}")
            is_here = volumes.node_of(volume) and volumes.node_of(volume) == self._pod.spec.nodeName
            if is_here and volumes.PROVIDED in volume.metadata.annotations:
                try:
                    await in_daemon_thread(partial(existing_data, self._directory.data_dir, volume))
                except VolumeFailure:
                    # Only the provisioner tells the master.
                    self._catalog.check_again(volume.metadata.name)
                    raise

    async def check_before_start(self, *, creates_host_paths: bool) -> None:
        """Checks everything. With `creates_host_paths`, a removed hostPath that had no data is created."""
        await self.check_claims()
        await self._check_whole()
        if self._guard is None and not creates_host_paths:
            return
        async with self.acquiring_host_paths():
            for volume in self._pod.spec.volumes:
                if creates_host_paths and volume.volumeSource.HasField("hostPath"):
                    path = str(volume_root(volume, self._directory))
                    source = core.HostPathVolumeSource(path=path, type=volume.volumeSource.hostPath.type)
                    await self.blocking.run(partial(provide_host_path, source))

    async def _check_whole(self) -> None:
        """Raises VolumeFailure for a volume that an interrupted restore has left as a mix."""
        namespace = self._pod.metadata.namespace
        for volume in self._pod.spec.volumes:
            claim = volumes.claim_name(self._pod, volume)
            bound = self._catalog.volume_of(namespace, claim)
            name = ""
            if path := host_folders.host_path_of(self._pod, volume, self._catalog):
                name = await self.blocking.run(partial(half_restored_folder, path))
            elif is_persistent(volume) and not (bound and volumes.is_provisioned(bound)):
                nfs = volume.volumeSource.nfs
                if await self.blocking.run(partial(self._is_half_restored, volume)):
                    name = claim or f"{nfs.server}:{nfs.path}"
            if name:
                command = missing_data.restore_command(namespace, name)
                raise VolumeFailure(
                    f"{missing_data.WAITS}{name} {IS_HALF_RESTORED}: repeat that restore, or run {command}"
                )

    def _is_half_restored(self, volume: core.Volume) -> bool:
        # A CSI volume that no container mounts has no link.
        if not self._directory.link(volume.name).is_symlink():
            return False
        root = volume_root(volume, self._directory)
        # NFS exports and devices are mounted only in the spawner's mount namespace.
        prefix = self._spawner_root if root.parent == self._directory.mounts(self._pod) else ""
        return os.path.lexists(f"{prefix}{root}/{HALF_RESTORED}")

    def resume(self, *, is_running: bool) -> None:
        """Registers a pod that an earlier agent has started. `is_running`: it may have processes."""
        host_folders.resume(self._pod, self._catalog, self._directory.data_dir, is_running=is_running)

    async def adopt_folders(self, started_seconds: float) -> None:
        """Call it after `resume`, for a pod that has started at this Unix time and may have processes."""
        if self._guard is not None and self._has_folders():
            guard = await self._guard.get()
            if not self._is_released:
                await guard.adopt(self._pod, started_seconds)

    def set_running(self, *, is_running: bool) -> None:
        """Notes whether the pod has a running container."""
        if guard := actor_of(self._guard):
            guard.set_running(self._pod.metadata.uid, is_running=is_running)

    async def release(self) -> None:
        """Call it once the pod's processes are gone."""
        self._is_released = True
        if guard := actor_of(self._guard):
            await guard.release(self._pod.metadata.uid)
        self._catalog.release_host_paths(self._pod.metadata.uid)
