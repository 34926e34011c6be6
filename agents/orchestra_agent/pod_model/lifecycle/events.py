"""Events: the input of a pod's state machine. Times are nanoseconds of the wall clock."""

from enum import Enum
from typing import TypeAlias

from orchestra.base.records import dataclass
from orchestra_agent.pod_model.lifecycle.plans import ContainerPlan, Probe

# The reason of a PodFailed when the node evicts the pod, or rejects it under pressure.
EVICTED = "Evicted"
# How the message of a PodFailed begins when the node has not admitted the pod.
REJECTED = "Pod was rejected: "
# The reason of a StartFailed when the node cannot make the variables or volumes that the manifest asks for.
CONFIG_ERROR = "CreateContainerConfigError"
# The reason of a StartFailed when the pod has ended, or names another image, during a pull.
PULL_ABANDONED = "PullAbandoned"


def is_eviction(reason: str, message: str) -> bool:
    """Whether a pod has failed because the node evicted it after it had been admitted."""
    return reason == EVICTED and not message.startswith(REJECTED)


class Timer(Enum):
    """What a timer is for. A container, or the pod, has one timer of each kind."""

    BACKOFF = "backoff"
    GRACE = "grace"
    DRAIN = "drain"
    DEADLINE = "deadline"
    REOPEN = "reopen"


@dataclass(frozen=True, slots=True)
class Moment:
    """Now. Decisions use monotonic time; wall time is only shown."""

    wall_ns: int
    monotonic_ns: int


@dataclass(frozen=True, slots=True)
class SandboxOpened:
    """The pod's sandbox and volumes are ready."""


@dataclass(frozen=True, slots=True)
class SandboxFailed:
    """The sandbox could not be opened. waits: for a volume; opening continues when that is ready."""

    message: str
    waits: bool = False


@dataclass(frozen=True, slots=True)
class SandboxClosed:
    """The sandbox is gone, with every process of the pod."""


@dataclass(frozen=True, slots=True)
class Pulling:
    """How far the pull of a container's image is."""

    container: str
    run: int
    message: str


@dataclass(frozen=True, slots=True)
class ImagesReady:
    """A container's images are on the node. The fields are those of ContainerState."""

    container: str
    run: int
    image: str
    image_ids: tuple[tuple[str, str], ...]
    image_signal: int


@dataclass(frozen=True, slots=True)
class Started:
    """A container's program runs. user: see ContainerState."""

    container: str
    run: int
    at_ns: int
    user: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class StartFailed:
    """A container could not be started."""

    container: str
    run: int
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Exited:
    """A container and all its processes have ended. reason: "" to derive it from the exit code."""

    container: str
    run: int
    code: int
    signal: int
    at_ns: int
    message: str = ""
    oom_killed: bool = False
    reason: str = ""
    started_ns: int = 0
    user: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Restart:
    """A container has to restart for a change that it cannot take while it runs. message: for the event."""

    container: str
    run: int
    message: str = ""


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of one probe. message: the failure, or a warning if it passed.

    errored: the probe could not run, which says nothing about the container.
    """

    container: str
    run: int
    probe: Probe
    passed: bool
    message: str = ""
    errored: bool = False


@dataclass(frozen=True, slots=True)
class PostStartDone:
    """The postStart hook has ended. message: how it failed, or ""."""

    container: str
    run: int
    message: str = ""


@dataclass(frozen=True, slots=True)
class PreStopDone:
    """The preStop hook has ended. message: how it failed, or ""."""

    container: str
    run: int
    message: str = ""


@dataclass(frozen=True, slots=True)
class ContainersAdded:
    """The running pod got new ephemeral containers."""

    plans: tuple[ContainerPlan, ...]


@dataclass(frozen=True, slots=True)
class Delete:
    """The pod is deleted. undrained: stop it at once, no master can take it out of service first.

    listed: the master takes it for ready, so nodes route to it whatever its containers have done since.
    delay_ns: how much longer than in a small cluster the master may take to drain it.
    """

    grace_ns: int
    undrained: bool = False
    listed: bool = False
    delay_ns: int = 0


@dataclass(frozen=True, slots=True)
class DeadlineChanged:
    """The manifest has a new activeDeadlineSeconds."""

    deadline_ns: int


@dataclass(frozen=True, slots=True)
class PodFailed:
    """The pod cannot run here, or the node evicts it. grace_ns: None for the pod's own."""

    reason: str
    message: str
    grace_ns: int | None = None


@dataclass(frozen=True, slots=True)
class TimerFired:
    """A timer is over. Timer.DRAIN also comes when the master says that no agent routes to the pod."""

    timer: Timer
    container: str = ""
    run: int = 0


Event: TypeAlias = (
    SandboxOpened
    | SandboxFailed
    | SandboxClosed
    | Pulling
    | ImagesReady
    | Started
    | StartFailed
    | Exited
    | Restart
    | ProbeResult
    | PostStartDone
    | PreStopDone
    | ContainersAdded
    | Delete
    | DeadlineChanged
    | PodFailed
    | TimerFired
)
