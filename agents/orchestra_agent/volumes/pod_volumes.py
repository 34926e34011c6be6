"""Sets up the volumes of one pod, and updates their files when ConfigMaps and Secrets change.

The pod's worker calls `prepare` and `mount_csi_volumes`, has the spawner mount the `tmpfs_volumes`, and calls
`populate`. While the pod runs it calls `refresh`, and at the end `close` and `release`.

An update swaps a volume's generated files atomically. The *replaced* files stay on disk for a while, because
a program may be about to open one. A node without Linux namespaces *cannot mount* volumes: its programs find
each volume's directory through an environment variable.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from orchestra.aio.actor import OnDemand
from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.objects.pods.references import volume_and_env_references
from orchestra.pb import core
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.spec.configs import ConfigCache, NotKnownYet
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure, errors_with_volume_name
from orchestra_agent.volumes.kubelet_views import kubelet_paths
from orchestra_agent.volumes.mounts import is_persistent, used_volume_names, volume_root
from orchestra_agent.volumes.persistent_volumes.pod_claims import VolumeAccess
from orchestra_agent.volumes.pod_storage import PodStorage
from orchestra_agent.volumes.pod_views import views_of
from orchestra_agent.volumes.sources.atomic_writer import remove_replaced, write_files
from orchestra_agent.volumes.sources.contents import (
    CertificateLookup,
    ContentInputs,
    TokenLookup,
    VolumeFile,
    contents_of,
    has_generated_files,
    is_secret,
    no_certificates,
    no_tokens,
)
from orchestra_agent.volumes.sources.empty_dir import (
    MEMORY,
    follows_kubelet_defaults,
    fs_group,
    has_huge_pages,
    huge_page_bytes,
    memory_limit,
    provide_empty_dir,
)
from orchestra_agent.volumes.sources.host_path import provide_host_path
from orchestra_agent.volumes.stats import plugin_of
from orchestra_agent.volumes.view_mounts import View

if TYPE_CHECKING:
    from orchestra_agent.volumes.csi.manager import CsiManager
    from orchestra_agent.volumes.pod_data import PodData

log = get_logger("agent.volumes")

# The back-off of the setup, such as for a missing hostPath. A change of a ConfigMap or Secret ends the wait.
_RETRY_MS = 250
_RETRY_MAX_MS = 5_000
# The back-off after a failed update of the files, such as on a full disk. After a successful update, the same
# back-off delays the removal of the replaced files.
_REWRITE_MS = 1_000
_REWRITE_MAX_MS = 60_000
# The mode of the pod's folder for volumes with Secrets, if that is a tmpfs.
_SECRETS_MODE = 0o755
# Its mode on disk, on a node that cannot mount.
_DISK_SECRETS_MODE = 0o711
_OWNER_ONLY = 0o700
_OWNER_AND_GROUP = 0o770


# One step of `refresh`. It runs in a thread, and returns the step to run after a delay, or None.
_Step: TypeAlias = Callable[[], "_Step | None"]


class PodVolumes:
    """The volumes of one pod. Call `refresh` after assigning a new version to `pod`.

    `access` is needed only for persistent volumes, and `csi` only for those of CSI drivers.

    `spawner_root` is "" on a node that cannot mount; Secrets are then written to disk.
    """

    def __init__(
        self,
        pod: core.Pod,
        directory: PodDirectory,
        node: NodeFacts,
        configs: ConfigCache,
        spawner_root: str = "",
        tokens: TokenLookup = no_tokens,
        access: VolumeAccess | None = None,
        csi: "OnDemand[CsiManager] | None" = None,
        certificates: CertificateLookup = no_certificates,
    ) -> None:
        access = access or VolumeAccess()
        self._catalog = access.catalog
        self._views = access.views
        has_persistent = any(map(is_persistent, pod.spec.volumes))
        self._storage = PodStorage(pod, directory, access, spawner_root, csi) if has_persistent else None
        # None for a pod without claims and host paths.
        self.data: PodData | None = None
        if has_persistent or any(each.volumeSource.HasField("hostPath") for each in pod.spec.volumes):
            from orchestra_agent.volumes import pod_data

            self.data = pod_data.PodData(pod, directory, access, spawner_root)
        self._tokens = tokens
        self._certificates = certificates
        self.pod = pod
        self._directory = directory
        self._node = node
        self._configs = configs
        self._spawner_root = spawner_root
        self._follows_kubelet_defaults = follows_kubelet_defaults(pod, spawner_root)
        # Set by `refresh` and `close`, and during `prepare` by a change of `_catalog`.
        self._changed = asyncio.Event()
        self._write_lock = asyncio.Lock()
        self._is_populated = False
        # Whether replaced files are still on disk. A later `refresh` may have to remove them.
        self._has_replaced_files = False
        self._closed = False

    # -- before the first container --------------------------------------------------------------------

    async def prepare(self, report_failure: Callable[[str], None]) -> bool:
        """Waits until the volumes' sources exist, and creates their directories.

        Returns False if `close` is called meanwhile. `report_failure` is called with the text of each new
        error.
        """
        if not await self._retry_until_success(self._prepare_sources, report_failure):
            return False
        if self._storage is None:
            return True
        unsubscribe = self._catalog.subscribe(self._changed.set)
        try:
            return await self._retry_until_success(
                self._provide_storage, report_failure, repeat_on_change=False
            )
        finally:
            unsubscribe()

    async def _prepare_sources(self) -> None:
        if self.data is None:
            await asyncio.to_thread(self._prepare)
            return
        async with self.data.acquiring_host_paths():
            await self.data.blocking.run(self._prepare)

    async def _provide_storage(self) -> None:
        assert self._storage is not None
        assert self.data is not None
        await self.data.check_claims()
        # The claims' volumes may have been unknown until now.
        async with self.data.acquiring_host_paths():
            await self._storage.provide(self.pod, self._node.name)

    @property
    def has_csi_volumes(self) -> bool:
        """Whether the pod needs `mount_csi_volumes`. This is known after `prepare`."""
        return self._storage is not None and self._storage.has_csi_volumes

    async def mount_csi_volumes(self, report_failure: Callable[[str], None]) -> bool:
        """Waits until the drivers have published the CSI volumes that a container uses, as the kubelet does.

        It retries, reports failures and returns like `prepare`. Raises: PodRejected.
        """
        assert self._storage is not None
        provide = partial(self._storage.provide_csi, self.pod, used_volume_names(self.pod), self._changed.set)
        return await self._retry_until_success(provide, report_failure, repeat_on_change=False)

    async def provide_for_added_container(self, container: str, on_change: Callable[[], None]) -> None:
        """Sets up the CSI volumes that an ephemeral container is the first to use, by `provide_csi`."""
        if self._storage is not None:
            used = used_volume_names(self.pod, container)
            missing = {name for name in used if not self._directory.link(name).is_symlink()}
            await self._storage.provide_csi(self.pod, missing, on_change)

    async def populate(self, report_failure: Callable[[str], None]) -> bool:
        """Writes the volumes' files. Call it once the `tmpfs_volumes` are mounted.

        It retries, reports failures and returns like `prepare`.
        """
        self._is_populated = await self._retry_until_success(
            partial(asyncio.to_thread, self._populate), report_failure
        )
        if self._is_populated and self.pod.spec.volumes:
            self._views.add(self.pod, self._list_views)
            await self._views.wait_until_mounted(self.pod)
        return self._is_populated

    async def stop_updates(self) -> None:
        """Writes no files until the next `populate`, because the `tmpfs_volumes` will be unmounted."""
        async with self._write_lock:
            self._is_populated = False

    def _list_views(self) -> list[View]:
        return views_of(self.pod, self._directory, self._catalog)

    def resume(self, *, is_running: bool = True) -> None:
        """Takes over volumes that were set up before the agent restarted.

        `is_running` is whether the pod may still have processes, and so still uses its persistent volumes.
        """
        if self._storage is not None:
            self._storage.resume(self.pod, is_running=is_running)
        if self.data is not None:
            self.data.resume(is_running=is_running)
        if is_running and self.pod.spec.volumes:
            self._views.add(self.pod, self._list_views)
        self._is_populated = True

    def tmpfs_volumes(self) -> tuple[tuple[str, int], ...]:
        """Returns the directory and the size limit in bytes (0 for none) of each tmpfs that the pod needs."""
        found = []
        for volume in self.pod.spec.volumes:
            source = volume.volumeSource
            if source.HasField("emptyDir") and source.emptyDir.medium == MEMORY:
                # Passing the node selects the kubelet's rule, which also caps the size at the node's memory.
                node = self._node if self._follows_kubelet_defaults else None
                size = memory_limit(source.emptyDir, self.pod, node)
                found.append((str(self._directory.volume(volume.name)), size))
        if self._spawner_root and self._has_secrets():
            found.append((str(self._directory.secrets), 0))
        return tuple(found)

    def huge_page_volumes(self) -> tuple[tuple[str, int], ...]:
        """Returns the directory and the page size in bytes of each hugetlbfs. Call it after `prepare`."""
        return tuple(
            (
                str(self._directory.volume(volume.name)),
                huge_page_bytes(volume.volumeSource.emptyDir, self.pod),
            )
            for volume in self.pod.spec.volumes
            if has_huge_pages(volume.volumeSource.emptyDir)
        )

    def _has_secrets(self) -> bool:
        """Whether a volume has a Secret, a ServiceAccount token or a key in it."""
        return any(is_secret(volume.volumeSource) for volume in self.pod.spec.volumes)

    def _in_spawner(self, path: Path) -> Path:
        """Returns the agent's path to `path` in the spawner's mount namespace, where the tmpfs mounts are."""
        return Path(f"{self._spawner_root}{path}")

    def _root(self, volume: core.Volume) -> Path:
        return self._in_spawner(volume_root(volume, self._directory))

    async def _retry_until_success(
        self,
        attempt: Callable[[], Awaitable[None]],
        report_failure: Callable[[str], None],
        *,
        repeat_on_change: bool = True,
    ) -> bool:
        """Calls `attempt` until it succeeds. Returns False if `close` is called first.

        With `repeat_on_change`, a successful attempt is repeated if its inputs have changed while it ran.
        """
        # A pod without volumes only has to wait for the ConfigMaps and Secrets of its environment variables.
        if not self.pod.spec.volumes and self._configs.complete:
            return not self._closed
        backoff = Backoff(_RETRY_MS, _RETRY_MAX_MS)
        reported = ""
        while not self._closed:
            self._changed.clear()
            try:
                async with self._write_lock:
                    await attempt()
            except NotKnownYet:
                # The master has not sent a needed object yet. When it arrives, `refresh` is called.
                await self._changed.wait()
                continue
            except (VolumeFailure, OSError) as error:
                if str(error) != reported:
                    reported = str(error)
                    report_failure(reported)
            else:
                if not (repeat_on_change and self._changed.is_set()):
                    return not self._closed
                continue
            await wait_until_set(self._changed, backoff.next_ms() / 1000)
        return False

    def _prepare(self) -> None:
        """Checks that the volumes' sources exist, and makes their directories.

        Raises: VolumeFailure, NotKnownYet, OSError.
        """
        # A look-up raises NotKnownYet until the master has sent the object, or reported that it is missing.
        lookup = self._configs.lookup(self.pod.metadata.namespace)
        for kind, name in volume_and_env_references(self.pod):
            lookup(kind, name)
        if self._spawner_root and kubelet_paths(self.pod):
            # A CSI driver's mounts have to reach the node, even if the node's own mounts are not shared.
            KubeletRoot.of(self._directory.data_dir).share()
        for volume in self.pod.spec.volumes:
            source = volume.volumeSource
            if source.HasField("image") or is_persistent(volume):
                # An image is pulled when a container that mounts it starts. `_storage` sets up the persistent
                # volumes.
                continue
            with errors_with_volume_name(volume.name):
                root = volume_root(volume, self._directory)
                if source.HasField("hostPath"):
                    provide_host_path(core.HostPathVolumeSource(path=str(root), type=source.hostPath.type))
                    continue
                if has_generated_files(source):
                    # The result is not needed yet. The call raises if a source is missing.
                    contents_of(source, self._content_inputs(volume))
                elif has_huge_pages(source.emptyDir):
                    if not self._spawner_root:
                        raise VolumeFailure("this node has no namespaces, and cannot mount huge pages")
                    # This call raises if the pod's requests do not fit the medium.
                    huge_page_bytes(source.emptyDir, self.pod)
                root.mkdir(parents=True, exist_ok=True)

    def _populate(self) -> None:
        """Sets up emptyDirs, and writes the files of configMap, secret, downwardAPI and projected volumes.

        Raises: VolumeFailure, NotKnownYet, OSError.
        """
        if self._has_secrets():
            self._in_spawner(self._directory.secrets).chmod(
                _SECRETS_MODE if self._spawner_root else _DISK_SECRETS_MODE
            )
        for volume in self.pod.spec.volumes:
            source = volume.volumeSource
            if not source.HasField("emptyDir") and not has_generated_files(source):
                continue
            with errors_with_volume_name(volume.name), OPERATIONS.storage("volume_mount", plugin_of(volume)):
                if source.HasField("emptyDir"):
                    is_sticky = self._follows_kubelet_defaults and source.emptyDir.medium == MEMORY
                    provide_empty_dir(
                        source.emptyDir, self._root(volume), fs_group(self.pod), is_sticky=is_sticky
                    )
                else:
                    if self._follows_kubelet_defaults:
                        self._set_kubelet_mode(volume)
                    self._write(volume)

    def _set_kubelet_mode(self, volume: core.Volume) -> None:
        """Gives a volume's root the world-writable mode that the kubelet gives it.

        Programs may depend on it: one that copies the volume with `cp -a` gets a directory with that mode.
        """
        root = self._root(volume)
        is_sticky = not volume.volumeSource.HasField("configMap")
        # Make the parent private, so that other Unix users of the node cannot reach the volume.
        root.parent.chmod(_OWNER_ONLY)
        provide_empty_dir(core.EmptyDirVolumeSource(), root, fs_group(self.pod), is_sticky=is_sticky)

    def _content_inputs(self, volume: core.Volume) -> ContentInputs:
        configs = self._configs.lookup(self.pod.metadata.namespace)
        return ContentInputs(self.pod, self._node, configs, self._tokens, self._certificates, volume.name)

    def _write(self, volume: core.Volume) -> bool:
        """Writes the files of one volume. Returns whether they have changed."""
        files = contents_of(volume.volumeSource, self._content_inputs(volume))
        group = fs_group(self.pod)
        if is_secret(volume.volumeSource) and not self._spawner_root:
            # Without a tmpfs the Secret is on the node's disk, so only its owner and the fsGroup may read it.
            mode_mask = _OWNER_AND_GROUP if group >= 0 else _OWNER_ONLY
            files = {
                path: VolumeFile(file.data, file.mode & mode_mask, file.user) for path, file in files.items()
            }
        root = self._root(volume)
        root.mkdir(exist_ok=True)
        return write_files(root, files, group)

    # -- while containers run --------------------------------------------------------------------------

    async def wait_until_refreshed(self) -> None:
        """Waits for the calls of `refresh` that are writing, or about to."""
        async with self._write_lock:
            pass

    async def refresh(self) -> None:
        """Updates the volumes' files while containers run, and retries after disk errors.

        A volume keeps its files when its ConfigMap or Secret is deleted, unless the volume marks that object
        as `optional`. Before `populate` has finished, a call only makes the setup try again at once.
        """
        self._changed.set()
        if not self._is_populated or not any(
            has_generated_files(volume.volumeSource) for volume in self.pod.spec.volumes
        ):
            return
        backoff = Backoff(_REWRITE_MS, _REWRITE_MAX_MS)
        attempt = self._rewrite
        while True:
            async with self._write_lock:
                if self._closed or not self._is_populated:
                    return
                next_step = await asyncio.to_thread(attempt)
            if next_step is None:
                return
            self._changed.clear()
            try:
                async with asyncio.timeout(backoff.next_ms() / 1000):
                    await self._changed.wait()
            except TimeoutError:
                attempt = next_step
            else:
                # There is a newer change, and its own call of `refresh` takes over.
                return

    def _rewrite(self) -> _Step | None:
        """Writes the files. Returns the next step: a retry, the removal of the replaced files, or None."""
        next_step: _Step | None = None
        for volume in self.pod.spec.volumes:
            if not has_generated_files(volume.volumeSource):
                continue
            name = f"{self.pod.metadata.namespace}/{self.pod.metadata.name}/{volume.name}"
            try:
                if self._write(volume):
                    log.debug("updated a volume's files", volume=name)
                    self._has_replaced_files = True
            except (VolumeFailure, NotKnownYet) as error:
                log.info("a volume keeps its files", volume=name, why=error)
            except OSError as error:
                log.warning("cannot write a volume's files", volume=name, why=error)
                next_step = self._rewrite
        if next_step is None and self._has_replaced_files:
            return self._remove_replaced_files
        return next_step

    def _remove_replaced_files(self) -> None:
        for volume in self.pod.spec.volumes:
            if has_generated_files(volume.volumeSource):
                remove_replaced(self._root(volume))
        self._has_replaced_files = False

    async def close(self) -> None:
        """Stops all updates because the pod is ending, and waits for a running write."""
        self._closed = True
        self._changed.set()
        async with self._write_lock:
            pass

    async def release(self) -> None:
        """Unmounts and releases the persistent volumes. Call it once the pod's processes are gone.

        It does not wait for CSI drivers, so that a slow one does not keep the pod's resources allocated.
        """
        if self.data is not None:
            await self.data.release()
        await self._views.remove(self.pod.metadata.uid)
        if self._storage is not None:
            await self._storage.release(self.pod)

    def may_write_remotely(self, *, is_released: bool) -> bool:
        """Whether an NFS or CSI volume may still be mounted. `is_released`: `release` has returned."""
        storage = self._storage
        return storage is not None and storage.may_write_remotely(self.pod, is_released=is_released)

    async def wait_until_unpublished(self) -> None:
        """Waits until the CSI drivers have unpublished the volumes. Call it after `release`."""
        if self._storage is not None:
            await self._storage.wait_until_unpublished(self.pod)
