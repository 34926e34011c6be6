"""Container edits: what a CDI spec, or a device plugin's answer, adds to a container."""

from collections.abc import Container
from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class DeviceNode:
    """A device file. The file at `host_path` supplies the type and the numbers if they are missing."""

    # The path in the container.
    path: str
    host_path: str
    # "b" for a block device, "c" for a character device, "p" for a FIFO, or "" if unknown.
    type: str = ""
    major: int = 0
    minor: int = 0
    # The letters of "rwm" (read, write, mknod) that the container's cgroup allows.
    permissions: str = "rwm"
    # The file's permission bits and its owner. None stands for the default.
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    # Whether the defaults are those of the node's file, as for a device plugin. With CDI they are the mode
    # 0666 and the container's user.
    copies_host_file: bool = False


@dataclass(frozen=True, slots=True)
class Mount:
    """A bind mount of a path on the node."""

    host_path: str
    container_path: str
    # As mount(8) takes them, such as "ro" or "nosuid".
    options: tuple[str, ...] = ()
    # Whether a missing `host_path` is created as a directory. containerd does that for the mounts of a device
    # plugin, but not for those of a CDI spec.
    creates_source: bool = False


@dataclass(frozen=True, slots=True)
class Hook:
    """An OCI hook: a program that runs at one stage of a container's life."""

    # Such as "createContainer".
    stage: str
    path: str
    # These begin with the program's name, as in execve(2).
    args: tuple[str, ...]
    env: tuple[tuple[str, str], ...]
    timeout_s: int


@dataclass(frozen=True, slots=True)
class ContainerEdits:
    """Additions to a container. Of two variables, device files or mounts with one name, the later wins."""

    env: tuple[tuple[str, str], ...] = ()
    devices: tuple[DeviceNode, ...] = ()
    mounts: tuple[Mount, ...] = ()
    hooks: tuple[Hook, ...] = ()
    # Supplementary groups.
    gids: tuple[int, ...] = ()
    # The edits that a spec asks for and Orchestra cannot make, such as "intelRdt".
    unsupported: tuple[str, ...] = ()

    def without(self, variables: Container[str], mount_paths: Container[str]) -> "ContainerEdits":
        """Returns the edits except for these variables, and for the mounts at these paths."""
        return replace(
            self,
            env=tuple(each for each in self.env if each[0] not in variables),
            mounts=tuple(each for each in self.mounts if each.container_path not in mount_paths),
        )

    def __add__(self, later: "ContainerEdits") -> "ContainerEdits":
        return ContainerEdits(
            self.env + later.env,
            self.devices + later.devices,
            self.mounts + later.mounts,
            self.hooks + later.hooks,
            self.gids + later.gids,
            self.unsupported + later.unsupported,
        )
