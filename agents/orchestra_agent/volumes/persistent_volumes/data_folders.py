"""Notices when the folder of a plain provisioned volume is gone, or is not the one that its pods have."""

import os
import stat
from collections.abc import Callable, Iterable
from pathlib import Path

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.pb import core, storage
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_places import ProcDirectories, find_displaced_mount

log = get_logger("agent.volumes")

# A directory's device and inode. The number of an inode is not reused while a container has it mounted.
_Identity = tuple[int, int]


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
        # By the volume's name: its folder when no container was last found to have another one.
        self._verified: dict[str, _Identity] = {}

    async def check(self, provisioned: Iterable[storage.PersistentVolume]) -> None:
        """Tells the catalog what it finds. It hangs if a volume's disk does."""
        paths = {each.metadata.name: self._path_of(each) for each in provisioned if self._is_checked(each)}
        identities = await in_daemon_thread(lambda: {name: _identity(path) for name, path in paths.items()})
        for name, identity in identities.items():
            if identity is None or identity != self._verified.get(name):
                self._verified.pop(name, None)
                if await self._check_mounts(name, paths[name]) and identity is not None:
                    self._verified[name] = identity
            if identity is None:
                self._catalog.check_again(name)
        for name in self._verified.keys() - self._catalog.volumes.keys():
            del self._verified[name]

    def _is_checked(self, volume: storage.PersistentVolume) -> bool:
        is_plain = volumes.node_of(volume) == self._node and not volumes.is_mirrored(volume)
        return is_plain and volumes.PROVIDED in volume.metadata.annotations

    def _path_of(self, volume: storage.PersistentVolume) -> str:
        return str(self._data_dir / volumes.home_of(volume) / volumes.DATA_FOLDER)

    async def _check_mounts(self, name: str, path: str) -> bool:
        """Returns whether all running containers have the folder that is now at the volume's path."""

        def source_of(pod: core.Pod, volume: core.Volume, mount: core.VolumeMount) -> str:
            bound = self._catalog.volume_of(pod.metadata.namespace, volumes.claim_name(pod, volume))
            return path if bound and name in (bound.metadata.name, volumes.link_source(bound)) else ""

        reasons = {}
        for pod in filter(None, map(self._running_pod, self._catalog.users(name))):
            try:
                found = await find_displaced_mount(path, [pod], source_of, self._proc_directories)
            except RuntimeFailure as error:
                log.debug("cannot list the containers", why=error)
                return False
            if found:
                reasons[pod.metadata.uid] = f"{found.path} {found.why}"
        self._catalog.set_displaced(name, reasons)
        return not reasons


def _identity(path: str) -> _Identity | None:
    """Returns None unless the path is a directory. It blocks."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return (status.st_dev, status.st_ino) if stat.S_ISDIR(status.st_mode) else None
