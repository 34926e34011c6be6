"""Mounts an image for a container, between fork and exec. No link in it may lead to the host."""

from __future__ import annotations

import os
from collections.abc import Sequence

from orchestra_agent.runtime.spawner import syscalls, volume_mounts
from orchestra_agent.runtime.spawner.devices import mount_dev
from orchestra_agent.runtime.spawner.node_rootfs import PRIVATE, SYSTEM, NodeRootfs
from orchestra_agent.runtime.spawner.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.syscalls import MS_NODEV, MS_NOSUID
from orchestra_agent.runtime.spawner.volume_mounts import VolumeMount

_APP = "/app"


def mount_root(node: NodeRootfs, names: str, layers: Sequence[str], upper: str) -> None:
    """Mounts an image at `node.mount_point`, below the pod's own layer `names`.

    Without overlayfs `layers` is at most one directory, which the container cannot write to. Raises: OSError.
    """
    at = node.mount_point
    if node.image_options:
        make_upper(upper)
        # The node's directories hide links of the same names, so that later mounts stay in the root.
        mount_overlay(at, [names, node.image_layer, *_top_first(layers)], upper, node.image_options)
    else:
        if layers:
            volume_mounts.mirror_read_only(layers[0], at)
        else:
            syscalls.mount("orchestra", at, "tmpfs", MS_NOSUID | MS_NODEV, "mode=755,size=16m")
        for path, mode in (*PRIVATE, *((path, 0) for path in SYSTEM)):
            if os.path.islink(at + path):
                os.unlink(at + path)
            os.makedirs(at + path, exist_ok=True)
            if mode:
                syscalls.mount("orchestra", at + path, "tmpfs", MS_NOSUID | MS_NODEV, f"mode={mode:o}")
    if not node.image_options or not node.has_layer:
        mount_dev(at)


def mount_app(node: NodeRootfs, layers: Sequence[str], upper: str, read_only: bool) -> VolumeMount:
    """Returns the /app of an image that stands on the node's files, as a volume to mount. Raises: OSError."""
    if not node.image_options:
        return VolumeMount(layers[0] + _APP, _APP, True, layers[0])
    at = f"{node.directory}/app"
    for folder in (at, upper):
        os.makedirs(folder, exist_ok=True)
    make_upper(upper + _APP)
    mount_overlay(at, _top_first(layers), upper + _APP, node.image_options)
    return VolumeMount(at + _APP, _APP, read_only, at)


def _top_first(layers: Sequence[str]) -> list[str]:
    """Orders layers for overlayfs, the top one first, and drops repetitions.

    overlayfs refuses a directory twice, and the higher one hides the lower one anyway.
    """
    return list(dict.fromkeys(reversed(layers)))


def keep_writable(volumes: Sequence[str]) -> None:
    """Makes the image's VOLUMEs mounts of their own, which a read-only root leaves alone. Raises: OSError."""
    for path in map(os.path.realpath, volumes):
        if path != "/" and not f"{path}/".startswith(tuple(f"{each}/" for each in SYSTEM)):
            volume_mounts.make_working_directory(path, None, None)
            syscalls.mount(path, path, "", syscalls.MS_BIND | syscalls.MS_REC)
