"""Remembers which namespaces' pods have mounted which host paths, and whether for writing.

Only admitted pods reach a node, so a record proves that the namespace may use the path, even while its pods
are stopped. Records never expire, because they also tell where pods may have left symbolic links.
"""

import contextlib
import hashlib
import json
import os
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.objects.volumes import claim_name, host_paths
from orchestra.objects.volumes.copies import STAGING_FOLDER
from orchestra.pb import core
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.node.data_dir import HOST_FOLDERS_FOLDER
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.blocking import BlockingCalls
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

log = get_logger("agent.volumes")

_RECORD_FILE: Final = "record.json"
_CACHE_SECONDS: Final = 60 * 24 * 3600
# As in Linux.
_LINKS_MAX: Final = 40
# Pods that share a folder start in different threads, and would use the same temporary file.
_WRITING: Final = threading.Lock()


class HostMount(NamedTuple):
    path: str
    is_writable: bool

    def uses(self, folder: str) -> bool:
        """Whether the pod can change a folder, or would keep seeing its old files after a restore."""
        real = os.path.realpath(self.path)
        return host_paths.is_within(real, folder) or (self.is_writable and host_paths.is_within(folder, real))


class Record(NamedTuple):
    # The path with its symbolic links resolved, when a pod last mounted it.
    real_path: str
    # Without this, the record permits a backup, but no restore.
    is_writable: bool = True


def mounts_of(pod: core.Pod, catalog: VolumeCatalog) -> list[HostMount]:
    """Returns the paths with data that a pod mounts, directly or through a claim."""
    return [
        HostMount(path, bool(host_paths.writable_targets(pod.spec, volume.name)))
        for volume in pod.spec.volumes
        if (path := host_path_of(pod, volume, catalog))
    ]


def host_path_of(pod: core.Pod, volume: core.Volume, catalog: VolumeCatalog) -> str:
    """Returns "" unless the volume is a path with data."""
    bound = catalog.volume_of(pod.metadata.namespace, claim_name(pod, volume))
    return (
        host_paths.path_of_volume(bound) if bound else host_paths.host_path_of(volume.volumeSource.hostPath)
    )


@contextlib.asynccontextmanager
async def acquiring(
    pod: core.Pod,
    catalog: VolumeCatalog,
    data_dir: Path,
    blocking: BlockingCalls,
    check: Callable[[], Awaitable[set[str]]],
) -> AsyncIterator[None]:
    """Registers a starting pod, whose paths the block creates.

    check: raises unless the paths have their data, and returns the paths that begin empty.

    Raises: VolumeFailure during their restore, or if one does not respond.
    """
    mounts = mounts_of(pod, catalog)
    if not mounts:
        yield
        return
    checked: set[str] = set()
    # Another restore may begin during a check.
    while unchecked := catalog.held_folders - checked:
        folder = unchecked.pop()
        for mount in mounts:
            if await blocking.run(partial(mount.uses, folder)):
                raise VolumeFailure(f"{mount.path} is being restored from a backup")
        checked.add(folder)
    catalog.host_path_users[pod.metadata.uid] = pod
    records = FolderRecords(data_dir, pod.metadata.namespace)
    fresh = await blocking.run(partial(records.fresh_paths, mounts))
    await blocking.run(partial(records.note, mounts, is_starting=True))
    fresh |= await check()
    try:
        yield
    finally:
        if fresh:
            await in_daemon_thread(partial(records.draw_origins, fresh))


def resume(pod: core.Pod, catalog: VolumeCatalog, data_dir: Path, *, is_running: bool) -> None:
    """Registers a pod that was started by an earlier agent, which may have kept no records."""
    if is_running:
        catalog.host_path_users[pod.metadata.uid] = pod
    FolderRecords(data_dir, pod.metadata.namespace).note(mounts_of(pod, catalog), is_starting=False)


def is_empty(path: str) -> bool:
    """Whether a directory or a file has no content. Raises: OSError."""
    from orchestra_agent.volumes.persistent_volumes.folder_names import WORK_SUFFIX

    if not os.path.isdir(path):
        return not os.path.getsize(path)
    with os.scandir(path) as entries:
        return all(each.name in ("lost+found", WORK_SUFFIX) for each in entries)


