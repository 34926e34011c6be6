"""The node's part of every container's root file system, prepared once when the spawner starts.

A container may run a program of the host instead of an image. Its root is then an overlay with the host's `/`
at the bottom and three layers above it, listed from the top:

    container   writable; on the disk, or in memory if overlayfs rejects the disk's file system
    pod         files such as /etc/hosts (see `pod_rootfs`)
    node        a /dev with the standard devices, and empty directories for /tmp, /run and the agent's data

The node's layer thus hides the host's files at these paths, without a mount in each container. An agent that
does not run as root cannot create that layer; each container then mounts something empty over these paths.
If overlayfs does not work at all, a container sees the host's directories read-only.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from orchestra_agent.runtime.spawner import own_program
from orchestra_agent.runtime.spawner.filesystem.overlay import (
    make_like_host,
    make_upper,
    mount_overlay,
    remove_upper,
)
from orchestra_agent.runtime.spawner.isolation import pause
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls
from orchestra_agent.runtime.spawner.linux.devices import make_devices
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

# Directories that each container has for itself: (path, mode).
PRIVATE_DIRECTORIES = (("/tmp", 0o1777), ("/run", 0o755))
# File systems of the kernel, mounted for each container.
KERNEL_DIRECTORIES = ("/proc", "/sys", "/dev")
# Files that the agent generates for a pod, and that are mounted over those of a container's image.
ETC_FILES = ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf")
# The name of the directory of `NodeRootfs.mount_points_layer`.
MOUNT_POINTS = "mount-points"
_SYSFS_CPUS = "/sys/devices/system/cpu"
# Files in /proc and /sys that reveal information about the whole machine, or that change it.
# Source: the default configuration of OCI runtimes.
_MASKED = (
    "/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
    "/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats",
    "/sys/devices/virtual/powercap", "/sys/firmware",
)  # fmt: skip
_READ_ONLY = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
# Marks a directory of a layer that hides the one below it instead of being merged with it.
_OPAQUE = "trusted.overlay.opaque"
# The size of the spawner's tmpfs.
_LAYERS_BYTES_MAX = 64 << 20


class NodeRootfs(Serializable):
    """What the root file systems of all containers share."""

    STATE_NAME = "Ground"
    STATE_FIELDS: ClassVar = {
        "directory": "place", "mount_point": "root", "sysfs": "sys", "pause_program": "pause",
        "mountinfo": "table", "host_mounts": "shown", "program_directories": "kept",
        "has_node_layer": "hides", "upper_in_memory": "in_memory", "is_shared": "shares",
        "overlay_options": "options", "why_no_overlay": "why_not",
        "mount_points_layer": "mount_points", "data_directory": "data",
    }  # fmt: skip

    def __init__(self, data: str) -> None:
        # The agent's data directory.
        self.data_directory = data
        # Directories that containers must not see: the data of this agent, and of any masters on this
        # machine.
        self.hidden = [data]
        # A tmpfs in the spawner's mount namespace, for the node's layer and, in `pods/`, each pod's files.
        self.directory = f"{data}/spawner"
        # Where each container assembles its root, in its own mount namespace.
        self.mount_point = f"{self.directory}/root"
        # A read-only copy of /sys with masked files, to be bind-mounted.
        self.sysfs = f"{self.directory}/sys"
        # The path of the pause program, or "" if there is none for this CPU architecture.
        self.pause_program = ""
        # The paths of _MASKED and of _READ_ONLY that this kernel has.
        self.masked: list[str] = []
        self.read_only: list[str] = []
        # A file descriptor of /proc/self/mountinfo, and the host's mount points that containers see.
        self.mountinfo = -1
        self.host_mounts: list[str] = []
        # Directories inside /tmp or /run that stay visible, because Orchestra's own programs run from them.
        self.program_directories: list[str] = []
        # Whether the node's layer could be created. Otherwise each container mounts something empty over
        # /tmp, /run, /dev and the directories in `hidden`.
        self.has_node_layer = False
        # Whether writable layers are in the tmpfs, because a test mount with one on the disk has failed.
        self.upper_in_memory = False
        # Whether `directory` is a shared mount: see `share`.
        self.is_shared = False
        # The mount options for an overlay of the host's `/`. If such an overlay does not work, they are "",
        # and `why_no_overlay` has the reason.
        self.overlay_options = ""
        self.why_no_overlay = ""
        # The same as `overlay_options` and `upper_in_memory`, for an overlay of an image's layers. They are
        # separate because the kernel lets an unprivileged user have an image as a lower layer, but not `/`.
        self.image_options = ""
        self.image_upper_in_memory = False
        # The path of a layer with only /proc, /sys and /dev. Despite its name, it comes from no image. It
        # takes the place of one for a container that runs a host program but may see only some host paths.
        self.image_layer = ""
        # The path of a layer that goes below every image. It has empty /proc, /etc/hosts and so on, so that
        # these can be mounted even if the image lacks them.
        self.mount_points_layer = ""
        # Paths in /sys that are masked, in addition to `masked`, in containers that run an image.
        self.masked_in_images: list[str] = []

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    @classmethod
    def make(cls, data: str, programs: Sequence[str], hidden: Sequence[str] = ()) -> Self:
        """Mounts the spawner's tmpfs, creates the node's layer, and tests overlayfs. Raises: OSError.

        `data` is the agent's data directory, `programs` are the directories that Orchestra's own programs run
        from, and `hidden` are further directories that containers must not see.
        """
        self = cls(data)
        private = [path for path, _ in PRIVATE_DIRECTORIES]
        self.program_directories = sorted({path for path in programs if _is_below(path, private)})
        # A directory inside /tmp, /run or /dev is hidden anyway, unless it is in a program directory.
        covered = [*private, "/dev"]
        self.hidden = sorted(
            path
            for path in {data, *hidden}
            if not _is_below(path, covered) or _is_below(path, self.program_directories)
        )
        os.makedirs(self.directory, mode=0o711, exist_ok=True)
        options = f"mode=0711,size={_LAYERS_BYTES_MAX}"
        syscalls.mount(
            source="orchestra",
            target=self.directory,
            filesystem="tmpfs",
            flags=syscalls.MS_NOSUID,
            data=options,
        )
        os.mkdir(f"{self.directory}/pods")
        os.mkdir(self.mount_point)
        self.masked = [path for path in _MASKED if os.path.exists(path)]
        self.read_only = [path for path in _READ_ONLY if os.path.exists(path)]
        self._prepare_sysfs()
        self.pause_program = pause.write(f"{self.directory}/{pause.NAME}")
        self.has_node_layer = self._make_layer(f"{self.directory}/node")
        lower = [f"{self.directory}/node", "/"]
        self.overlay_options, self.why_no_overlay = self._try_overlay(f"{data}/layer-trial", lower)
        if not self.overlay_options:
            # The data directory's file system may be unable to hold an upper layer, for example if it is an
            # overlay.
            self.upper_in_memory = True
            self.overlay_options, _ = self._try_overlay(f"{self.directory}/layer-trial", lower)
        if self.overlay_options:
            self.why_no_overlay = ""
        self.read_mounts()
        return self

    def prepare_images(self) -> None:
        """Creates the layers for roots that are not based on the host's `/`. Raises: OSError.

        It runs at the spawner's start, and again after each upgrade. `image_layer` is created only once.
        """
        try:
            # Put the layer on the same disk as the images. With layers on several file systems, overlayfs
            # reports different device numbers (st_dev) within one root, so `du -x` would skip some files.
            self.mount_points_layer = _make_mount_points(f"{self.data_directory}/{MOUNT_POINTS}")
        except OSError:
            # The disk is full, so the tmpfs is used. Raising the error would make an upgraded spawner fail,
            # and so end its running containers.
            self.mount_points_layer = _make_mount_points(f"{self.directory}/{MOUNT_POINTS}")
        names = os.listdir(_SYSFS_CPUS) if os.path.isdir(_SYSFS_CPUS) else ()
        throttle_paths = (f"{_SYSFS_CPUS}/{name}/thermal_throttle" for name in names)
        self.masked_in_images = list(filter(os.path.isdir, throttle_paths))
        if self.image_layer:
            return
        layer = f"{self.directory}/image"
        for path in KERNEL_DIRECTORIES:
            os.makedirs(layer + path, 0o755)
        if self.has_node_layer:
            os.setxattr(f"{layer}/dev", _OPAQUE, b"y")
            make_devices(f"{layer}/dev")
        self.image_layer = layer
        self.image_options = self.overlay_options
        self.image_upper_in_memory = self.upper_in_memory
        for in_memory, folder in ((False, self.data_directory), (True, self.directory)):
            if not self.image_options:
                self.image_upper_in_memory = in_memory
                self.image_options, _ = self._try_overlay(f"{folder}/layer-trial", [layer])

    def hide_kubelet_folder(self) -> None:
        """Adds the kubelet's folder, which has the volumes of all pods, to `hidden`. Raises: OSError.

        The data directory has that folder or a symlink to it. It runs at the spawner's start, and again
        after each upgrade, since an older spawner does not know the folder.
        """
        path = os.path.realpath(f"{self.data_directory}/kubelet")
        covered = [*self.hidden, *(each for each, _ in PRIVATE_DIRECTORIES)]
        if path in covered or _is_below(path, covered) or not os.path.isdir(path):
            return
        self.hidden.append(path)
        if self.has_node_layer:
            make_opaque(f"{self.directory}/node", path, 0o711)

    def _prepare_sysfs(self) -> None:
        os.mkdir(self.sysfs)
        syscalls.mount("/sys", self.sysfs, "", syscalls.MS_BIND | syscalls.MS_REC)
        for path in self.masked:
            if path.startswith("/sys/"):
                mask(self.sysfs + path.removeprefix("/sys"))
        syscalls.mount_read_only(self.sysfs)

    def read_mounts(self) -> None:
        """Updates `host_mounts` if anything was mounted or unmounted, which poll() reports: see proc(5)."""
        import select

        if self.mountinfo < 0:
            self.mountinfo = os.open(mountinfo.SELF_MOUNTINFO, os.O_RDONLY | os.O_CLOEXEC)
        else:
            poll = select.poll()
            poll.register(self.mountinfo, select.POLLPRI)
            if not poll.poll(0):
                return
        excluded = (
            *(path for path, _ in PRIVATE_DIRECTORIES),
            *KERNEL_DIRECTORIES,
            *self.hidden,
            # The Python interpreter's file, which the spawner has bind-mounted read-only.
            own_program.path(),
        )
        hidden = tuple(f"{path}/" for path in excluded)
        # A mount inside a listed one is left out, because each is bind-mounted with all mounts inside it.
        visible = list(self.program_directories)
        for path in sorted(each.point for each in mountinfo.read(self.mountinfo)):
            inside = f"{path}/"
            if path != "/" and not inside.startswith((*hidden, *(f"{above}/" for above in visible))):
                visible.append(path)
        self.host_mounts = visible

    def share(self) -> None:
        """Lets a process that was forked in advance see the mounts that are made for pods later.

        Such a process has its own mount namespace.

        Source: mount_namespaces(7), "Shared subtrees". Raises: OSError.
        """
        if not self.is_shared:
            syscalls.mount("", self.directory, "", syscalls.MS_SHARED)
            self.is_shared = True

    def stop_sharing(self) -> None:
        """Undoes share(). Raises: OSError."""
        if self.is_shared:
            syscalls.mount("", self.directory, "", syscalls.MS_SLAVE | syscalls.MS_REC)
            self.is_shared = False

    def _make_layer(self, layer: str) -> bool:
        """Creates the node's layer. Returns False without the privilege for devices and trusted.* xattrs."""
        os.mkdir(layer, 0o755)
        try:
            for path, mode in (
                *PRIVATE_DIRECTORIES,
                ("/dev", 0o755),
                *((path, 0o711) for path in self.hidden),
            ):
                make_opaque(layer, path, mode)
            make_devices(f"{layer}/dev")
        except OSError:
            return False
        os.mkdir(f"{layer}/run/lock")
        os.chmod(f"{layer}/run/lock", 0o1777)
        return True

    def _try_overlay(self, upper: str, lower: list[str]) -> tuple[str, str]:
        """Test-mounts an overlay. Returns (mount options that work, ""), or else ("", the last error).

        `upper` is the directory for the writable layer, and is created and removed for each attempt. The
        option `volatile` makes overlayfs ignore fsync, which reduces the wear on nodes that use an SD card.
        """
        why = ""
        for options in (
            ("volatile", "index=off") if self.has_node_layer else ("userxattr,volatile", "userxattr")
        ):
            make_upper(upper)
            try:
                mount_overlay(self.mount_point, lower, upper, options)
            except OSError as error:
                why = error.strerror or str(error)
            else:
                syscalls.unmount(self.mount_point)
                return options, ""
            finally:
                remove_upper(upper)
        return "", why


