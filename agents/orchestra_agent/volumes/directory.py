"""The layout of a pod's directory on the node.

DATA_DIR/pods/<namespace>_<name>_<uid>/ contains:

    volumes/<volume>              a volume that is deleted with the pod, such as an emptyDir
    links/<volume>                a symlink to a volume that outlives the pod
    used/<persistent volume>      an empty file that tells a restarted agent that the pod uses this volume
    secrets/<volume>              a volume with Secrets; on a tmpfs if the agent is allowed to mount one
    account/                      the ServiceAccount's token and files; see `service_account_folder`
    certificates/                 the keys and certificates of podCertificate sources, for a restarted agent
    user-ids                      the first host uid of the pod's user namespace, if it has one
    revision                      a resourceVersion of the pod, which the node's stored copy of it lacks
    runtime-handler               the handler of the pod's RuntimeClass, once the node has accepted it
    logs/<container>/<run>.log    logs; `logs` may instead be a symlink, see node_logs.py and `log_offset`
    work/<container>              the default working directory of a container that has no image
    root/<container>.<run>        a container's writable overlayfs layer
    root/<container>.kept         in its place, the files that a container with Docker options keeps

DATA_DIR is the agent's data directory, and the spawner has its own tmpfs at DATA_DIR/spawner. A pod's logs
are *published* if they are stored in the node's log folder, such as /var/log, where log shippers read them.
"""

import contextlib
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.node.data_dir import DATA_DIR_MODE
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes import node_logs
from orchestra_agent.volumes.files.disk_use import DiskUse, disk_use
from orchestra_agent.volumes.view_mounts import remove_views

# The pod's name is truncated to this length, so that the directory's name stays within 255 bytes.
_POD_NAME_LENGTH_MAX = 120
# A log is kept for at least this long after its last line, so that log shippers find it even if the container
# restarts in quick succession. It is the interval of the kubelet's garbage collection.
_LOG_AGE_SECONDS_MIN = 60
_EARLIER_LOGS_MAX = 32
_EARLIER_LOG_BYTES_MAX = 50 << 20


