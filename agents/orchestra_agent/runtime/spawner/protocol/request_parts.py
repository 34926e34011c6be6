"""The values nested in the agent's requests to the spawner: limits, mounts and a container's settings.

Import this module only under `TYPE_CHECKING`.
"""

from collections.abc import Mapping, Sequence
from typing import Literal, TypedDict

# Resource limits, in which 0 means no limit. cpu_request and cpu_limit are in thousandths of a core, memory
# is in bytes, and pids counts processes and threads. An agent always sends these four, and the others only
# for Docker options: see `ResourceLimits`.
LimitName = Literal["cpu_request", "cpu_limit", "memory", "pids", "swap", "cpu_shares", "swappiness"]
LimitValues = Mapping[LimitName, int]

# One volume mount, as a JSON array.
#   source            the volume's directory, or a subPath inside it
#   target            the mountPath
#   read_only         readOnly
#   volume            the volume's directory
#   follows_host      whether mountPropagation is HostToContainer
#   kind              the volume's type, such as "node" for a hostPath (see `MountSpec.kind`)
#   is_bidirectional  whether mountPropagation is Bidirectional
#   is_recursive      whether `read_only` also applies to the mounts below `source`
#   options           any of "nosuid", "nodev" and "noexec"
MountRow = tuple[str, str, bool, str, bool, str, bool, bool, Sequence[str]]


class SecuritySettings(TypedDict):
    """A container's user and privileges."""

    # The uid and the gid. With None, `image_user` applies, or without that the id of the agent's process.
    user: int | None
    group: int | None
    # Supplementary groups.
    groups: Sequence[int]
    # Whether to add the groups that list the user in the container's /etc/group.
    named_groups: bool
    # A mask with one bit for each capability, by the kernel's numbers.
    capabilities: int
    # securityContext.privileged.
    privileged: bool
    # securityContext.allowPrivilegeEscalation: whether set-uid programs work.
    new_privileges: bool
    # securityContext.readOnlyRootFilesystem.
    read_only: bool
    # procMount: Unmasked, which leaves all of /proc and /sys visible.
    unmasked: bool
    # "default", "" for no filter, or the path of a profile below the agent's data directory.
    seccomp: str
    # Paths of the node's devices that also appear in the container's /dev.
    devices: Sequence[str]
    # The image's USER[:GROUP], by name or number. It applies where `user` or `group` is None.
    image_user: str
    # Whether the pod's Kubernetes namespace enforces the Pod Security level baseline or restricted. A
    # container without an image then sees only the node's programs, libraries and parts of /etc.
    confined: bool
    # Whether the process keeps the agent's supplementary groups instead of getting its own. A rootless agent
    # can pass on a group such as `video` only in this way.
    keeps_groups: bool
    # Whether the container runs an image, as opposed to a program among the node's files.
    of_image: bool
    # The name of an AppArmor profile that is loaded in the kernel, or "" for none.
    apparmor: str
    # Whether a volume is mounted over the image's /etc/passwd or /etc/group. Users and groups are then looked
    # up in the image's own files, not in the volume.
    hides_accounts: bool
    # Whether the capabilities are ambient, so that a user other than root has them too.
    is_ambient: bool
    # Whether the process gets the scheduling policy SCHED_BATCH. The proxy does, so that it does not preempt
    # its backends.
    is_batch: bool
    # Further supplementary groups, which are looked up in the container's /etc/group.
    group_names: Sequence[str]
    # The arguments of setrlimit(2): (name, such as "nofile", soft limit, hard limit). -1 means no limit.
    rlimits: Sequence[tuple[str, int, int]]
    # The CPUs for sched_setaffinity(2). Empty for all.
    cpus: Sequence[int]


class LandlockRules(TypedDict):
    """The real paths of the trees that a container without namespaces may use."""

    # Only their directories may be read.
    listed: Sequence[str]
    readable: Sequence[str]
    # The container may also connect to sockets in these.
    read_only_volumes: Sequence[str]
    writable: Sequence[str]
    # The trees of the last two in which it may not connect to sockets.
    without_sockets: Sequence[str]


