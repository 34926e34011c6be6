"""Shows the pods' volumes where the kubelet keeps them: in /var/lib/kubelet/pods/<uid>/volumes.

Backup tools such as Velero read the volumes' files there. The agent keeps volumes elsewhere, so it adds a
*view* of each, which is a bind mount. It starts to do so when a pod of the node mounts that folder as a
hostPath, so that other nodes have no such cost.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

from orchestra.aio.waiting import in_daemon_thread, spawn
from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.node.kubelet_root import STANDARD_ROOT, KubeletRoot, is_standard
from orchestra_agent.runtime.spawner.linux.syscalls import owns_mounts
from orchestra_agent.volumes.view_mounts import View, mount_views, remove_views

log = get_logger("agent.volumes")

_PODS_FOLDER: Final = STANDARD_ROOT / "pods"
# How long a pod waits for its views. Mounting one can block while an NFS server is gone.
_WAIT_SECONDS: Final = 5.0

# Returns the views of one pod's volumes.
ListViews: TypeAlias = Callable[[], Sequence[View]]


def kubelet_paths(pod: core.Pod) -> list[Path]:
    """Returns the paths of the pod's hostPath volumes that are in the kubelet's folder."""
    paths = (volume.volumeSource.hostPath.path for volume in pod.spec.volumes)
    return [Path(path) for path in paths if path and is_standard(path)]


class KubeletViews:
    """The views of all pods of the node.

    `runtime_namespace` is the path of the container runtime's mount namespace. There are no views if it is
    "", or if the agent does not run as root.
    """

    def __init__(self, data_dir: Path = Path(), runtime_namespace: str = "") -> None:
        self._data_dir = data_dir
        self._runtime_namespace = runtime_namespace
        self._is_wanted = False
        # The pods whose volumes are ready, by uid.
        self._pods: dict[str, ListViews] = {}
        # By uid: the task that mounts the pod's views, which stays here after it has ended.
        self._mounting: dict[str, asyncio.Task[None]] = {}

    def add(self, pod: core.Pod, list_views: ListViews) -> None:
        """Adds a pod whose volumes are ready."""
        self._pods[pod.metadata.uid] = list_views
        if not self._is_wanted and any(map(_shows_pods, kubelet_paths(pod))):
            self._is_wanted = bool(self._runtime_namespace) and owns_mounts()
        if self._is_wanted:
            for uid in self._pods.keys() - self._mounting.keys():
                self._mounting[uid] = spawn(self._mount(uid), "kubelet views")

    async def wait_until_mounted(self, pod: core.Pod) -> None:
        """Waits for the views of all pods if this pod looks at them, so that it finds them at its start."""
        if self._mounting and any(map(_shows_pods, kubelet_paths(pod))):
            await asyncio.wait(self._mounting.values(), timeout=_WAIT_SECONDS)

    async def remove(self, uid: str) -> None:
        """Removes a pod that has ended, and its views."""
        self._pods.pop(uid, None)
        mounting = self._mounting.pop(uid, None)
        if mounting is not None:
            await asyncio.wait([mounting], timeout=_WAIT_SECONDS)
            await asyncio.to_thread(remove_views, KubeletRoot.of(self._data_dir), uid)

    async def _mount(self, uid: str) -> None:
        try:
            views = self._pods[uid]() if uid in self._pods else ()
            if views:
                root = KubeletRoot.of(self._data_dir)
                await in_daemon_thread(partial(mount_views, root, uid, views, self._runtime_namespace))
        except OSError as error:
            log.warning("backup tools will not find a pod's volumes", pod=uid, why=error)


def _shows_pods(host_path: Path) -> bool:
    """Whether a hostPath in the kubelet's folder leads to the volumes of pods."""
    return host_path == STANDARD_ROOT or host_path.is_relative_to(_PODS_FOLDER)
