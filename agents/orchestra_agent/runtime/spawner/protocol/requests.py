"""The requests that the agent sends to the spawner. Import them only under `TYPE_CHECKING`."""

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from orchestra_agent.runtime.spawner.protocol.request_parts import (
    Admission,
    DockerSettings,
    EditSettings,
    LimitValues,
    MountRow,
    SecuritySettings,
    StreamSettings,
    ViewSettings,
)


class Envelope(TypedDict):
    """The keys that every request has beside those of its operation."""

    # The name of the operation.
    op: str
    # The number that the reply will carry, or None if the agent wants no reply.
    id: int | None


class PodRequest(TypedDict):
    """The request of three operations on a pod.

    `network` asks for a descriptor of its network namespace, `close` kills its processes and removes its
    sandbox, and `forget` deletes its checkpoint.
    """

    # The pod's uid.
    pod: str


class ContainerRequest(TypedDict):
    """The request of three operations on a container.

    `kill` kills it, `attach` asks for a descriptor of its stdin, and `end_input` closes its stdin.
    """

    # One run of a container, as POD_UID/CONTAINER_NAME/RUN.
    container: str


class OpenRequest(PodRequest):
    """`open` creates a pod's sandbox, unless it exists."""

    # The host name in the pod's UTS namespace.
    hostname: str
    # shareProcessNamespace: whether all containers are in one PID namespace.
    share_pids: bool
    # For each emptyDir with `medium: Memory`, its directory and its size in bytes (0 for no limit).
    tmpfs: Sequence[tuple[str, int]]
    # For each emptyDir with `medium: HugePages`, its directory and the bytes of one page.
    hugetlbfs: Sequence[tuple[str, int]]
    # The limits of the pod's cgroup.
    limits: LimitValues
    # Its limits of huge pages: (the bytes of one page, the bytes of all pages of that size).
    huge_pages: Sequence[tuple[int, int]]
    # Whether the pod is killed when the node's lease expires, after which it may run on another node.
    leased: bool
    # Files that every container of the pod sees, such as /etc/hosts: the text of each, by its path.
    files: Mapping[str, str]
    # Whether the pod uses the node's UTS namespace, and so has the node's host name.
    host_names: bool
    # hostPID and hostIPC.
    host_pids: bool
    host_ipc: bool
    # Values by sysctl name, to set in the pod's namespaces.
    sysctls: Mapping[str, str]
    # Whether the pod gets an empty network namespace.
    own_network: bool
    # Whether the pod joins the one network namespace that all such pods share, instead of the machine's.
    in_host_namespace: bool
    # With `hostUsers: false`, the path of the file in which the spawner records the range of user ids that it
    # has reserved for the pod. Otherwise "".
    user_ids: str


class GuardPortsRequest(PodRequest):
    """`guard_ports` guards the processes that start in a sandbox from now on, or replaces their rules."""

    admissions: Sequence[Admission]


class FileRequest(PodRequest):
    """`file` asks for a descriptor to rewrite one of the `files` of `open`."""

    # The file's path in the containers.
    path: str


