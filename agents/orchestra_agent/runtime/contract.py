"""The interface between the agent and the node's container runtime, like the kubelet's CRI.

`local.LocalRuntime` implements `Runtime` by requests to the spawner, which outlives the agent and so may be
of the last release.

- A container's name is `<pod uid>/<container>/<run>`. Each restart is a new run with a name of its own, so a
  late message about one run is never mistaken for a message about another.
- A command is a program that is executed in a running container: a probe, a hook or `kubectl exec`.
- "Leased" pods are killed when the node's lease expires, so that a pod and its replacement never run at the
  same time.
- Unlike in Kubernetes, a container need not have an image: it can run a program installed on the node.
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, Protocol

from orchestra.base.errors import OrchestraError

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import (
        Admission,
        DockerSettings,
        EditSettings,
        ViewSettings,
    )

# The name of the AppArmor profile that RuntimeDefault stands for.
DEFAULT_APPARMOR_PROFILE = "orchestra-default"
APPARMOR_DISABLED_MESSAGE = "AppArmor is not enabled on the host"


class RuntimeFailure(OrchestraError):
    """A request to the runtime has failed; str() gives the reason."""

    def __init__(self, message: str, errno: int = 0, stage: str = "") -> None:
        super().__init__(message)
        # 0 if the cause was no OSError.
        self.errno = errno
        # The step of a container's start that has failed, such as "volumes" or "exec".
        self.stage = stage


class RuntimeLost(RuntimeFailure):
    """The spawner has ended, and every container with it."""


class LeaseOver(RuntimeFailure):
    """The pod has outlasted a lease, so no container starts in its sandbox again."""


@dataclass(frozen=True, slots=True)
class ResourceLimits:
    """The resources of a container or a pod. 0 means no limit."""

    # In thousandths of a core. The request determines the share of CPU time when all cores are busy.
    cpu_request: int = 0
    cpu_limit: int = 0
    # In bytes.
    memory: int = 0
    # The number of processes and threads.
    pids: int = 0
    # (the bytes of one huge page, the bytes of all pages of that size). A resize cannot change them.
    huge_pages: tuple[tuple[int, int], ...] = ()
    # The bytes of swap that may be used beyond `memory`. Here 0 means none, and -1 no limit.
    swap: int = 0
    # A weight in Docker's unit, which replaces `cpu_request`. 0 means that the request counts.
    cpu_shares: int = 0
    # From 0 to 100, with cgroup v1. None keeps the node's.
    swappiness: int | None = None


@dataclass(frozen=True, slots=True)
class Security:
    """A container's user and privileges, from its securityContext and its image."""

    # The uid and the gid. None stands for the image's, or else for the agent's own.
    user: int | None = None
    group: int | None = None
    # Supplementary groups.
    groups: tuple[int, ...] = ()
    # Whether the process also gets the groups that list its user as a member in the container's /etc/group.
    named_groups: bool = True
    # A mask with one bit for each capability, by the kernel's numbers.
    capabilities: int = 0
    privileged: bool = False
    # allowPrivilegeEscalation: whether set-uid programs work.
    new_privileges: bool = False
    # readOnlyRootFilesystem.
    read_only: bool = False
    # procMount: Unmasked, which leaves all of /proc visible.
    unmasked: bool = False
    # The seccomp profile: "default", "" for none, or a file's path relative to the agent's data directory.
    seccomp: str = "default"
    # Paths of the node's devices that also appear in the container's /dev.
    devices: tuple[str, ...] = ()
    # The image's USER[:GROUP], by name or number. It applies where `user` or `group` is None.
    image_user: str = ""
    # Whether the pod's Kubernetes namespace enforces the Pod Security level baseline or restricted. A
    # container without an image then sees only the node's programs and libraries, not its other files.
    confined: bool = False
    # Whether the process inherits the agent's supplementary groups instead of getting its own. A rootless
    # agent needs this to pass on a group such as `video`, which setgroups(2) rejects in its user namespace.
    keeps_groups: bool = False
    # Whether the container's root file system is an image, and not the node's files.
    of_image: bool = False
    # The name of an AppArmor profile that is loaded in the kernel, or "" for none.
    apparmor: str = ""
    # Whether a volume is mounted over the image's /etc/passwd or /etc/group. If so, the runtime bypasses the
    # volume, and looks up the user and the groups in the image's own files.
    hides_accounts: bool = False
    # Whether the capabilities become ambient, so that a user other than root keeps them across execve(2).
    is_ambient: bool = False
    # Whether the scheduling policy is SCHED_BATCH, whose threads preempt no others on waking: see sched(7).
    is_batch: bool = False
    # Further supplementary groups, which the runtime looks up in the container's /etc/group.
    group_names: tuple[str, ...] = ()
    # Resource limits as (name, soft limit, hard limit), such as ("nofile", 1024, 4096). -1 means no limit.
    rlimits: tuple[tuple[str, int, int], ...] = ()
    # The numbers of the CPUs on which its processes run. Empty for all.
    cpus: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Root:
    """A container's root file system."""

    # One of:
    #   "image"     the image in `layers`
    #   "node"      an overlay of the node's files, so that the container's writes do not reach the node
    #   "live"      the node's files without an overlay: read-only, and the node's changes show at once
    #   "programs"  only those paths of the node that the field `shown` lists, read-only
    base: str = "node"
    # The directories of the image's layers, the lowest first. With another base than "image", there may still
    # be layers, which hold an application's own files. Only their directory /app is mounted, at /app.
    layers: tuple[str, ...] = ()
    # The paths of the image's VOLUME instructions. Each gets a volume that is deleted with the container.
    image_volumes: tuple[str, ...] = ()
    # With the base "programs": the paths of the node's programs and libraries, which the container may see.
    shown: tuple[str, ...] = ()
    # Which of the node's paths are hidden from the container. The runtime passes it on to the spawner.
    view: "ViewSettings | None" = None