@dataclass(frozen=True, slots=True)
class PodDirectory:
    """The paths in one pod's directory."""

    path: Path

    @classmethod
    def of(cls, data_dir: Path, pod: core.Pod) -> "PodDirectory":
        """The directory of a pod, which may not exist yet."""
        metadata = pod.metadata
        return cls(
            data_dir / "pods" / f"{metadata.namespace}_{metadata.name[:_POD_NAME_LENGTH_MAX]}_{metadata.uid}"
        )

    @property
    def scratch(self) -> Path:
        """The folder for the containers' writable layers, which the spawner creates inside it."""
        return self.path / "root"

    @property
    def secrets(self) -> Path:
        """The folder for the volumes that contain Secrets."""
        return self.path / "secrets"

    @property
    def data_dir(self) -> Path:
        return self.path.parents[1]

    @property
    def used(self) -> Path:
        """The folder that has an entry for each PersistentVolume that the pod uses."""
        return self.path / "used"

    @property
    def user_ids(self) -> Path:
        """The file with the first host uid of the pod's user namespace, if the pod has such a namespace."""
        return self.path / "user-ids"

    def link(self, name: str) -> Path:
        """The symlink to a volume that outlives the pod."""
        return self.path / "links" / name

    def set_link(self, name: str, path: Path) -> None:
        """Creates or replaces the symlink to a volume. Raises: OSError."""
        link = self.link(name)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(path)

    def mounts(self, pod: core.Pod) -> Path:
        """Returns the folder below which the pod's NFS exports and block devices are mounted.

        It is in the spawner's tmpfs, so that the spawner can pass these mounts on to new containers.
        """
        return self.data_dir.resolve() / "spawner" / f"mounts-{pod.metadata.uid}"

    def service_account_folder(self, pod: core.Pod, *, in_memory: bool) -> Path:
        """Returns the folder for the token and the other files of the pod's ServiceAccount.

        With `in_memory` it is in the spawner's tmpfs, so that the pod needs no tmpfs of its own.
        """
        return (
            self.data_dir / "spawner" / f"account-{pod.metadata.uid}" if in_memory else self.path / "account"
        )

    def certificates(self, pod: core.Pod, *, in_memory: bool) -> Path:
        """Returns the folder for the pod's keys and certificates. See `service_account_folder`."""
        if in_memory:
            return self.data_dir / "spawner" / f"certificates-{pod.metadata.uid}"
        return self.path / "certificates"

    def volume(self, name: str) -> Path:
        """The directory of a volume that is deleted with the pod, and contains no Secrets."""
        return self.path / "volumes" / name

    def work(self, container: str) -> Path:
        """The default working directory of a container that has neither an image nor a workingDir."""
        return self.path / "work" / container

    def home(self, container: str) -> Path:
        """The HOME and TMPDIR of a container under Landlock."""
        return self.path / "home" / container

    def layer(self, container: str, run: int) -> Path:
        """The writable layer of one run, with the files that the container wrote outside of volumes."""
        return self.scratch / f"{container}.{run}"

    def kept_files(self, container: str) -> Path:
        """The folder with the writable layer and the anonymous volumes of a container with Docker options."""
        return self.scratch / f"{container}.kept"

    def written_files(self, container: str, run: int) -> Path:
        """Returns the folder with all files that a run has written outside of the pod's volumes."""
        kept = self.kept_files(container)
        return kept if kept.exists() else self.layer(container, run)

    def log(self, container: str, run: int) -> Path:
        """The newest log file of one run."""
        return self.logs / container / f"{run - self.log_offset}.log"

    @property
    def logs(self) -> Path:
        """The folder of the logs, or the symlink to it."""
        return self.path / "logs"

    @property
    def log_offset(self) -> int:
        """The difference between a run's number and the number in its log file's name.

        Published logs start at 0.log, since log shippers take that number for the container's restart count.
        Other logs start at 1.log.
        """
        return 1 if self.logs.is_symlink() else 0

    def link_log_for_shippers(self, container: str, run: int, container_id: str) -> None:
        """Adds a run's log to the symlinks in /var/log/containers."""
        if (folder := node_logs.published_folder(self.logs)) is not None:
            node_logs.add_container_link(folder, container, self.log(container, run).name, container_id)

    def earlier_logs(self, container: str, run: int) -> list[Path]:
        """Returns the logs of the runs before `run` that are kept, the oldest first. It blocks.

        For a container with Docker options, these are as many as fit into _EARLIER_LOGS_MAX and
        _EARLIER_LOG_BYTES_MAX, including those from its predecessors. The previous run's log always counts.
        """
        own = [
            each for each in numbered_logs(self.logs / container) if int(each.stem) < run - self.log_offset
        ]
        if not self.kept_files(container).exists():
            return own[-1:]
        kept: list[Path] = []
        size = 0
        for log in reversed([*numbered_logs(self.inherited_logs(container)), *own][-_EARLIER_LOGS_MAX:]):
            with contextlib.suppress(FileNotFoundError):
                size += sum(part.stat().st_size for part in log.parent.glob(f"{log.name}*"))
            if kept and size > _EARLIER_LOG_BYTES_MAX:
                break
            kept.insert(0, log)
        return kept

    def inherited_logs(self, container: str) -> Path:
        """The folder with the logs that a container has written in the pod's predecessors."""
        return self.kept_files(container) / "logs"

    def remove_runs_before(self, container: str, run: int) -> None:
        """Removes the files of a container's earlier runs, except `earlier_logs`. It blocks.

        A writable layer is normally deleted when its run exits, but a power cut leaves it behind. Files that
        cannot be removed are left for the next call.
        """
        with contextlib.suppress(OSError):
            for layer in list(self.scratch.iterdir()):
                name, _, number = layer.name.rpartition(".")
                if name == container and number.isdecimal() and int(number) < run:
                    remove_tree(layer)
        with contextlib.suppress(OSError):
            kept = self.earlier_logs(container, run)
            for file in list(self.inherited_logs(container).glob("*")):
                if _newest_part(file) not in kept:
                    file.unlink()
            for file in list((self.logs / container).iterdir()):
                # The name is N.log, or that of a rotated part, such as N.log.1.
                number = file.name.partition(".")[0]
                is_old = number.isdecimal() and int(number) < run - 1 - self.log_offset
                if is_old and _newest_part(file) not in kept and not _is_recent(file):
                    file.unlink()
        if (folder := node_logs.published_folder(self.logs)) is not None:
            node_logs.remove_container_links(folder)

    def disk_use(self) -> DiskUse:
        """Returns the bytes and the inodes that the pod's files use, including its logs. It blocks."""
        own = disk_use(self.path)
        folder = node_logs.published_folder(self.logs)
        logs = DiskUse() if folder is None else disk_use(folder)
        return DiskUse(own.size + logs.size, own.files + logs.files)

    def make(self, pod: core.Pod, *, logs_in: Path | None = None) -> None:
        """Creates the missing directories for logs and writable layers.

        `logs_in` is the node's log folder. The logs are then published there, and `logs` is a symlink to
        their folder. Without `logs_in`, they stay in the pod's directory.
        """
        os.makedirs(os.path.dirname(self.path), DATA_DIR_MODE, exist_ok=True)
        os.makedirs(self.scratch, exist_ok=True)
        if pod.metadata.resourceVersion and not self.pod_revision():
            # A pod must also restart on a full disk.
            with contextlib.suppress(OSError):
                (self.path / "revision").write_text(pod.metadata.resourceVersion)
        if logs_in is not None:
            node_logs.publish(self.logs, logs_in, pod)
        if (folder := node_logs.published_folder(self.logs)) is not None:
            # /var/log may be in memory, and empty after a boot.
            folder.mkdir(parents=True, exist_ok=True)
        names = [container.name for container in (*pod.spec.initContainers, *pod.spec.containers)]
        names += [container.ephemeralContainerCommon.name for container in pod.spec.ephemeralContainers]
        for name in names:
            os.makedirs(f"{self.path}/logs/{name}", exist_ok=True)

    def pod_revision(self) -> int:
        """Returns a resourceVersion that the pod has had, or 0 if none was saved."""
        try:
            return int((self.path / "revision").read_bytes())
        except (OSError, ValueError):
            return 0

    def saved_handler(self) -> str:
        """Returns what `save_handler` has saved, or ""."""
        try:
            return (self.path / "runtime-handler").read_text()
        except FileNotFoundError:
            return ""

    def save_handler(self, handler: str) -> None:
        """Saves the handler of the pod's RuntimeClass, unless the disk is full."""
        if not self.saved_handler():
            with contextlib.suppress(OSError):
                (self.path / "runtime-handler").write_text(handler)

    def remove(self) -> None:
        """Removes the pod's directory and logs, except for files that the agent may not delete."""
        node_logs.unpublish(self.logs)
        remove_views(KubeletRoot.of(self.data_dir), uid=self.path.name.rpartition("_")[2])
        remove_tree(self.path)

    def remove_until_next_start(self, pod: core.Pod) -> None:
        """Like `remove`, but keeps the containers' files, logs and emptyDirs on disk, as a power cut does."""
        remove_views(KubeletRoot.of(self.data_dir), uid=self.path.name.rpartition("_")[2])
        for name in ("links", "used", "secrets", "account", "certificates"):
            remove_tree(self.path / name)
        for volume in pod.spec.volumes:
            # An agent that may not mount a tmpfs has such a volume on its disk.
            if volume.volumeSource.emptyDir.medium:
                remove_tree(self.volume(volume.name))


def numbered_logs(folder: Path) -> list[Path]:
    """Returns the newest file of each run's log in a folder, in the order of the runs."""
    return sorted(
        (each for each in folder.glob("*.log") if each.stem.isdecimal()), key=lambda each: int(each.stem)
    )


def _newest_part(log_file: Path) -> Path:
    return log_file.with_name(f"{log_file.name.partition('.')[0]}.log")


def _is_recent(log_file: Path) -> bool:
    # After a boot without a real-time clock, old files seem to be from the future.
    return abs(time.time() - log_file.lstat().st_mtime) < _LOG_AGE_SECONDS_MIN


def remove_orphaned_directories(data_dir: Path, uids: Callable[[], set[str]]) -> None:
    """Removes the directories of pods that are not on this node any more.

    `uids` returns the uids of the node's pods. It is called after listing the disk, so that a pod that is
    just being added keeps its directory.
    """
    pods = data_dir / "pods"
    try:
        names = os.listdir(pods)
    except OSError:
        # There was no pod yet, or the disk is broken.
        return
    known = uids()
    for name in names:
        if name.rpartition("_")[2] not in known:
            PodDirectory(pods / name).remove()
