"""The node's part of every container's root file system, prepared once when the spawner starts.

Without an image, a container's root is an overlay of the host's `/` and three layers, the upper one first:

    container   writable; on the disk if that can hold a layer, else in memory
    pod         its host names (see `pod_rootfs`)
    node        an empty /tmp and /run, a /dev of harmless devices, nothing in the agent's data directory

So hiding something takes no mount in each container. An ordinary user cannot make the node's layer; there
each container mounts something empty over these places. Without overlayfs a container sees the host's
directories read-only.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from orchestra_agent.runtime.spawner import mountinfo, own_program, pause, syscalls
from orchestra_agent.runtime.spawner.devices import make_devices
from orchestra_agent.runtime.spawner.overlay import make_like_host, make_upper, mount_overlay, remove_upper
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

# Directories that each container has for itself: (path, mode).
PRIVATE = (("/tmp", 0o1777), ("/run", 0o755))
# File systems of the kernel, mounted for each container.
SYSTEM = ("/proc", "/sys", "/dev")
# Files of the pod, mounted in each image.
ETC_FILES = ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf")
# In the agent's data directory: the layer below each image.
MOUNT_POINTS = "mount-points"
_PROCESSORS = "/sys/devices/system/cpu"
# Files of /proc and /sys that tell about the whole machine, or change it.
# Source: the default configuration of OCI runtimes.
_MASKED = (
    "/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
    "/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats",
    "/sys/devices/virtual/powercap", "/sys/firmware",
)  # fmt: skip
_READ_ONLY = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
# Marks a directory of a layer that hides the one below it instead of being merged with it.
_OPAQUE = "trusted.overlay.opaque"
_LAYERS_BYTES_MAX = 64 << 20


class NodeRootfs(Serializable):
    """What the roots of all containers share.

    directory: a tmpfs of the spawner. mount_point: where a container mounts its new root.
    sysfs: /sys with masked files, to be bind-mounted. pause_program: see pause.py.
    hidden: the data of this agent, and of masters beside it. programs: host directories below private ones
    that stay visible, because Orchestra's own programs run from them.
    has_layer: whether the node's layer hides private places. Otherwise each container covers them by mounts.
    overlay_options: "" where there is no overlayfs; why_no_overlay says why.
    upper_in_memory: whether writable layers are in memory, because the disk cannot hold them.
    """

    STATE_NAME = "Ground"
    STATE_FIELDS: ClassVar = {
        "directory": "place", "mount_point": "root", "sysfs": "sys", "pause_program": "pause",
        "mountinfo": "table", "host_mounts": "shown", "programs": "kept", "has_layer": "hides",
        "upper_in_memory": "in_memory", "is_shared": "shares", "overlay_options": "options",
        "why_no_overlay": "why_not",
    }  # fmt: skip

    def __init__(self, data: str) -> None:
        self.data = data
        self.hidden = [data]
        self.directory = f"{data}/spawner"
        self.mount_point = f"{self.directory}/root"
        self.sysfs = f"{self.directory}/sys"
        self.pause_program = ""
        self.masked: list[str] = []
        self.read_only: list[str] = []
        # /proc/self/mountinfo, open; and those of its mount points that containers see.
        self.mountinfo = -1
        self.host_mounts: list[str] = []
        self.programs: list[str] = []
        self.has_layer = self.upper_in_memory = False
        # Whether a process with its own mount namespace gets mounts that are made in `directory` later.
        self.is_shared = False
        self.overlay_options = self.why_no_overlay = ""
        # The same for images, which an ordinary user can put below an overlay, unlike the host's `/`.
        self.image_layer = self.image_options = ""
        self.image_upper_in_memory = False
        # The layer below each image, and what is masked there besides `masked`.
        self.mount_points = ""
        self.masked_in_images: list[str] = []

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    @classmethod
    def make(cls, data: str, programs: Sequence[str], hidden: Sequence[str] = ()) -> Self:
        """Prepares everything. Raises: OSError."""
        self = cls(data)
        private = [path for path, _ in PRIVATE]
        self.programs = sorted({path for path in programs if _is_below(path, private)})
        # A directory below a private one is hidden with it.
        covered = [*private, "/dev"]
        self.hidden = sorted(
            path for path in {data, *hidden} if not _is_below(path, covered) or _is_below(path, self.programs)
        )
        os.makedirs(self.directory, mode=0o711, exist_ok=True)
        options = f"mode=0711,size={_LAYERS_BYTES_MAX}"
        syscalls.mount("orchestra", self.directory, "tmpfs", syscalls.MS_NOSUID, options)
        os.mkdir(f"{self.directory}/pods")
        os.mkdir(self.mount_point)
        self.masked = [path for path in _MASKED if os.path.exists(path)]
        self.read_only = [path for path in _READ_ONLY if os.path.exists(path)]
        self._prepare_sysfs()
        self.pause_program = pause.write(f"{self.directory}/{pause.NAME}")
        self.has_layer = self._make_layer(f"{self.directory}/node")
        lower = [f"{self.directory}/node", "/"]
        self.overlay_options, self.why_no_overlay = self._try_overlay(f"{data}/layer-trial", lower)
        if not self.overlay_options:
            # The data directory's file system may be unable to hold an upper layer, as an overlay is.
            self.upper_in_memory = True
            self.overlay_options, _ = self._try_overlay(f"{self.directory}/layer-trial", lower)
        if self.overlay_options:
            self.why_no_overlay = ""
        self.read_mounts()
        return self

    def prepare_images(self) -> None:
        """Makes the layers for roots that are not made of the node's `/`, once. Raises: OSError."""
        try:
            # On the images' disk: with layers of two file systems, files and folders have different st_dev.
            self.mount_points = _make_mount_points(f"{self.data}/{MOUNT_POINTS}")
        except OSError:
            # The disk is full, and the spawner's containers have to run on.
            self.mount_points = _make_mount_points(f"{self.directory}/{MOUNT_POINTS}")
        names = os.listdir(_PROCESSORS) if os.path.isdir(_PROCESSORS) else ()
        throttles = (f"{_PROCESSORS}/{name}/thermal_throttle" for name in names)
        self.masked_in_images = list(filter(os.path.isdir, throttles))
        if self.image_layer:
            return
        layer = f"{self.directory}/image"
        for path in SYSTEM:
            os.makedirs(layer + path, 0o755)
        if self.has_layer:
            os.setxattr(f"{layer}/dev", _OPAQUE, b"y")
            make_devices(f"{layer}/dev")
        self.image_layer = layer
        self.image_options = self.overlay_options
        self.image_upper_in_memory = self.upper_in_memory
        for in_memory, folder in ((False, self.data), (True, self.directory)):
            if not self.image_options:
                self.image_upper_in_memory = in_memory
                self.image_options, _ = self._try_overlay(f"{folder}/layer-trial", [layer])

    def _prepare_sysfs(self) -> None:
        os.mkdir(self.sysfs)
        syscalls.mount("/sys", self.sysfs, "", syscalls.MS_BIND | syscalls.MS_REC)
        for path in self.masked:
            if path.startswith("/sys/"):
                mask(self.sysfs + path.removeprefix("/sys"))
        syscalls.mount_read_only(self.sysfs)

    def read_mounts(self) -> None:
        """Updates `host_mounts` if anything was mounted or unmounted: proc(5) has poll() tell that."""
        import select

        if self.mountinfo < 0:
            self.mountinfo = os.open(mountinfo.OWN, os.O_RDONLY | os.O_CLOEXEC)
        else:
            poll = select.poll()
            poll.register(self.mountinfo, select.POLLPRI)
            if not poll.poll(0):
                return
        own = (*(path for path, _ in PRIVATE), *SYSTEM, *self.hidden, own_program.path())
        hidden = tuple(f"{path}/" for path in own)
        found = list(self.programs)
        for path in sorted(each.point for each in mountinfo.read(self.mountinfo)):
            inside = f"{path}/"
            if path != "/" and not inside.startswith((*hidden, *(f"{above}/" for above in found))):
                found.append(path)
        self.host_mounts = found

    def share(self) -> None:
        """Lets a process that has its own mount namespace already see pods that are opened later.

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
        """Whether the layer could be made: device nodes and trusted.* attributes need privilege."""
        os.mkdir(layer, 0o755)
        try:
            for path, mode in (*PRIVATE, ("/dev", 0o755), *((path, 0o711) for path in self.hidden)):
                make_like_host(layer, path)
                os.chmod(layer + path, mode)
                os.setxattr(layer + path, _OPAQUE, b"y")
            make_devices(f"{layer}/dev")
        except OSError:
            return False
        os.mkdir(f"{layer}/run/lock")
        os.chmod(f"{layer}/run/lock", 0o1777)
        return True

    def _try_overlay(self, upper: str, lower: list[str]) -> tuple[str, str]:
        """The mount options that work with a writable layer there ("" if none does), and the last error.

        volatile: a container's sync of its own layer writes nothing, which spares SD cards.
        """
        why = ""
        for options in ("volatile", "index=off") if self.has_layer else ("userxattr,volatile", "userxattr"):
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


def _make_mount_points(layer: str) -> str:
    """Makes a layer with the mount points that an image may lack, so that no start has to make them."""
    for path in (*SYSTEM, "/etc"):
        os.makedirs(layer + path, exist_ok=True)
        os.chmod(layer + path, 0o755)
    for path in ETC_FILES:
        os.close(os.open(layer + path, os.O_CREAT | os.O_RDONLY | os.O_CLOEXEC, 0o644))
    return layer


def _is_below(path: str, directories: list[str]) -> bool:
    return any(path.startswith(directory + "/") for directory in directories)


def mask(path: str) -> None:
    """Covers a file or directory by an empty one."""
    if os.path.isdir(path):
        flags = syscalls.MS_RDONLY | syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC
        syscalls.mount("orchestra", path, "tmpfs", flags, "size=0,mode=755")
    else:
        syscalls.mount("/dev/null", path, "", syscalls.MS_BIND)
        # Otherwise root could change the mode of the node's /dev/null. Reading and writing still work.
        syscalls.mount_read_only(path)
