"""Finds out where a folder's data is, if not at its path. The synchronous functions block.

A container keeps the directory that it has mounted, whatever later happens to the path on the host.
"""

import os
import re
import stat
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.waiting import in_daemon_thread
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import host_paths
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.pb import core
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED
from orchestra_agent.volumes.persistent_volumes.host_folders import host_path_of

_REMOTE_FILE_SYSTEMS: Final = re.compile(
    r"nfs\d?|cifs|smb\d?|ceph|afs|lustre|gfs2|ocfs2|beegfs"
    # Most FUSE file systems are clients, such as sshfs and rclone. These few serve local disks.
    r"|fuse(?!blk|\.(mergerfs|bindfs|gocryptfs|shfs|fuse-overlayfs)$).*"
)

# As `Runtime.proc_directories`.
ProcDirectories = Callable[[], Awaitable[Mapping[str, str]]]
# Returns the node's path of the volume of a pod's mount, or "" to ignore the mount.
MountSource = Callable[[core.Pod, core.Volume, core.VolumeMount], str]


class Displaced(NamedTuple):
    """A directory that a running container has mounted, and that is no longer the one at its host path."""

    path: str
    # For `FolderRecord.missing`.
    why: str
    # Its present path, if it has one.
    moved_to: str = ""

    @property
    def is_deleted(self) -> bool:
        return self.why == missing_data.IN_USE_DELETED


class _Bind(NamedTuple):
    proc_directory: str
    source: str
    target: str


async def find_displaced(
    folder: str, pods: Iterable[core.Pod], catalog: VolumeCatalog, proc_directories: ProcDirectories
) -> Displaced | None:
    """Checks the pods' writable mounts of a host folder."""

    def source_of(pod: core.Pod, volume: core.Volume, mount: core.VolumeMount) -> str:
        path = host_path_of(pod, volume, catalog)
        return "" if mount.readOnly or host_paths.is_system_path(path) else path

    writers = [pod for pod in pods if not host_paths.is_driver(pod.spec)]
    return (
        await find_displaced_mount(folder, writers, await proc_directories(), source_of) if writers else None
    )


async def find_displaced_mount(
    folder: str, pods: Iterable[core.Pod], proc_directories: Mapping[str, str], source_of: MountSource
) -> Displaced | None:
    """Checks the pods' mounts of a folder and of its parts. A directory that still exists is preferred."""
    by_uid = {pod.metadata.uid: pod for pod in pods}
    binds: list[_Bind] = []
    for name, directory in proc_directories.items():
        uid, _, rest = name.partition("/")
        if uid in by_uid:
            binds += _binds_of(by_uid[uid], rest.partition("/")[0], directory, source_of)
    return await in_daemon_thread(partial(_displaced_among, binds, folder))


def _binds_of(pod: core.Pod, name: str, proc_directory: str, source_of: MountSource) -> Iterator[_Bind]:
    volumes = {each.name: each for each in pod.spec.volumes}
    for container in (each for each in (*pod.spec.initContainers, *pod.spec.containers) if each.name == name):
        for mount in container.volumeMounts:
            path = source_of(pod, volumes[mount.name], mount) if mount.name in volumes else ""
            if path and not mount.subPathExpr:
                yield _Bind(
                    proc_directory, normalized(f"{path}/{mount.subPath}"), normalized(mount.mountPath)
                )


def _displaced_among(binds: Iterable[_Bind], folder: str) -> Displaced | None:
    real = os.path.realpath(folder)
    inside = (
        it for it in binds if is_within(it.source, folder) or is_within(os.path.realpath(it.source), real)
    )
    found = [each for each in map(_displacement, inside) if each and not is_within(each.moved_to, real)]
    return min(found, key=lambda each: each.is_deleted, default=None)


def _displacement(bind: _Bind) -> Displaced | None:
    try:
        # Without a mount namespace, a container opens the node's path, and the mounts are the node's.
        if os.path.samefile(f"{bind.proc_directory}/ns/mnt", "/proc/self/ns/mnt"):
            return None
        mounts = [
            each for each in mountinfo.read(f"{bind.proc_directory}/mountinfo") if each.point == bind.target
        ]
        # With several, the container has mounted something of its own there.
        if len(mounts) != 1:
            return None
        used = os.stat(f"{bind.proc_directory}/root{bind.target}")
        # Editors replace a single file whenever they save it.
        if not stat.S_ISDIR(used.st_mode) or _is_at(used, bind.source):
            return None
    except OSError:
        # The container has just ended, or the agent may not look into it or at the path.
        return None
    if not used.st_nlink:
        return Displaced(bind.source, missing_data.IN_USE_DELETED)
    paths = [
        normalized(f"{each.point}/{os.path.relpath(mounts[0].root, each.root)}")
        for each in mountinfo.read()
        if each.device == mounts[0].device and is_within(mounts[0].root, each.root.rstrip("/"))
    ]
    real = os.path.realpath(bind.source)
    # A disk may be mounted in several places.
    paths.sort(key=lambda each: len(os.path.commonpath([each, real])), reverse=True)
    if real in paths:
        return Displaced(bind.source, missing_data.IN_USE_COVERED)
    if moved_to := next((mountinfo.printable(each) for each in paths if _is_at(used, each)), ""):
        return Displaced(bind.source, f"{missing_data.IN_USE_MOVED} {moved_to}", moved_to)
    return Displaced(bind.source, missing_data.IN_USE_UNMOUNTED)


def _is_at(status: os.stat_result, path: str) -> bool:
    try:
        return os.path.samestat(status, os.stat(path))
    except (FileNotFoundError, NotADirectoryError):
        return False


def is_remote(mount: mountinfo.Mount | None) -> bool:
    return mount is not None and bool(_REMOTE_FILE_SYSTEMS.fullmatch(mount.type))


def half_restored_folder(path: str) -> str:
    """Returns a folder at, above or inside a path that an interrupted restore has left as a mix, or ""."""
    real = Path(os.path.realpath(path))
    # Such a folder is a mount point or has one. A network mount that the caller does not need may hang.
    local = (each for each in mountinfo.read() if not is_remote(each) and each.type != "autofs")
    inside = [] if host_paths.is_system_path(path) else [it for it in local if is_within(it.point, str(real))]
    starts = (real, *(Path(each.point) for each in inside))
    folders = sorted({each for start in starts for each in (start, *start.parents)})
    marked = (each for each in folders if os.path.lexists(each / HALF_RESTORED))
    return mountinfo.printable(str(next(marked, "")))


def mount_point_of(real_path: str) -> str:
    """Returns the mount point of the file system that has a path, or would get it. Raises: OSError."""
    path = Path(real_path)
    mount = mountinfo.mount_of(str(next(filter(Path.exists, (path, *path.parents)))))
    return mountinfo.printable(mount.point) if mount else ""


def absent_mount(real_path: str, former_points: Iterable[str]) -> str:
    """Returns one of a path's former mount points at which nothing is mounted, or "". Raises: OSError."""
    present = mount_point_of(real_path)
    path = mountinfo.printable(real_path)
    absent = (each for each in former_points if len(each) > len(present) and is_within(path, each))
    return max(absent, default="") if present else ""