def make_opaque(layer: str, path: str, mode: int) -> None:
    """Creates a directory in a layer that hides the host's directory at this path. Raises: OSError."""
    # The directories above it get the modes and owners that they have on the host.
    make_like_host(layer, path)
    os.chmod(layer + path, mode)
    os.setxattr(layer + path, _OPAQUE, b"y")


def _make_mount_points(layer: str) -> str:
    """Creates a layer with the mount points that an image may lack, so that no start has to create them."""
    for path in (*KERNEL_DIRECTORIES, "/etc"):
        os.makedirs(layer + path, exist_ok=True)
        os.chmod(layer + path, 0o755)
    for path in ETC_FILES:
        os.close(os.open(layer + path, os.O_CREAT | os.O_RDONLY | os.O_CLOEXEC, 0o644))
    return layer


def _is_below(path: str, directories: list[str]) -> bool:
    return any(path.startswith(directory + "/") for directory in directories)


def mask(path: str) -> None:
    """Hides a file or a directory by mounting an empty one over it."""
    if os.path.isdir(path):
        flags = syscalls.MS_RDONLY | syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC
        syscalls.mount("orchestra", path, "tmpfs", flags, "size=0,mode=755")
    else:
        syscalls.mount("/dev/null", path, "", syscalls.MS_BIND)
        # Otherwise root could change the mode of the node's /dev/null. Reading and writing still work.
        syscalls.mount_read_only(path)
