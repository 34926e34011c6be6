"""A container's root file system, made in its own mount namespace between fork and exec.

Its base is an image, or the node's files with the host's other file systems (read-only). On top come /proc of
its own PID namespace, /sys, /dev/pts, the pod's /dev/shm, and the volumes; `image_mounts` has these for an
image. Order of calls: `stage`, `build`, `show_control_groups`, `enter`, `make_read_only`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from orchestra_agent.runtime.spawner import (
    cgroup_view,
    cgroups,
    confined_rootfs,
    image_mounts,
    image_rootfs,
    image_volumes,
    syscalls,
    volume_mounts,
    volume_sources,
)
from orchestra_agent.runtime.spawner.devices import (
    TERMINALS,
    bind_device,
    mount_dev,
    mount_message_queues,
    node_devices,
)
from orchestra_agent.runtime.spawner.node_rootfs import PRIVATE, NodeRootfs, mask
from orchestra_agent.runtime.spawner.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.syscalls import (
    MS_BIND,
    MS_HARMLESS,
    MS_MOVE,
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
    MS_SLAVE,
    mount,
)
from orchestra_agent.runtime.spawner.volume_sources import VolumeMount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# Below NodeRootfs.directory: mounts that `stage` makes and `build` moves into the root.
_STAGE = "stage"
_STAGED = ("/proc", "/sys", "/dev/pts")


def stage(node: NodeRootfs, request: Mapping[str, Any]) -> None:
    """Enters a new mount namespace, and mounts what does not depend on the pod. Raises: OSError."""
    syscalls.unshare(syscalls.CLONE_NEWNS)
    # Mounts of pods still appear here; mounts made here stay here.
    mount("", "/", "", MS_SLAVE | MS_REC)
    at = f"{node.directory}/{_STAGE}"
    security = request.get("security") or {}
    for path in _STAGED:
        os.makedirs(at + path, exist_ok=True)
    mount("proc", f"{at}/proc", "proc", MS_HARMLESS)
    if _is_image(request):
        image_mounts.stage(node)
    else:
        mount("/sys" if security.get("privileged") else node.sysfs, f"{at}/sys", "", MS_BIND | MS_REC)
        mount("devpts", f"{at}/dev/pts", "devpts", MS_NOSUID | MS_NOEXEC, TERMINALS)
        _stage_host_mounts(node)
    if security.get("unmasked"):
        return
    for path in node.read_only:
        mount(at + path, at + path, "", MS_BIND | MS_REC)
        mount("", at + path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_HARMLESS)
    for path in node.masked:
        if path.startswith("/proc/"):
            mask(at + path)


def build(node: NodeRootfs, pod: PodRootfs, request: Mapping[str, Any]) -> list[tuple[int, VolumeMount]]:
    """Mounts the root at `node.mount_point`; the opened volumes, for `enter`. Raises: OSError."""
    at = node.mount_point
    if _is_image(request):
        image_rootfs.mount_image(node, request["layers"], _upper(pod, request, node.image_upper_in_memory))
        if request.get("no_devices_in_volumes"):
            syscalls.restrict_mounts(at, at, MS_NODEV)
        mount(f"{node.directory}/{_STAGE}/proc", f"{at}/proc", "", MS_MOVE)
        wanted = image_mounts.mount_all(node, pod, request)
    else:
        wanted = _build_on_node(node, pod, request)
    if os.isatty(0):
        # The terminal belongs to another devpts than the container's: ttyname(3) finds it as /dev/console.
        bind_device(at, os.ttyname(0), "/dev/console")
    wanted += volume_sources.requested(request)
    if request.get("image_volumes"):
        wanted += image_volumes.make(request, _upper(pod, request, node.image_upper_in_memory), wanted)
    # Opened now, because their paths are those of the host's root.
    return volume_sources.open_sources(wanted)


def _build_on_node(node: NodeRootfs, pod: PodRootfs, request: Mapping[str, Any]) -> list[VolumeMount]:
    """Mounts a root of the node's files or programs. Returns what is to be mounted among the volumes."""
    at = node.mount_point
    security = request.get("security") or {}
    names = f"{pod.path}/names"
    layers = request.get("layers", ())
    wanted = []
    if request.get("base") == "programs":
        image_rootfs.mount_empty(node, names, _upper(pod, request, node.image_upper_in_memory))
        confined_rootfs.show_programs(node, request["shown"])
    else:
        _mount_node_files(node, pod, request)
    if layers:
        upper = _upper(pod, request, node.image_upper_in_memory)
        wanted.append(image_rootfs.mount_app(node, layers, upper, bool(security.get("read_only"))))
        wanted[-1].flags = MS_NODEV if request.get("no_devices_in_volumes") else 0
    for path in _STAGED:
        # A confined container gets its own /sys later.
        if path != "/sys" or not security.get("confined"):
            mount(f"{node.directory}/{_STAGE}{path}", at + path, "", MS_MOVE)
    if pod.own_network and not security.get("confined"):
        _show_own_devices(node, at)
    mount("/dev/shm" if pod.host_ipc else f"{pod.path}/shm", f"{at}/dev/shm", "", MS_BIND)
    mount_message_queues(at, host_ipc=pod.host_ipc)
    devices = node_devices() if security.get("privileged") else security.get("devices", ())
    for path in devices:
        bind_device(at, path, path)
    if not _is_overlay(node, request):
        wanted += [VolumeMount(names + path, path, False, names) for path in pod.files]
    return wanted


