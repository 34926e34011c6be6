"""Mounts and removes the views of a pod's volumes in the kubelet's folder.

A *view* is a bind mount of a volume at pods/<uid>/volumes/<plugin>/<name>, in the agent's mount namespace.
"""

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls

# CSI drivers mount their volumes in this plugin's folder themselves, and `volumes/csi` cleans it up.
_CSI_FOLDER: Final = "kubernetes.io~csi"
# The plugin for built-in volumes in the form of CSI volumes, which backup tools expect at <name>/mount.
CSI_FORM_PLUGIN: Final = "orchestra.dev~csi"
_FOLDER_MODE: Final = 0o750


@dataclass(frozen=True, slots=True)
class View:
    """One volume to show."""

    # The kubelet's volume plugin, such as "kubernetes.io/empty-dir".
    plugin: str
    # The name of the PersistentVolume, or else the volume's name in the pod.
    name: str
    source: Path
    # Whether `source` is in the mount namespace of the container runtime, as a tmpfs or an NFS export is.
    is_in_runtime: bool


def mount_views(root: KubeletRoot, uid: str, views: Sequence[View], runtime_namespace: str) -> None:
    """Mounts the views that are missing. Raises: OSError.

    `runtime_namespace` is the path of the container runtime's mount namespace. Run this in a thread of its
    own: it separates the thread's root and working directory from those of the process.
    """
    syscalls.unshare(syscalls.CLONE_FS)
    with contextlib.ExitStack() as cleanup:

        def opened(fd: int) -> int:
            cleanup.callback(os.close, fd)
            return fd

        own_namespace = opened(os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC))
        own_root = opened(os.open("/", os.O_RDONLY | os.O_CLOEXEC))
        other_namespace = opened(os.open(runtime_namespace, os.O_RDONLY | os.O_CLOEXEC))
        for view in views:
            point = root.on_node(root.pod_volume(uid, view.plugin, view.name))
            point.mkdir(_FOLDER_MODE, parents=True, exist_ok=True)
            if mountinfo.mount_id(str(point)) != mountinfo.mount_id(str(point.parent)):
                continue
            if view.is_in_runtime:
                syscalls.setns(other_namespace, syscalls.CLONE_NEWNS)
            try:
                clone = opened(syscalls.clone_mount(str(view.source)))
            finally:
                syscalls.setns(own_namespace, syscalls.CLONE_NEWNS)
                os.fchdir(own_root)
                os.chroot(".")
            syscalls.attach_mount(clone, str(point))


def remove_views(root: KubeletRoot, uid: str) -> None:
    """Unmounts a pod's views, and removes its folder if nothing else is in it. It deletes no file."""
    volumes = root.path / "pods" / uid / "volumes"
    with contextlib.suppress(OSError):
        for plugin in set(os.listdir(volumes)) - {_CSI_FOLDER}:
            for name in os.listdir(volumes / plugin):
                folder = volumes / plugin / name
                point = folder / "mount" if plugin == CSI_FORM_PLUGIN else folder
                # This fails if the view is not mounted, as after a reboot.
                with contextlib.suppress(OSError):
                    syscalls.unmount(str(point))
                with contextlib.suppress(OSError):
                    point.rmdir()
                    if point != folder:
                        folder.rmdir()
            with contextlib.suppress(OSError):
                (volumes / plugin).rmdir()
        volumes.rmdir()
        volumes.parent.rmdir()
