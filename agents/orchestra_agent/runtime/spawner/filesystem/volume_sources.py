"""Opens the sources of a container's volume mounts.

Each source is cloned with open_tree(2), including the mounts below it. The resulting descriptor can be
attached in any mount namespace.

The spawner runs in a copy of the node's mount namespace. If the node's mounts are MS_PRIVATE, the spawner
does not see what is mounted on the node later. So hostPath volumes are opened in the agent's mount namespace.
A pod's own volumes, such as emptyDirs, are in the spawner's namespace, and are made MS_SHARED if a container
asks for mountPropagation.

Source: mount_namespaces(7), "Shared subtrees".
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner.control_groups import device_rules
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig

# How often to retry opening a source, because an update of a ConfigMap or Secret may replace the file.
_OPEN_RETRIES_MAX = 3
# The kinds of volumes in which mounts can propagate between the containers of a pod.
_PROPAGATING_KINDS = ("disk", "memory", "remote")
_FLAGS = {"nosuid": syscalls.MS_NOSUID, "nodev": syscalls.MS_NODEV, "noexec": syscalls.MS_NOEXEC}


class MountSpec:
    """A volume, or a path in it, to be mounted. The agent sends the arguments as a list, in this order."""

    def __init__(
        self,
        source: str,
        target: str,
        read_only: bool,
        volume: str,
        follows_host: bool = False,
        kind: str = "",
        is_bidirectional: bool = False,
        is_recursive: bool = True,
        options: Sequence[str] = (),
    ) -> None:
        # An existing file or directory.
        self.source = source
        self.target = os.path.normpath(f"/{target.lstrip('/')}")
        self.read_only = read_only
        # The volume's directory, which `source` must not leave.
        self.volume = volume
        # mountPropagation: HostToContainer.
        self.follows_host = follows_host
        # - "node": a hostPath.
        # - "remote": an NFS export, or the file system of a block device, that is mounted for the pod.
        # - "disk", "memory": an emptyDir.
        # - "files", "secrets": a volume whose files the agent writes, such as a ConfigMap or a Secret.
        # - "token": the automatically mounted service account token.
        # - "of image": a VOLUME that the image declares.
        # - "": any other, such as a pod's volume of the type `image`.
        self.kind = kind
        # mountPropagation: Bidirectional.
        self.is_bidirectional = is_bidirectional
        # Whether `read_only` also applies to the mounts below the source.
        self.is_recursive = is_recursive
        # MS_NOSUID, MS_NODEV and MS_NOEXEC, for this mount and the mounts below it.
        self.flags = sum({_FLAGS[option] for option in options})
        # The directory in /proc of a process in whose mount namespace the source is opened; "" for this
        # process.
        self.source_proc = ""
        # Whether the container's root file system is an image. Otherwise it consists of the node's own files.
        self.in_image = False


def resolved_in_image(path: str) -> str:
    """Returns a path of the container's root without symlinks, or "" if they form a loop.

    After a loop, `realpath` leaves later symlinks in its result. The kernel would follow such a link through
    `/..` into the node's files, which stay mounted over the container's root until its volumes are mounted.
    """
    resolved = os.path.realpath(path)
    prefixes = itertools.accumulate(f"/{name}" for name in resolved.split("/")[1:])
    return "" if any(map(os.path.islink, prefixes)) else resolved


def requested(config: ProcessConfig) -> list[MountSpec]:
    """Returns the mounts that the agent has requested for a container."""
    mounts = []
    for row in config["mounts"]:
        mount = MountSpec(*row)
        mount.in_image = config["base"] == "image"
        if mount.kind == "node":
            # A hostPath. `agent` is the agent's directory in /proc. It is "" unless the agent runs as the
            # machine's root user, since entering the agent's mount namespace needs that privilege.
            mount.source_proc = config["agent"]
        elif mount.is_bidirectional and mount.kind in _PROPAGATING_KINDS:
            mount.source_proc = config["spawner_proc"]
        # Without a cgroup that restricts its devices, a pod could reach the node's disks by creating a device
        # file in a volume, which MS_NODEV prevents.
        if config["no_devices_in_volumes"] and not device_rules.gives_devices(mount.source, mount.volume):
            mount.flags |= syscalls.MS_NODEV
        mounts.append(mount)
    return mounts


def open_sources(mounts: Sequence[MountSpec]) -> list[tuple[int, MountSpec]]:
    """Returns a descriptor for each mount's source. Raises: OSError.

    Call it before the process switches to the container's root file system. As in containerd, the mounts are
    sorted by the depth of their target, so that one volume may be inside another. They are also opened in
    that order, because /proc/mounts lists mounts in the order in which they were cloned.
    """
    sources = []
    in_order = sorted(mounts, key=lambda mount: mount.target.count("/"))
    for process, group in itertools.groupby(in_order, lambda mount: mount.source_proc):
        with _mount_namespace_of(process) if process else contextlib.nullcontext():
            sources += [(_open_with_retries(mount), mount) for mount in group]
    return sources


@contextlib.contextmanager
def _mount_namespace_of(process: str) -> Iterator[None]:
    """Inside `with`, uses the mount namespace and the root of the process with this /proc directory."""
    paths = (f"{each}/{name}" for each in (process, "/proc/self") for name in ("ns/mnt", "root"))
    fds = [os.open(path, os.O_RDONLY | os.O_CLOEXEC) for path in paths]
    _enter(*fds[:2])
    try:
        if any(each.root.startswith("mnt:[") for each in mountinfo.read()):
            # A mount with such a root is a bind mount of /proc/PID/ns/mnt, as snapd makes them. The kernel
            # would refuse to attach a cloned tree that contains one. `unshare` switches to a copy of the
            # current mount namespace, and the kernel leaves those mounts out of the copy.
            syscalls.unshare(syscalls.CLONE_NEWNS)
        yield
    finally:
        _enter(*fds[2:])
        close_all(fds)


def _enter(namespace: int, root: int) -> None:
    syscalls.setns(namespace, syscalls.CLONE_NEWNS)
    os.fchdir(root)
    os.chroot(".")


def _open_with_retries(mount: MountSpec) -> int:
    for _ in range(_OPEN_RETRIES_MAX):
        with contextlib.suppress(FileNotFoundError):
            return _open_source(mount)
    return _open_source(mount)


def _open_source(mount: MountSpec) -> int:
    if mount.source == mount.volume:
        return syscalls.clone_mount(mount.source, recursive=True)
    real = os.path.realpath(mount.source)
    volume = os.path.realpath(mount.volume)
    if real != volume and not real.startswith(volume.rstrip("/") + "/"):
        raise PermissionError(errno.EPERM, f"subPath of the volume at {mount.target} leads out of the volume")
    fd = os.open(real, os.O_PATH | os.O_CLOEXEC)
    try:
        # Another container of the pod may have replaced a directory on the way by a symlink meanwhile.
        if os.readlink(f"/proc/self/fd/{fd}") != real:
            raise PermissionError(
                errno.EPERM, f"subPath of the volume at {mount.target} has changed while it was opened"
            )
        return syscalls.clone_mount(f"/proc/self/fd/{fd}", recursive=True)
    finally:
        os.close(fd)


def share_volumes(config: ProcessConfig, shared: list[str]) -> None:
    """Lets mounts propagate in the pod's own volumes, if a container asks for that.

    The spawner calls this before it forks the container. `shared` lists the pod's volumes that are shared
    already, and gets the new ones. Raises: OSError.
    """
    for row in config["mounts"]:
        mount = MountSpec(*row)
        if mount.kind in _PROPAGATING_KINDS and (mount.follows_host or mount.is_bidirectional):
            config["spawner_proc"] = os.path.realpath("/proc/self")
            if mount.volume not in shared:
                syscalls.mount(mount.volume, mount.volume, "", syscalls.MS_BIND | syscalls.MS_REC)
                shared.append(mount.volume)
            syscalls.mount("", mount.volume, "", syscalls.MS_SHARED)


def unshare_volumes(shared: list[str]) -> None:
    """Undoes share_volumes(), and detaches all mounts at or below the paths of these volumes."""
    while shared:
        path = shared.pop()
        # The loop ends when the path is no mount point any more.
        with contextlib.suppress(OSError):
            while True:
                # A container may have bind-mounted one of the node's shared mounts here. MS_PRIVATE keeps the
                # unmount from propagating to the node.
                syscalls.mount("", path, "", syscalls.MS_PRIVATE | syscalls.MS_REC)
                syscalls.unmount(path)
