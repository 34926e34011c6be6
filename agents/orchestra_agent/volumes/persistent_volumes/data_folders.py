"""Notices when the folder of a plain provisioned volume is gone, or is not the one that its pods have."""

import os
import stat
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.problems.missing_data import IN_USE_BY_READER
from orchestra.pb import core, storage
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.volumes.persistent_volumes.catalog import StaleMount, VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_places import ProcDirectories, find_displaced_mount

log = get_logger("agent.volumes")


class _Use(NamedTuple):
    # The folder's device and inode, or None if it is gone. A mounted inode's number is not reused.
    identity: tuple[int, int] | None
    pod_uids: set[str]


class DataFolders:
    def __init__(
        self,
        node: str,
        data_dir: Path,
        catalog: VolumeCatalog,
        running_pod: Callable[[str], core.Pod | None],
        proc_directories: ProcDirectories,
    ) -> None:
        self._node = node
        self._data_dir = data_dir.absolute()
        self._catalog = catalog
        self._running_pod = running_pod
        self._proc_directories = proc_directories
        # By the volume's name: the last use in which all containers had the present folder.
        self._verified: dict[str, _Use] = {}

    async def check(self, provisioned: Iterable[storage.PersistentVolume]) -> None:
        """Tells the catalog what it finds. It hangs if a volume's disk does."""
        paths = {each.metadata.name: self._path_of(each) for each in provisioned if self._is_checked(each)}
        identities = await in_daemon_thread(lambda: {name: _identity(path) for name, path in paths.items()})
        uses = {name: _Use(identity, self._catalog.users(name)) for name, identity in identities.items()}
        changed = {name: use for name, use in uses.items() if use != self._verified.get(name)}
        try:
            directories = await self._proc_directories() if changed else {}
            for name, use in changed.items():
                await self._check_mounts(name, paths[name], use, directories)
        except (OSError, RuntimeFailure) as error:
            log.debug("cannot read the containers' mounts", why=error)
        for name, identity in identities.items():
            if identity is None:
                self._catalog.check_again(name)
        for name in self._verified.keys() - self._catalog.volumes.keys():
            del self._verified[name]

    def _is_checked(self, volume: storage.PersistentVolume) -> bool:
        is_plain = volumes.node_of(volume) == self._node and not volumes.is_mirrored(volume)
        return is_plain and volumes.PROVIDED in volume.metadata.annotations

    def _path_of(self, volume: storage.PersistentVolume) -> str:
        return str(self._data_dir / volumes.home_of(volume) / volumes.DATA_FOLDER)

    async def _check_mounts(self, name: str, path: str, use: _Use, directories: Mapping[str, str]) -> None:
        def source_of(pod: core.Pod, volume: core.Volume, mount: core.VolumeMount, *, writes: bool) -> str:
            bound = self._catalog.volume_of(pod.metadata.namespace, volumes.claim_name(pod, volume))
            is_read_only = mount.readOnly or volume.volumeSource.persistentVolumeClaim.readOnly
            is_this = bound is not None and name in (bound.metadata.name, volumes.link_source(bound))
            return path if is_this and writes != is_read_only else ""

        self._verified.pop(name, None)
        stale = {}
        for pod in filter(None, map(self._running_pod, use.pod_uids)):
            title = f"(pod {pod.metadata.namespace}/{pod.metadata.name})"
            find = partial(find_displaced_mount, path, [pod], directories)
            if found := await find(partial(source_of, writes=True)):
                stale[pod.metadata.uid] = StaleMount(
                    not found.is_deleted, f"{found.path} {found.why} {title}"
                )
            elif found := await find(partial(source_of, writes=False)):
                stale[pod.metadata.uid] = StaleMount(False, f"{found.path} {IN_USE_BY_READER} {title}")
        self._catalog.set_stale_mounts(name, stale)
        if not stale:
            self._verified[name] = use


def _identity(path: str) -> tuple[int, int] | None:
    """Returns None unless the path is a directory. It blocks."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return (status.st_dev, status.st_ino) if stat.S_ISDIR(status.st_mode) else None