class ViewSettings(TypedDict):
    """Which of the node's files a container sees: see `filesystem/private_paths.py`.

    A path's *stamp* changes when the file is replaced, and is 0 while there is none.
    """

    # The paths that its root has to begin with: "/", those of `shown`, or none.
    base: Sequence[str]
    # The stamps of the paths that it must not see.
    private: Mapping[str, int]
    # The paths that it sees nevertheless, read-only.
    revealed: Sequence[str]
    # Those of them that get a writable overlay, if they are directories and its root has one.
    overlaid: Sequence[str]
    # The targets of its mounts, in which no private path is hidden.
    volumes: Sequence[str]
    # The stamps of container engines' sockets, and the (real source, target) of mounts that may contain one.
    sockets: Mapping[str, int]
    host_paths: Sequence[tuple[str, str]]
    # On a node without namespaces, these rules enforce the view.
    landlock: LandlockRules | None


class TmpfsSettings(TypedDict):
    """A tmpfs that one run of a container gets."""

    target: str
    # Options as mount(8) takes them, such as "exec" or "size=1024". They override nosuid, nodev and noexec.
    options: Sequence[str]
    # With None, it gets the mode of the image's directory at `target`, or else 1777.
    mode: int | None
    # The owner, as the container sees it.
    uid: int
    gid: int


class DockerSettings(TypedDict):
    """What the spawner does differently for a container with an image and Docker options."""

    # The writable layer, as a path below `scratch`. It is used as it is if an earlier run has created it.
    layer: str
    # Whether an init process is PID 1, with the container's program as its child.
    init: bool
    # The normalized targets of the mounts that get the image's files if they are empty.
    populate: Sequence[str]
    tmpfs: Sequence[TmpfsSettings]
    # Each is (a device file of the node, its path in the container).
    devices: Sequence[tuple[str, str]]
    # Further rules for the container's cgroup: see `Rule` in `control_groups/device_rules.py`.
    device_rules: Sequence[tuple[str, int, int, str]]


class DeviceFile(TypedDict):
    """A device file that a device plugin or a CDI spec gives to a container."""

    # The file on the node. It is bind-mounted where no device file can be created.
    source: str
    # The normalized path in the container.
    target: str
    # The file's type and permission bits, and its device number, as mknod(2) takes them.
    mode: int
    number: int
    # The owner, as the container sees it.
    uid: int
    gid: int
    # The letters of "rwm" that the container's cgroup allows.
    access: str


class HookSettings(TypedDict):
    """An OCI hook."""

    # Such as "createContainer". The spawner ignores "poststart" and "poststop", which the agent runs.
    stage: str
    # The arguments of execve(2).
    path: str
    args: Sequence[str]
    env: dict[str, str]
    timeout_s: int


class EditSettings(TypedDict):
    """The additions of a device plugin or a CDI spec to a container."""

    devices: Sequence[DeviceFile]
    # The targets of the added mounts, which are among the request's `mounts`. Unlike a hostPath below /dev,
    # such a mount does not let the container open the devices in it.
    mount_targets: Sequence[str]
    hooks: Sequence[HookSettings]
    # If there are hooks, an existing folder with a config.json and an empty directory `rootfs`.
    bundle: str
    # The OCI state that hooks read from stdin, without "status" and "pid".
    state: Mapping[str, str]


class StreamSettings(TypedDict):
    """The standard streams of an interactive command, which is one that `kubectl exec` runs."""

    # Whether the command gets a pipe as stdin.
    stdin: bool
    # Whether all three streams are one terminal.
    tty: bool
    # The terminal's size, or 0 if it is unknown.
    rows: int
    columns: int


# An IP address's bytes in hexadecimal, and a prefix length.
Network = tuple[str, int]


class Admission(TypedDict):
    """A rule of a port guard: clients that may reach a port of the pod."""

    # "TCP" or "UDP", and the port's number. The number 0 stands for all ports of both protocols.
    protocol: str
    port: int
    # The only address at which they may reach it, in hexadecimal, or "".
    host: str
    clients: Sequence[Network]
