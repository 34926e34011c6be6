"""Builds a container's root file system in its own mount namespace, between fork and exec.

The root is based on an image. Unlike in Kubernetes, it can also be based on the node's own `/`, whose
submounts are added read-only. On top come the container's own /proc, /sys, /dev/pts, the pod's /dev/shm, and
the volumes. To "stage" a mount is to make it in a scratch directory, and to move it into the root later. That
speeds up starts: a process can be forked and stage these mounts before there is a container for it to run.

The child calls `stage`, `build`, `mount_cgroups`, `enter` and `make_read_only`, in this order. "Node" and
"host" both mean this machine.
"""

# `config["base"]` says what the root is made of:
# - "image": the image's layers, whose directories are in `config["layers"]`.
# - "node": an overlay of the node's files, with a writable layer on top.
# - "live": the node's files, as read-only bind mounts.
# - "programs": an empty root with only the node's programs and libraries, the paths in `config["shown"]`.
#
# An overlay of the node's files has two more read-only layers. The "node's layer" hides /tmp, /run and
# Orchestra's data directories (`node.hidden`). The "pod's layer" has the pod's own /etc/hosts and the like,
# whose paths are in `pod.files`. A third one hides the private paths of `config["view"]`.

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Iterator

from orchestra_agent.runtime.spawner.control_groups import cgroup_view, cgroups
from orchestra_agent.runtime.spawner.defaults import security_of
from orchestra_agent.runtime.spawner.filesystem import (
    confined_rootfs,
    image_mounts,
    image_rootfs,
    image_volumes,
    private_paths,
    volume_mounts,
    volume_sources,
)
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import PRIVATE_DIRECTORIES, NodeRootfs, mask
from orchestra_agent.runtime.spawner.filesystem.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.devices import (
    DEVPTS_OPTIONS,
    bind_device,
    mount_dev,
    mount_message_queues,
    node_devices,
)
from orchestra_agent.runtime.spawner.linux.syscalls import (
    MS_BIND,
    MS_MOVE,
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    MS_NOSUID_NODEV_NOEXEC,
    MS_RDONLY,
    MS_REC,
    MS_REMOUNT,
    MS_SLAVE,
    mount,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.filesystem.docker_mounts import DockerMounts

# The staging directory. It is below `node.directory`, which is the spawner's tmpfs.
_STAGE = "stage"
_STAGED = ("/proc", "/sys", "/dev/pts")


def stage(node: NodeRootfs, config: ProcessConfig) -> None:
    """Enters a new mount namespace, and stages the mounts that do not depend on the pod. Raises: OSError."""
    syscalls.unshare(syscalls.CLONE_NEWNS)
    # The spawner's mounts for pods still propagate to this namespace, and mounts made here stay here.
    mount("", "/", "", MS_SLAVE | MS_REC)
    staging = f"{node.directory}/{_STAGE}"
    security = security_of(config)
    for path in _STAGED:
        os.makedirs(staging + path, exist_ok=True)
    mount("proc", f"{staging}/proc", "proc", MS_NOSUID_NODEV_NOEXEC)
    if _is_image(config):
        # An image contains no usable /dev, so this stages one, among other mounts.
        image_mounts.stage(node)
    else:
        mount("/sys" if security["privileged"] else node.sysfs, f"{staging}/sys", "", MS_BIND | MS_REC)
        mount("devpts", f"{staging}/dev/pts", "devpts", MS_NOSUID | MS_NOEXEC, DEVPTS_OPTIONS)
        _stage_host_mounts(node)
    # `node.read_only` and `node.masked` are OCI's readonlyPaths and maskedPaths.
    if security["unmasked"]:
        return
    for path in node.read_only:
        mount(staging + path, staging + path, "", MS_BIND | MS_REC)
        mount("", staging + path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)
    for path in node.masked:
        if path.startswith("/proc/"):
            mask(staging + path)


def build(node: NodeRootfs, pod: PodRootfs, config: ProcessConfig) -> list[tuple[int, MountSpec]]:
    """Mounts the root at `node.mount_point`. Returns the opened volumes, for `enter`. Raises: OSError."""
    root = node.mount_point
    if _is_image(config):
        upper = _upper_directory(pod, config, node.image_upper_in_memory)
        image_rootfs.mount_image(node, config["layers"], upper, is_kept=config["docker"] is not None)
        if config["no_devices_in_volumes"]:
            syscalls.restrict_mounts(root, target=root, flag=MS_NODEV)
        mount(f"{node.directory}/{_STAGE}/proc", f"{root}/proc", "", MS_MOVE)
        volumes = image_mounts.mount_all(node, pod, config)
    else:
        volumes = _build_on_node(node, pod, config)
    if os.isatty(0):
        # The terminal is not in the container's devpts, so this lets ttyname(3) find it as /dev/console.
        bind_device(root, os.ttyname(0), "/dev/console")
    volumes += volume_sources.requested(config)
    if config["image_volumes"]:
        volumes += image_volumes.make(
            config, _upper_directory(pod, config, node.image_upper_in_memory), volumes
        )
    # The sources are opened now, because their paths are only valid below the host's root.
    return volume_sources.open_sources(volumes)


def _build_on_node(node: NodeRootfs, pod: PodRootfs, config: ProcessConfig) -> list[MountSpec]:
    """Mounts a root that is not an image's. Returns further mounts to make together with the volumes."""
    root = node.mount_point
    security = security_of(config)
    pod_layer = _pod_layer(pod)
    layers = config["layers"]
    volumes = []
    hidden_in_layer: set[str] = set()
    if config["base"] == "programs":
        image_rootfs.mount_empty(node, pod_layer, _upper_directory(pod, config, node.image_upper_in_memory))
        # Acting as nobody would cost this process the groups of a rootless agent.
        as_nobody = security["confined"] or not security["keeps_groups"]
        confined_rootfs.add_node_paths(node, config["shown"], pod.files, as_nobody=as_nobody)
        if not security["confined"]:
            # The proxy runs as its own user, and its volume is mounted at a path in the agent's data
            # directory, which for `sudo orchestra up -d` is below /root. The container's /root is an empty
            # directory of its own, so this reveals none of the node's files.
            os.chmod(f"{root}/root", 0o711)
    else:
        hidden_in_layer = _mount_node_files(node, pod, config)
    if config["view"] is not None:
        upper = _upper_directory(pod, config, node.upper_in_memory)
        options = node.overlay_options if config["base"] == "node" and not security["read_only"] else ""
        private_paths.mount_view(root, config["view"], hidden_in_layer, upper, options)
    if layers:
        # An image can also supply just an application in /app, which runs on the node's files.
        upper = _upper_directory(pod, config, node.image_upper_in_memory)
        app = image_rootfs.mount_app(node, layers, upper, security["read_only"])
        app.flags = MS_NODEV if config["no_devices_in_volumes"] else 0
        volumes.append(app)
    for path in _STAGED:
        # For a confined container, `mount_cgroups` mounts a new sysfs instead.
        if path != "/sys" or not security["confined"]:
            mount(f"{node.directory}/{_STAGE}{path}", root + path, "", MS_MOVE)
    # In both cases, the pod is in another network namespace than the machine's.
    if (pod.own_network or pod.in_host_namespace) and not security["confined"]:
        _mount_pod_network_devices(node, root)
    mount("/dev/shm" if pod.host_ipc else f"{pod.path}/shm", f"{root}/dev/shm", "", MS_BIND)
    mount_message_queues(root, host_ipc=pod.host_ipc)
    devices = node_devices() if security["privileged"] else security["devices"]
    for path in devices:
        bind_device(root, path, path)
    for path in _files_missing_from_root(node, pod, config):
        # It is bind-mounted like a subPath of a volume, with the layer's directory as that volume.
        volumes.append(MountSpec(pod_layer + path, path, read_only=False, volume=pod_layer))
    return volumes


def _files_missing_from_root(node: NodeRootfs, pod: PodRootfs, config: ProcessConfig) -> list[str]:
    """Returns the files of the pod's layer that a root without an image does not show."""
    if not _is_overlay(node, config):
        return pod.files
    if _has_own_layers(config):
        return []
    # The host's mounts cover the overlay. Systems with an immutable root have one at /etc.
    covered = tuple(f"{path}/" for path in node.host_mounts)
    return [path for path in pod.files if path.startswith(covered)]


def mount_cgroups(node: NodeRootfs, config: ProcessConfig) -> None:
    """Mounts /sys/fs/cgroup, which has to wait until this process is in its cgroups. Raises: OSError."""
    if _is_image(config):
        cgroup_view.mount_view(node.mount_point, config["cgroup_view"])
    elif security_of(config)["confined"]:
        confined_rootfs.mount_sys(node, cgroups.group_of(config["container"]))


def _pod_layer(pod: PodRootfs) -> str:
    """Returns the directory of the pod's layer, which has files such as /etc/hosts and /etc/hostname."""
    return f"{pod.path}/names"


def _is_image(config: ProcessConfig) -> bool:
    return config["base"] == "image"


def _has_own_layers(config: ProcessConfig) -> bool:
    """Whether the root consists of layers of its own, as opposed to the node's `/`."""
    return config["base"] in ("image", "programs")


def _is_overlay(node: NodeRootfs, config: ProcessConfig) -> bool:
    if _has_own_layers(config):
        return bool(node.image_options)
    return bool(node.overlay_options) and config["base"] != "live"


def _upper_directory(pod: PodRootfs, config: ProcessConfig, in_memory: bool) -> str:
    """Returns the directory for the container's writable layer, which is named CONTAINER.RUN.

    `config["scratch"]` is a directory on disk for the layer, or "" to keep the layer in memory.
    """
    folder = f"{pod.path}/layers" if in_memory or not config["scratch"] else config["scratch"]
    if config["docker"] is not None:
        # A container with Docker options keeps one layer for all its runs.
        return f"{folder}/{config['docker']['layer']}"
    return f"{folder}/{config['container'].partition('/')[2].replace('/', '.')}"


def _mount_node_files(node: NodeRootfs, pod: PodRootfs, config: ProcessConfig) -> set[str]:
    """Mounts the node's `/`. Returns the private paths that are hidden already."""
    root = node.mount_point
    is_overlay = _is_overlay(node, config)
    lower = [_pod_layer(pod), f"{node.directory}/node"]
    hidden: set[str] = set()
    if is_overlay and node.has_node_layer and config["view"] is not None:
        lower.append(f"{pod.path}/layers/{config['container'].split('/')[1]}.private")
        hidden = private_paths.make_layer(lower[-1], config["view"], node.host_mounts)
    if is_overlay:
        upper = _upper_directory(pod, config, node.upper_in_memory)
        make_upper(upper)
        mount_overlay(root, [*lower, "/"], upper, node.overlay_options)
    else:
        volume_mounts.mirror_read_only("/", root)
    if not is_overlay or not node.has_node_layer:
        _cover_private(node, root)
    for path, staged in _host_mounts(node):
        if path in pod.files:
            # Container engines and `ip netns exec` mount the node's resolv.conf. It must not cover the pod's.
            continue
        if private_paths.is_within(path, hidden):
            continue
        # /tmp and /run are empty here, so create the mount point.
        if path in node.program_directories:
            os.makedirs(root + path, exist_ok=True)
        mount(staged, root + path, "", MS_MOVE)
    return hidden


def enter(
    node: NodeRootfs,
    volumes: list[tuple[int, MountSpec]],
    docker: DockerMounts | None,
    before_volumes: Callable[[], None] | None = None,
    *,
    keeps_node_root: bool = False,
) -> None:
    """Makes the built root this process's `/`, and mounts the volumes in it. Raises: OSError.

    With `keeps_node_root`, the node's files stay mounted, and the caller must use `seen_from_node` next.
    """
    old_root_is_stacked = pivot(node.mount_point)
    if keeps_node_root and not old_root_is_stacked:
        raise OSError(errno.ENOTSUP, "OCI hooks cannot run on a node whose root is the initial ramdisk")
    if docker is not None:
        docker.fill(volumes)
    if before_volumes is not None:
        before_volumes()
    volume_mounts.mount_all(volumes)
    os.chdir("/")
    if old_root_is_stacked and not keeps_node_root:
        syscalls.unmount(".")


@contextlib.contextmanager
def seen_from_node(node_root_fd: int, path: str) -> Iterator[None]:
    """Inside `with`, `/` is the node's again, and the container's complete root is at `path`.

    OCI hooks expect that view. Afterwards the container's root is `/`, and the node's files are unmounted.
    Raises: OSError.
    """
    os.fchdir(node_root_fd)
    os.close(node_root_fd)
    # A relative path begins in the node's root. `path` must have no symlinks, which could be absolute.
    syscalls.pivot_root(".", f".{path}")
    yield
    os.chdir(path)
    syscalls.pivot_root(".", ".")
    syscalls.unmount(".")
    os.chdir("/")


def make_read_only(node: NodeRootfs, config: ProcessConfig) -> None:
    """Makes the root read-only if the container's securityContext says so. Raises: OSError."""
    if security_of(config)["read_only"]:
        # Unless the root is one mount, /tmp and /run are mounts of their own, which become read-only too.
        is_one_mount = _is_overlay(node, config) and (node.has_node_layer or _has_own_layers(config))
        volumes = {target.rstrip("/") for _source, target, *_ in config["mounts"]}
        volumes.update(config["image_volumes"])
        if config["docker"] is not None:
            volumes.update(tmpfs["target"] for tmpfs in config["docker"]["tmpfs"])
        mounted = [path for path, _ in PRIVATE_DIRECTORIES if not is_one_mount and path not in volumes]
        # A remount clears the flags that it does not name.
        kept_flags = MS_NODEV if _is_image(config) and config["no_devices_in_volumes"] else 0
        for path in ("/", *mounted):
            mount("", path, "", MS_BIND | MS_REMOUNT | MS_RDONLY | kept_flags)


def _mount_pod_network_devices(node: NodeRootfs, root: str) -> None:
    """Shows the pod's network devices in /sys. A sysfs lists those of the namespace that has mounted it."""
    staged = f"{node.directory}/{_STAGE}/sys"
    mount("sysfs", staged, "sysfs", MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)
    for path in ("/class/net", "/devices/virtual/net"):
        mount(staged + path, f"{root}/sys{path}", "", MS_BIND)


def pivot(root: str) -> bool:
    """Makes a directory the root. Returns whether the caller still has to unmount the old root.

    pivot_root(".", ".") leaves the old root mounted on top of the new one.
    Source: pivot_root(2).
    """
    os.chdir(root)
    try:
        syscalls.pivot_root(".", ".")
    except OSError:
        # The initial ramdisk cannot be pivoted away; a machine that runs from it moves the mount instead.
        mount(".", "/", "", MS_MOVE)
        os.chroot(".")
        return False
    return True


def _cover_private(node: NodeRootfs, root: str) -> None:
    """Mounts an empty tmpfs (source name "orchestra") over /tmp, /run and hidden paths, and a new /dev."""
    for path, mode in (*PRIVATE_DIRECTORIES, *((path, 0o711) for path in node.hidden)):
        if os.path.isdir(root + path):
            mount("orchestra", root + path, "tmpfs", MS_NOSUID | MS_NODEV, f"mode={mode:o}")
    mount_dev(root)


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
    """Returns (path, staging path) of the host's mounts that have to be added to the root.

    These are normally the host's submounts, which an overlay of `/` does not include. Without overlayfs, the
    root consists of recursive bind mounts, which do include them. In that case only the directories in which
    Orchestra is installed below /tmp or /run have to be added, because `_cover_private` hides them.
    """
    paths = node.host_mounts if node.overlay_options else node.program_directories
    return [(path, f"{node.directory}/{_STAGE}/{_staging_name(path)}") for path in paths]


def _staging_name(path: str) -> str:
    """Returns a file name that is unique to a path."""
    # All containers share the staging directory, so a name must always stand for the same path. Otherwise one
    # container could need a directory as its mount point where another has left a file.
    return path.replace("%", "%%").replace("-", "%_").replace("/", "-")