@dataclass(frozen=True, slots=True)
class SandboxSpec:
    """A pod's sandbox: the namespaces, the cgroup and the files that its containers share."""

    # The pod's uid.
    pod: str
    hostname: str
    # shareProcessNamespace.
    share_pids: bool = False
    # The directory of each emptyDir in memory, and its size in bytes (0 for no limit).
    memory_volumes: tuple[tuple[str, int], ...] = ()
    limits: ResourceLimits = ResourceLimits()
    # Whether the pod is killed when the node's lease expires.
    leased: bool = False
    # Files that every container sees, such as /etc/hosts: the text of each, by its path.
    files: Mapping[str, str] = field(default_factory=dict)
    # Whether the pod uses the node's UTS namespace (with its host name), PID namespace or IPC namespace.
    host_names: bool = False
    host_pids: bool = False
    host_ipc: bool = False
    sysctls: Mapping[str, str] = field(default_factory=dict)
    # Whether the pod gets an empty network namespace, which the caller then connects to the pod network.
    own_network: bool = False
    # Whether the pod joins the node's host namespace: one network namespace for all such pods, which the
    # runtime creates empty for the first of them. The caller connects it.
    in_host_namespace: bool = False
    # With `hostUsers: false`, the path of a file in which the runtime saves the range of the node's uids and
    # gids that it has chosen for the pod. Otherwise "".
    user_ids: str = ""
    # The directory of each emptyDir of huge pages, and the bytes of one page.
    huge_page_volumes: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class VolumeMount:
    """A volume, or a path in it, that is to be mounted in a container."""

    # What is mounted: the volume's directory, or a path in it (subPath).
    source: str
    # The mountPath.
    target: str
    read_only: bool
    # The volume's directory.
    volume: str
    # Whether later mounts of the host below `source` appear in the container too (HostToContainer).
    follows_host: bool = False
    # The kind of volume, which affects details such as the mount's flags. It is "" or one of:
    #   "node"            a hostPath
    #   "remote"          an NFS export or a block device
    #   "disk", "memory"  an emptyDir
    #   "files"           files that the agent writes, as for a ConfigMap
    #   "secrets"         such files, if they include a Secret or a token
    #   "token"           the automatically mounted service account token
    kind: str = ""
    # Whether the container's own mounts below `target` appear wherever the volume is (Bidirectional).
    is_bidirectional: bool = False
    # Whether `read_only` also holds for the mounts below `source`.
    is_recursive: bool = True
    # Any of nosuid, nodev and noexec.
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ContainerSpec:
    """One run of a container."""

    # The name of this run, `<pod uid>/<container>/<run>`.
    container: str
    pod: str
    argv: Sequence[str]
    environment: Mapping[str, str]
    working_directory: str
    log_path: str
    mounts: tuple[VolumeMount, ...] = ()
    # An empty directory for the container's writable layer.
    scratch: str = ""
    # The size at which the log is rotated, and how many files are kept, including the current one.
    log_bytes_max: int = 10 << 20
    log_files_max: int = 5
    limits: ResourceLimits = ResourceLimits()
    # oom_score_adj, from -1000 to 1000. When memory runs out, the highest score is killed first.
    oom_score: int = 0
    # Whether stdin stays open for `attach`.
    stdin: bool = False
    # Whether stdin, stdout and stderr are a terminal.
    tty: bool = False
    # The most seconds for which the container's output and its exit await the first `subscribe`.
    hold_s: float = 0.0
    # Rotation spares the files that a follower has yet to read, and all files in these first seconds. With a
    # negative value it spares none.
    log_surplus_s: float = 0.0
    # A running container whose PID namespace this container joins (`orchestra debug --target`), or "".
    target: str = ""
    # None leaves the container with the agent's own user and privileges.
    security: Security | None = None
    root: Root = Root()
    # Set for a container with an image and Docker options. The runtime passes it on to the spawner.
    docker: "DockerSettings | None" = None
    # The device files and OCI hooks from device plugins and CDI specs, which the runtime passes on too.
    edits: "EditSettings | None" = None


