"""The replies and events that the spawner sends to the agent. Import them only under `TYPE_CHECKING`."""

from collections.abc import Mapping, Sequence
from typing import Literal, NotRequired, TypedDict

from orchestra_agent.runtime.spawner.protocol.requests import LongLease


class Reply(TypedDict):
    """What every reply has, beside the `id` of its request."""

    # False only in an ErrorReply.
    ok: bool
    # File descriptors for the agent. In the JSON a non-empty list is replaced by its length. The agent sets
    # this key in every reply that it receives, to the descriptors' numbers in its own process.
    given: NotRequired[list[int]]


class ErrorDetails(TypedDict):
    """Why a request has failed. A forked child also reports its failure to the spawner in this form."""

    # The step that has failed, such as "volumes" or "exec"; "prepare" for anything before the fork.
    stage: str
    # 0 if the error was no OSError.
    errno: int
    # The message for the user.
    error: str


class ErrorReply(Reply, ErrorDetails):
    """The reply to any request that has failed."""


class ProcessErrorReply(ErrorReply):
    """The reply to `start` or `execute` when the forked process could not run its program.

    If the agent restarts before this reply, the new agent receives it but does not know its `id`. The keys
    below tell that agent which container has failed to start.
    """

    # The container, as in ContainerRequest. It is "" in a reply to `execute`.
    container: str
    # The pod's uid.
    pod: str
    # When the process was forked, in nanoseconds since the epoch.
    started_ns: int


class StartReply(Reply):
    """The reply to `start`."""

    # The main process, as the spawner's PID namespace numbers it.
    pid: int
    # When the process was forked, in nanoseconds since the epoch.
    started_ns: int
    # The ids that the container has started with: the uid, the gid, then the supplementary groups.
    user: Sequence[int]


class ExecuteSyncReply(Reply):
    """The reply to ExecuteSyncRequest."""

    # The exit code, or 128 plus the number of the signal that ended the command.
    code: int
    # Whether the command was killed because of `timeout_ms`.
    timed_out: bool
    # The first 10 KiB of stdout and stderr.
    output: str


class ExecuteStreamingReply(Reply):
    """The reply to ExecuteStreamingRequest. `given` has [stdin,] stdout and stderr, or the terminal."""

    # The name by which HangUpRequest and CommandEvent refer to the command.
    command: str


class SubscribeReply(Reply):
    """The reply to `subscribe`. `given` has the pipe."""

    # The inode and the size of the newest log file, where the earlier output ends. None if the container was
    # held until now, so that there is no earlier output.
    log_end: Sequence[int] | None


class StatsReply(Reply):
    """The reply to `stats`."""

    # [CPU milliseconds, bytes of memory, processes] by container, and with cgroups also by pod.
    usage: dict[str, list[int]]
    # The directory of the cgroup that contains all of the node's pods, by controller. cgroup v2 has only one
    # directory, under the key "".
    folders: Mapping[str, str]
    # The spawner's own pid.
    pid: int


class DeathNoticeReply(Reply):
    """The reply to `bequeath`."""

    # Whether the call is kept open. Only an agent of 0.7.0 reads this.
    stays: bool


class LocksReply(Reply):
    """The reply to `hold_locks`."""

    # All locks that the spawner holds now.
    names: list[str]


class VersionReply(Reply):
    """The reply to `version`, a request that has only the keys of Envelope."""

    # The checksum of the spawner's source files.
    build: str


class ContainerRecord(TypedDict):
    """A container that runs, or whose exit is not yet in a checkpoint."""

    # The container as POD_UID/CONTAINER_NAME/RUN, and its pod's uid.
    container: str
    pod: str
    # As in StartReply.
    pid: int
    started_ns: int
    user: Sequence[int]
    # Whether an agent has sent the stop signal.
    signalled: bool
    # Whether all of its processes have ended. Only then are `code`, `signal` and `exited_ns` final.
    ended: bool
    # The exit code, or 128 plus the signal's number.
    code: int
    # The signal that ended the main process, or 0.
    signal: int
    # When it ended, in nanoseconds since the epoch.
    exited_ns: int
    # Whether a process of the container was killed for its use of memory.
    oom_killed: bool
    # Whether it was started with ViewSettings, and whether its root is an image. See ListReply's `views`.
    has_view: bool
    of_image: bool


class ListFeatures(TypedDict):
    """Keys of ListReply without which an agent of 0.7.0 does not use these features."""

    # Equal to `isolated`.
    confines: bool
    # These are always True.
    apparmor: bool
    propagates: bool
    docker: bool
    edits: bool
    huge_pages: bool
    subscriptions: bool
    long_leases: bool


class ListReply(Reply, ListFeatures):
    """The reply to `list`. If `isolated`, `given` has the spawner's root directory and mount namespace."""

    # Whether containers run in their own Linux namespaces, rather than as plain processes.
    isolated: bool
    # Says that the spawner understands ViewSettings and `hide`. One of 0.7.0 leaves it out, and also the last
    # two keys of ContainerRecord.
    views: NotRequired[Literal[True]]
    # Why pods cannot have user namespaces, or "" if they can.
    why_no_users: str
    # Why the node has no overlayfs, or "" if it has. Without overlayfs, containers' roots are read-only.
    read_only: str
    # Whether a container's image may consist of several layers.
    stacks_layers: bool
    # The version of cgroups, 1 or 2; 0 without cgroups.
    groups: int
    # Why cgroups or some of their controllers are missing, or "".
    groups_missing: str
    # Which of the controllers memory, cpu and pids are missing.
    groups_lacking: Sequence[str]
    # When the node's lease expires, by CLOCK_BOOTTIME.
    lease_ns: int
    # The content of the last request `long_lease`.
    long_lease: LongLease | None
    # The uids of the pods that have a sandbox.
    pods: list[str]
    # The checkpoints from `remember`, by pod.
    records: dict[str, str]
    # Every container that the spawner knows.
    containers: list[ContainerRecord]


class ExitEvent(ContainerRecord):
    """A container has ended."""

    event: Literal["exit"]


class CommandEvent(TypedDict):
    """An interactive command has ended."""

    event: Literal["command"]
    # The name from ExecuteStreamingReply.
    command: str
    # The exit code, or 128 plus the signal's number.
    code: int


class Header(TypedDict, total=False):
    """The keys by which the agent routes a message from the spawner, before it knows the message's type."""

    # Only in an event. The agent fills in "" for a reply.
    event: Literal["exit", "command", ""]
    # Only in a reply: the `id` of the request.
    id: int | None
    # The number of file descriptors that came with the frame. Without any, the key is missing or is `[]`.
    given: int