class StartRequest(PodRequest, ContainerRequest):
    """`start` starts a container. The reply comes once its program runs, or has failed to."""

    argv: list[str]
    # The complete environment.
    env: dict[str, str]
    # The path of the log file.
    log: str
    # The size at which the log is rotated, and how many files are kept, including the current one.
    log_bytes_max: int
    log_files_max: int
    # The working directory; "" stands for "/".
    cwd: str
    # An empty directory for the writable layer. With "" the layer is in memory.
    scratch: str
    # The limits of the container's cgroup.
    limits: LimitValues
    # Its limits of huge pages, as in `OpenRequest`.
    huge_pages: Sequence[tuple[int, int]]
    # The value for /proc/self/oom_score_adj.
    oom_score: int
    # Whether stdin stays open for `attach`.
    stdin: bool
    # Whether the standard streams are a terminal.
    tty: bool
    # The most seconds for which the container's output and its exit await the first `subscribe`.
    hold_s: float
    # The `surplus_s` of RotatingLogFile.
    log_surplus_s: float
    mounts: Sequence[MountRow]
    # The path /proc/PID of the agent's process. The spawner has its own mount namespace, and uses this path
    # to open hostPath volumes as the agent sees them. It is "" for a rootless agent.
    agent: str
    # A running container whose PID namespace this container joins (targetContainerName), or "".
    beside: str
    # What the container's root file system consists of:
    #   "image"     the image in `layers`
    # or, for a container without an image:
    #   "node"      an overlay of the node's own `/` with a writable layer on top
    #   "live"      the node's own `/`, read-only and without an overlay, so the node's changes show at once
    #   "programs"  an empty directory, to which the node's paths in `shown` are added
    base: str
    # The directories of the image's layers, the lowest first.
    layers: Sequence[str]
    # With the base "programs", the paths of the node that the container sees.
    shown: Sequence[str]
    # None hides only what the spawner was told to hide at its start.
    view: ViewSettings | None
    # The paths that the image declares with VOLUME. Each gets a directory with a copy of the image's files.
    image_volumes: Sequence[str]
    # None leaves the container with the agent's own user and privileges.
    security: SecuritySettings | None
    # None for a container without Docker options.
    docker: DockerSettings | None
    # None unless a device plugin or a CDI spec gives the container device files, mounts or hooks.
    edits: EditSettings | None


class ExecuteRequest(ContainerRequest):
    """`execute` runs a command in a running container."""

    argv: list[str]


class CommandOverrides(TypedDict):
    """The settings in which a command differs from its container. "" keeps the container's."""

    # USER[:GROUP], by name or number.
    user: str
    cwd: str
    # These are added to the container's variables.
    env: dict[str, str]


class ExecuteSyncRequest(ExecuteRequest):
    """The form of `execute` for probes and hooks. The reply comes when the command has ended."""

    # The command is killed after this time.
    timeout_ms: int
    overrides: CommandOverrides | None


class ExecuteStreamingRequest(ExecuteRequest):
    """The form of `execute` for `kubectl exec`. The reply comes when the command runs."""

    # Which streams the agent gets descriptors of.
    streams: StreamSettings
    overrides: CommandOverrides | None
    # Whether the streams are /dev/null instead. Such a command outlives the agent.
    detached: NotRequired[bool]


class HideRequest(TypedDict):
    """`hide` masks paths that are new on the node in running containers. The keys are as in ViewSettings."""

    private: Mapping[str, int]
    sockets: Mapping[str, int]


class HangUpRequest(TypedDict):
    """`hang_up` ends an interactive command whose client has disconnected."""

    # The name from ExecuteStreamingReply.
    command: str


class SubscribeRequest(ContainerRequest):
    """`subscribe` asks for a pipe with a running container's output from now on, in `output_frames`."""

    # Whether the container's stdin is closed once the agent has closed the pipe, or has died.
    closes_stdin: bool


class SignalRequest(ContainerRequest):
    """`forward_signal` sends a container's main process a signal that implies no stop."""

    signal: int


class StopRequest(SignalRequest):
    """`signal` sends a container's main process its stop signal."""

    # The seconds until the agent kills the container. The default is infinity.
    grace_s: float


class LimitRequest(TypedDict):
    """`limit` changes the limits of a running container or pod."""

    # A container, a pod's uid, or "" for all pods of the node together.
    name: str
    limits: LimitValues


class StatsRequest(TypedDict):
    """`stats` asks for resource usage."""

    # The uid of the pod to measure, or "" for all pods.
    pod: str
    # Whether to leave out the containers of pods that can be measured as a whole.
    pods_only: bool


class RememberRequest(PodRequest):
    """`remember` stores a pod's checkpoint in the spawner's memory, for the next agent."""

    # The checkpoint, which the spawner does not interpret.
    blob: str
    # Ended containers whose exit this checkpoint records. The spawner can therefore forget them.
    settled: Sequence[str]


class LocksRequest(TypedDict):
    """`hold_locks` takes locks among the nodes of the machine, which outlive the agent."""

    names: list[str]
    # Whether the spawner keeps the locks that are not named.
    keeps_others: bool