@dataclass(frozen=True, slots=True)
class RunningContainer:
    """A container whose main process is running."""

    pid: int
    # In nanoseconds since the epoch.
    started_ns: int
    # Whether `Runtime.signal` was called for the container.
    signalled: bool = False
    # The ids that it has started with: uid, gid, then its other groups.
    user: tuple[int, ...] = ()
    # Only from `Runtime.recover`: whether it was started with `Root.view`, and whether its root is an image.
    has_view: bool = False
    of_image: bool = False


@dataclass(frozen=True, slots=True)
class Exit:
    """A container has ended, with all its processes."""

    container: str
    pod: str
    # The exit code, or 128 plus the signal's number.
    code: int
    # The signal that ended the main process, or 0.
    signal: int
    started_ns: int
    exited_ns: int
    # Why the program could not be run, or "". Usually `Runtime.start` raises that error instead. It is
    # reported here if the agent has restarted during that call, so that no caller is left to receive it.
    message: str = ""
    # Whether a process of the container was killed because memory ran out.
    oom_killed: bool = False
    # As in RunningContainer.
    user: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class ExecResult:
    """How a command in a container has ended."""

    code: int
    # The first 10 KiB of stdout and stderr.
    output: str
    timed_out: bool


@dataclass(frozen=True, slots=True)
class CommandStreams:
    """The standard streams that an interactive command gets."""

    stdin: bool = False
    tty: bool = False
    # The terminal's size, or 0 if it is unknown.
    rows: int = 0
    columns: int = 0


@dataclass(frozen=True, slots=True)
class CommandSettings:
    """The settings in which an interactive command differs from its container. "" keeps the container's."""

    # USER[:GROUP], by name or number.
    user: str
    working_directory: str
    # These are added to the container's variables.
    environment: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class OutputSubscription:
    """A running container's output from now on."""

    # A non-blocking pipe with `output_frames`, which the caller closes. The container waits while it is full.
    pipe: int
    # The inode of a log file and the offset in it where the earlier output ends; None if there is none.
    log_end: tuple[int, int] | None


@dataclass(frozen=True, slots=True)
class RunningCommand:
    """An interactive command that runs in a container."""

    # The name to pass to `Runtime.hang_up`.
    name: str
    # Non-blocking file descriptors, which the caller closes: stdin (if requested), stdout and stderr; or only
    # the terminal.
    streams: tuple[int, ...]
    # Resolves to the exit code, or raises RuntimeLost.
    ended: Awaitable[int]


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """The resources that a container or a pod uses."""

    # Milliseconds of CPU time since its start.
    cpu_millis_total: int
    memory_bytes: int
    processes: int


@dataclass(frozen=True, slots=True)
class ControlGroups:
    """What the node's control groups can enforce."""

    # The version of cgroups, 1 or 2; 0 without control groups.
    version: int = 0
    # Why control groups, or some of their controllers, are missing.
    missing: str = ""
    # Which of the controllers memory, cpu and pids are missing, so that their limits are not enforced.
    missing_controllers: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class UnsupportedFeatures:
    """Why the node does not support each of these security features; "" for a feature that it supports."""

    apparmor: str = APPARMOR_DISABLED_MESSAGE
    user_namespaces: str = "this node's agent has no namespaces"