def show_control_groups(node: NodeRootfs, request: Mapping[str, Any]) -> None:
    """Mounts what has to wait until this process is in its control groups. Raises: OSError."""
    if _is_image(request):
        cgroup_view.show(node.mount_point, request.get("cgroup_view", ([], False)))
    elif (request.get("security") or {}).get("confined"):
        confined_rootfs.mount_sys(node, cgroups.group_of(request["container"]))


def _is_image(request: Mapping[str, Any]) -> bool:
    return request.get("base") == "image"


def _is_apart(request: Mapping[str, Any]) -> bool:
    """Whether the root is made as an image's is, and not of the node's `/`."""
    return request.get("base") in ("image", "programs")


def _is_overlay(node: NodeRootfs, request: Mapping[str, Any]) -> bool:
    return bool(
        node.image_options if _is_apart(request) else node.overlay_options and request.get("base") != "live"
    )


def _upper(pod: PodRootfs, request: Mapping[str, Any], in_memory: bool) -> str:
    folder = f"{pod.path}/layers" if in_memory or not request.get("scratch") else request["scratch"]
    return f"{folder}/{request['container'].partition('/')[2].replace('/', '.')}"


def _mount_node_files(node: NodeRootfs, pod: PodRootfs, request: Mapping[str, Any]) -> None:
    at = node.mount_point
    is_overlay = _is_overlay(node, request)
    if is_overlay:
        upper = _upper(pod, request, node.upper_in_memory)
        make_upper(upper)
        mount_overlay(at, [f"{pod.path}/names", f"{node.directory}/node", "/"], upper, node.overlay_options)
    else:
        volume_mounts.mirror_read_only("/", at)
    if not is_overlay or not node.has_layer:
        _cover_private(node, at)
    for path, staged in _host_mounts(node):
        if path in pod.files:
            # Container engines and `ip netns exec` mount the node's resolv.conf. It must not cover the pod's.
            continue
        if path in node.programs:
            os.makedirs(at + path, exist_ok=True)
        mount(staged, at + path, "", MS_MOVE)


def enter(node: NodeRootfs, volumes: Sequence[tuple[int, VolumeMount]]) -> None:
    """Makes the built root this process's `/`, and mounts the volumes in it. Raises: OSError."""
    old_root_is_stacked = _pivot(node.mount_point)
    volume_mounts.mount_all(volumes)
    os.chdir("/")
    if old_root_is_stacked:
        syscalls.unmount(".")


def make_read_only(node: NodeRootfs, request: Mapping[str, Any]) -> None:
    """Makes the root read-only if the container's securityContext says so. Raises: OSError."""
    if (request.get("security") or {}).get("read_only"):
        is_one_mount = _is_overlay(node, request) and (node.has_layer or _is_apart(request))
        volumes = {item[1].rstrip("/") for item in request.get("mounts", ())}
        volumes.update(request.get("image_volumes", ()))
        mounted = [path for path, _ in PRIVATE if not is_one_mount and path not in volumes]
        # A remount clears the flags that it does not name.
        kept = MS_NODEV if _is_image(request) and request.get("no_devices_in_volumes") else 0
        for path in ("/", *mounted):
            mount("", path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | kept)


def _show_own_devices(node: NodeRootfs, at: str) -> None:
    """A sysfs lists the network devices of the namespace that has mounted it."""
    staged = f"{node.directory}/{_STAGE}/sys"
    mount("sysfs", staged, "sysfs", MS_RDONLY | MS_HARMLESS)
    for path in ("/class/net", "/devices/virtual/net"):
        mount(staged + path, f"{at}/sys{path}", "", MS_BIND)


def _pivot(at: str) -> bool:
    """Makes `at` the root. Whether the old root is mounted over it, still to be unmounted.

    Source: pivot_root(2), "pivot_root(".", ".")".
    """
    os.chdir(at)
    try:
        syscalls.pivot_root(".", ".")
    except OSError:
        # The initial ramdisk cannot be pivoted away; a machine that runs from it moves the mount instead.
        mount(".", "/", "", MS_MOVE)
        os.chroot(".")
        return False
    return True


def _cover_private(node: NodeRootfs, at: str) -> None:
    """Mounts empty directories over private places, where the node's layer cannot hide them."""
    for path, mode in (*PRIVATE, *((path, 0o711) for path in node.hidden)):
        if os.path.isdir(at + path):
            mount("orchestra", at + path, "tmpfs", MS_NOSUID | MS_NODEV, f"mode={mode:o}")
    mount_dev(at)


def _stage_host_mounts(node: NodeRootfs) -> None:
    """Binds the host's other file systems read-only, without the directories that are to be hidden."""
    for path, staged in _host_mounts(node):
        try:
            # Not stat(2): that fails for a FUSE mount whose program has ended.
            os.close(os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC))
        except NotADirectoryError:
            os.close(os.open(staged, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600))
        else:
            os.makedirs(staged, exist_ok=True)
        mount(path, staged, "", MS_BIND | MS_REC)
        syscalls.mount_read_only(staged)
        for hidden in node.hidden:
            if hidden.startswith(f"{path}/"):
                cover = staged + hidden.removeprefix(path)
                try:
                    mount("orchestra", cover, "tmpfs", MS_NOSUID | MS_NODEV, "mode=711")
                except FileNotFoundError:
                    # The directory was removed after the spawner's start, so there is nothing to hide.
                    continue


def _host_mounts(node: NodeRootfs) -> list[tuple[str, str]]:
    """(path on the host, where it is staged). Without overlayfs the root has most of them already."""
    paths = node.host_mounts if node.overlay_options else node.programs
    # Named by the path: a name must not be a directory for one container and a file for another.
    return [(path, f"{node.directory}/{_STAGE}/{path.replace('/', '-')}") for path in paths]