class FolderRecords:
    """The records of one namespace. The methods block."""

    def __init__(self, data_dir: Path, namespace: str) -> None:
        self._top = data_dir / HOST_FOLDERS_FOLDER
        self._namespace = namespace

    def home(self, path: str) -> Path:
        """Returns the directory with a folder's record and the caches of its backups."""
        return self._top / hashlib.sha256(os.fsencode(f"{self._namespace} {path}")).hexdigest()[:32]

    def get(self, path: str) -> Record | None:
        return _read(self.home(path))

    def paths(self) -> list[str]:
        """Returns the paths that pods of the namespace have written to, except those with symbolic links."""
        found = ((home, _read(home)) for home in self._top.glob("*"))
        return [
            it.real_path for home, it in found if it and it.is_writable and self.home(it.real_path) == home
        ]

    def put(self, path: str, record: Record) -> None:
        """Stores a record durably. Raises: OSError."""
        # An agent that knows only writable records takes one with a second field for damaged.
        fields = [record.real_path] if record.is_writable else record
        self._write(self.home(path) / _RECORD_FILE, json.dumps(fields))

    def expire_caches(self, *, in_use: str) -> None:
        """Removes restic's caches of the folders that no namespace backs up any more. Raises: OSError."""
        os.utime(self.home(in_use))
        for home in self._top.iterdir():
            if home.stat().st_mtime < time.time() - _CACHE_SECONDS:
                remove_tree(home / STAGING_FOLDER)

    def cache_home(self, name: str) -> Path:
        """Creates the directory for the caches of storage that is no folder of the node. Raises: OSError."""
        self._top.mkdir(mode=0o700, exist_ok=True)
        self.home(name).mkdir(mode=0o700, exist_ok=True)
        self.expire_caches(in_use=name)
        return self.home(name)

    def _write(self, file: Path, text: str) -> None:
        self._top.mkdir(mode=0o700, exist_ok=True)
        file.parent.mkdir(mode=0o700, exist_ok=True)
        with _WRITING:
            replace_file(SystemDisk(), file, text.encode())

    def _origin_file(self, real_path: str) -> Path:
        return self._top / "origins" / hashlib.sha256(os.fsencode(real_path)).hexdigest()[:32]

    def origin(self, real_path: str) -> str:
        """Returns the ID for `HostFolder.origins`, or "". All namespaces share it. Raises: OSError."""
        try:
            origin = self._origin_file(real_path).read_text(errors="replace")
            # The user may have put the data back, or mounted its disk.
            return origin if origin.startswith(f"{os.stat(real_path).st_ino}-") else ""
        except FileNotFoundError:
            return ""

    def drop_origin(self, real_path: str) -> None:
        self._origin_file(real_path).unlink(missing_ok=True)

    def fresh_paths(self, mounts: Iterable[HostMount]) -> set[str]:
        """Returns the real paths that begin without data, including the parents of a missing one."""
        found = set()
        for mount in mounts:
            path = os.path.realpath(mount.path)
            while not os.path.exists(path):
                found.add(path)
                path = os.path.dirname(path)
            # A folder that the agent cannot read has no backups either.
            with contextlib.suppress(OSError):
                record = self.get(mount.path)
                is_first_writer = mount.is_writable and not (record and record.is_writable)
                if is_first_writer and is_empty(path) and not self.origin(path):
                    found.add(path)
        return found

    def draw_origins(self, fresh_paths: Iterable[str]) -> None:
        for path in filter(os.path.exists, fresh_paths):
            try:
                self._write(self._origin_file(path), f"{os.stat(path).st_ino}-{os.urandom(8).hex()}")
            except OSError as error:
                log.warning("cannot record that a host path is new", path=path, why=error)

    def note(self, mounts: Iterable[HostMount], *, is_starting: bool) -> None:
        """Records a pod's mounts. Unless the pod is starting, the paths are not touched: they may hang."""
        for path, is_writable in mounts:
            try:
                old = self.get(path)
                # A read-only mount must not redirect a writable record to where a link leads now.
                if old and old.is_writable and not is_writable:
                    continue
                known_path = old.real_path if old and old.is_writable == is_writable else path
                new = Record(os.path.realpath(path) if is_starting else known_path, is_writable)
                if new != old:
                    self.put(path, new)
            except OSError as error:
                # The pod starts all the same, and the folder's backup reports the missing record.
                log.warning("cannot record a host path for backups", path=path, why=error)

    def resolve(self, path: str, *, only_reads: bool = False) -> str:
        """Resolves a folder's symbolic links. Raises: OrchestraError, OSError.

        A link that a pod may have made is followed only to what the namespace has mounted through it.
        """
        record = self.get(path)
        real = os.path.realpath(path)
        if real == path or (record and real == record.real_path and (record.is_writable or only_reads)):
            return real
        writable = [each.real_path for each in map(_read, self._top.glob("*")) if each and each.is_writable]
        # The records of `resume` are not resolved.
        writable += [os.path.realpath(each) for each in writable]
        resolved = "/"
        names = path.split("/")
        links = 0
        while names:
            step = os.path.normpath(os.path.join(resolved, names.pop(0)))
            if not os.path.islink(step):
                resolved = step
                continue
            links += 1
            if links > _LINKS_MAX:
                raise OrchestraError(f"{path} has too many levels of symbolic links")
            if any(host_paths.is_within(resolved, each) for each in writable):
                raise OrchestraError(f"{path} leads through a symbolic link that a pod may have made")
            names[:0] = os.path.join(resolved, os.readlink(step)).split("/")
            resolved = "/"
        return resolved


def _read(home: Path) -> Record | None:
    """Returns None for a missing or damaged record, which the next pod writes again."""
    try:
        real_path, *others = json.loads((home / _RECORD_FILE).read_bytes())
        return Record(str(real_path), is_writable=not others)
    except (FileNotFoundError, NotADirectoryError, ValueError, TypeError):
        return None