class LongLeaseState(NamedTuple):
    """The node's long lease, as the runtime enforces it."""

    # When the pods with these uids are killed, by CLOCK_BOOTTIME.
    kill_at_ns: int
    pods: list[str]
    # The terms, for the next agent. With the duration 0, the lease does not expire.
    duration_ms: int
    witnesses: list[str]


@dataclass(frozen=True, slots=True)
class RecoveredState:
    """The state that the spawner has kept from an earlier agent."""

    # The text last passed to `Runtime.save_checkpoint`, by pod.
    checkpoints: Mapping[str, str]
    # The uids of the pods that have a sandbox.
    sandboxes: frozenset[str]
    # By the container's name.
    running: Mapping[str, RunningContainer]
    # The containers that have ended since their pods' last checkpoints.
    exits: tuple[Exit, ...]
    # When the node's lease expires, by CLOCK_BOOTTIME.
    lease_ns: int = 0
    long_lease: LongLeaseState | None = None


class Runtime(Protocol):
    """Runs containers. Each asynchronous request has its own timeout, and raises RuntimeFailure."""

    @property
    def isolation(self) -> str:
        """`namespaces` if containers get Linux namespaces, or `host` if they are plain processes."""
        ...

    @property
    def cgroups(self) -> ControlGroups:
        """Which limits the node's cgroups can enforce."""
        ...

    @property
    def unsupported(self) -> UnsupportedFeatures:
        """The security features that the node does not support."""
        ...

    @property
    def stacks_layers(self) -> bool:
        """Whether the node has overlayfs. If not, `Root.layers` must be one directory, which is read-only."""
        ...

    @property
    def spawner_root(self) -> str:
        """The prefix through which the agent reaches a path in the spawner's mount namespace.

        Volumes in memory are mounted only there. It is "" if the spawner has no mount namespace of its own.
        """
        ...

    @property
    def why_unresponsive(self) -> str:
        """Why nobody knows whether the containers run, or "". Requests wait meanwhile."""
        ...

    async def ping(self) -> None:
        """Returns once the runtime has read all earlier requests."""
        ...

    async def open_sandbox(self, spec: SandboxSpec) -> None:
        """Creates a pod's sandbox. Does nothing if it is open already."""
        ...

    async def guard_ports(self, pod: str, admissions: "Sequence[Admission]") -> None:
        """Admits only these clients to the ports of a pod in the machine's network.

        The first call must precede the pod's containers.
        """
        ...

    async def network_namespace(self, pod: str) -> int:
        """Returns a file descriptor of the pod's own network namespace. The caller closes it."""
        ...

    async def close_sandbox(self, pod: str) -> None:
        """Kills the pod's containers and frees its sandbox; returns when nothing is left."""
        ...

    async def start(self, spec: ContainerSpec) -> RunningContainer:
        """Starts a container; returns once its program runs. Raises: LeaseOver, RuntimeFailure."""
        ...

    async def signal(self, container: str, number: int, grace_s: float = math.inf) -> None:
        """Sends the main process its stop signal. Does nothing if that process has ended.

        The kernel drops a signal for which PID 1 has no handler. The runtime kills such a container as soon
        as it is certain to do nothing in the rest of `grace_s`, as with `sleep infinity`.
        """
        ...

    async def kill(self, container: str) -> None:
        """Kills all processes of a container. `exits` then reports its exit."""
        ...

    def exits(self) -> AsyncIterator[Exit]:
        """Yields the exit of each container, once. Raises: RuntimeLost when the spawner ends."""
        ...

    async def exec_sync(
        self, container: str, argv: Sequence[str], timeout_s: float, user: str = ""
    ) -> ExecResult:
        """Runs a command in a running container, and kills it after the timeout. `user` is USER[:GROUP]."""
        ...

    async def exec(
        self,
        container: str,
        argv: Sequence[str],
        streams: CommandStreams,
        settings: CommandSettings | None = None,
    ) -> RunningCommand:
        """Starts a command in a running container; returns once its program runs."""
        ...

    async def exec_detached(
        self, container: str, argv: Sequence[str], settings: CommandSettings | None = None
    ) -> None:
        """Starts a command whose streams are /dev/null, and which outlives the agent."""
        ...

    async def hang_up(self, command: str) -> None:
        """Sends SIGHUP to a command whose client has left, and later SIGKILL. The command may have ended."""
        ...

    async def attach(self, container: str) -> int:
        """Returns a file descriptor that writes to a container's stdin or terminal, or -1 if it has neither.

        The caller closes it.
        """
        ...

    async def subscribe(self, container: str, *, closes_stdin: bool) -> OutputSubscription | None:
        """Returns a container's output, or None if it has ended.

        With `closes_stdin`, its stdin is closed when the subscription ends, even by the agent's death.
        """
        ...

    async def forward_signal(self, container: str, number: int) -> None:
        """Sends a signal to a container's main process, if that still runs. It does not begin a stop."""
        ...

    async def close_stdin(self, container: str) -> None:
        """Closes a container's stdin, so that it reads end of file."""
        ...

    async def set_limits(self, name: str, limits: ResourceLimits) -> None:
        """Changes the limits of a running container, of a pod, or with the name "" of all pods together.

        Fails with EBUSY if more memory is in use than the new limit.
        """
        ...

    async def stats(self, pod: str = "", *, pods_only: bool = False) -> Mapping[str, ResourceUsage]:
        """Returns the usage by container name, and with cgroups also by pod uid.

        With `pod`, only that pod and its containers are measured. With `pods_only`, the containers may be
        missing if the result has their pod.
        """
        ...

    async def cgroup_folders(self) -> Mapping[str, str]:
        """Returns the directory of the cgroup that contains all pods' cgroups.

        With cgroup v1 there is one for each controller, by its name. With v2, the only key is "".
        """
        ...

    async def process_id(self) -> int:
        """Returns the pid of the spawner."""
        ...

    def save_checkpoint(self, pod: str, checkpoint: str, recorded_exits: Sequence[str] = ()) -> None:
        """Stores a pod's checkpoint for the next agent. The pod need not have a sandbox.

        The runtime stores it before it carries out any later request. `recorded_exits` names the containers
        whose exits the checkpoint includes; `recover` no longer returns those exits.
        """
        ...

    async def delete_checkpoint(self, pod: str) -> None:
        """Deletes the checkpoint of a pod that is gone."""
        ...

    async def recover(self) -> RecoveredState:
        """Returns the state of an earlier agent, and detects what the node supports. Call it first."""
        ...

    async def pids(self, pods: set[str]) -> list[int]:
        """Returns the pid of the main process of each running container of these pods."""
        ...

    async def proc_directory(self, container: str) -> str:
        """Returns the /proc directory of a container's main process, or "" if it does not run.

        Its pid alone would mislead, because a rootless spawner has a PID namespace of its own.
        """
        ...

    async def proc_directories(self) -> dict[str, str]:
        """Returns the `proc_directory` of each running container, by its name."""
        ...

    async def set_lease(self, until_ns: int) -> None:
        """Sets when leased pods are killed, by CLOCK_BOOTTIME. That also happens while no agent runs."""
        ...

    async def set_long_lease(self, state: LongLeaseState) -> None:
        """Replaces the long lease."""
        ...

    async def hold_connection(self, fileno: Callable[[], int]) -> None:
        """Makes the agent's connection to a master outlive the agent, until the death notice has arrived.

        `fileno` returns its descriptor, or -1 if it has ended meanwhile.
        """
        ...

    def pulse(self, *, has_session: bool) -> None:
        """Shows that the agent runs. If no pulse follows one with `has_session`, the death notice is sent."""
        ...

    async def set_death_notice(
        self, host: str, port: int, call: bytes, hold_s: float, tls: Sequence[str] = ()
    ) -> None:
        """Sets the gRPC call by which the spawner informs a master if the agent dies while containers run.

        The master then waits for a new agent instead of replacing the pods.

        call: the request, already encoded as HTTP/2 frames, because the spawner has no gRPC library.
        hold_s: how long the spawner keeps the call open. If the connection breaks before then, the master can
            tell that the spawner is gone too, because the whole machine has gone down.
        tls: the server's name, and the files of the CA bundle, the certificate and the key. Empty for no TLS.
        """
        ...