class PulseRequest(TypedDict):
    """`pulse` shows that the agent is not frozen."""

    # Whether the spawner sends the death notice if this is the last pulse.
    has_session: bool


class DeathNoticeRequest(TypedDict):
    """`bequeath` sets the "death notice": the gRPC call that the spawner makes to a master if the agent dies.

    The call says that the pods still run, so the master waits for a new agent instead of replacing them.
    """

    # The master's address.
    host: str
    port: int
    # The bytes to send: the whole call in HTTP/2, which the agent encodes because the spawner has no gRPC
    # library. They are decoded as Latin-1 to fit into JSON.
    words: str
    # The master delays its answer to the spawner's call until a new agent connects, for at most this many
    # seconds. If the call breaks meanwhile, the master knows that the machine has gone down too. With 0, the
    # master answers at once, and a failed call is not retried.
    stays_s: float
    # Four strings: the master's TLS server name, and the paths of the CA bundle, the client certificate and
    # its key. Empty for a call without TLS.
    tls: Sequence[str]


class LongLease(TypedDict):
    """The fields of the runtime's `LongLeaseState`."""

    kill_at_ns: int
    pods: list[str]
    duration_ms: int
    witnesses: list[str]


class LongLeaseRequest(TypedDict):
    """`long_lease` replaces the node's long lease."""

    lease: LongLease


class LeaseRequest(TypedDict):
    """`lease` extends the node's lease."""

    # When the lease expires, by CLOCK_BOOTTIME.
    until_ns: int


class AbsenceRequest(TypedDict):
    """`expect_absence` makes a spawner that waits only briefly for a new agent wait this much longer."""

    seconds: float


class PodSocketRequest(TypedDict):
    """`pod_socket` asks for a pod's listening Unix socket, which the spawner keeps as long as the sandbox."""

    pod: str
    # Where the socket is created, unless the pod has one already.
    path: str


class DnsRequest(TypedDict):
    """`dns` asks for the UDP socket and the TCP socket of the node's DNS server.

    The spawner cannot bind in a rootless pod network. So that agent sends two sockets along, which the
    spawner uses unless it has some already.
    """

    # The IP address to bind. With sockets, it is any name for their address and network namespace.
    host: str


class ListenRequest(TypedDict):
    """`listen` asks for a socket of the userspace proxy."""

    # The address to bind.
    host: str
    port: int
    protocol: str


class KeepListeningRequest(TypedDict):
    """`keep_listening` closes all sockets that were opened by `listen`, except those in `places`."""

    # The host, port and protocol of each socket that stays open. An agent of 0.7.0 leaves out the protocol.
    places: Sequence[tuple[str, int, str] | tuple[str, int]]


class ListRequest(TypedDict):
    """`list` asks for everything that a new agent takes over."""

    # The path /proc/PID of the agent's process, or "". The spawner watches /proc/PID/mountinfo to notice when
    # a file system is unmounted on the node. It then unmounts it in its own mount namespace too, because the
    # disk would otherwise stay in use.
    agent: str
    # Whether to test if pods can have user namespaces, which takes a fork.
    try_users: bool


class RenewRequest(TypedDict):
    """`renew` replaces the spawner's code. On success there is no reply, and the connection closes."""

    # The command line that starts the new version of the spawner.
    program: list[str]


# -- requests as the spawner receives them -------------------------------------------------------


class ReceivedClose(Envelope, PodRequest):
    """`close` with its `id`, which the spawner keeps for a later reply."""


class ReceivedStart(Envelope, StartRequest):
    """`start` with its `id`, which the spawner keeps for a later reply."""


class ExecuteOptions(TypedDict):
    """The keys of `execute` that have defaults."""

    # From ExecuteStreamingRequest, and None for the other form.
    streams: StreamSettings | None
    overrides: CommandOverrides | None
    detached: bool


class ReceivedExecute(Envelope, ExecuteRequest, ExecuteOptions):
    """Either form of `execute` with its `id`, which the spawner keeps for a later reply."""

    # From ExecuteSyncRequest. The other form does not have this key.
    timeout_ms: NotRequired[int]
