"""The input of a pod's state machine. These are internal events, not Kubernetes Event objects.

Most report the outcome of an instruction. An event about a container has the container's name and its `run`,
and the state machine ignores events about earlier runs. Points in time are in nanoseconds since the epoch,
unless their names mention the monotonic clock.

To *open* the pod's sandbox is to create it, as CRI's RunPodSandbox does, and to set up the pod's volumes.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import TypeAlias

from orchestra_agent.pod_model.lifecycle.health import HealthCheck
from orchestra_agent.pod_model.lifecycle.plans import ContainerPlan, ProbeType

# The reason of a PodFailed when the node evicts the pod, or rejects a new pod because of resource pressure.
EVICTED = "Evicted"
# The prefix of a PodFailed's message if the node has not admitted the pod.
REJECTED = "Pod was rejected: "
# The reason of a StartFailed when the node cannot provide the environment variables or volumes of a
# container.
CONFIG_ERROR = "CreateContainerConfigError"
# The reason of a StartFailed when an image pull was given up: the pod has ended, or now names another image.
PULL_ABANDONED = "PullAbandoned"


def is_eviction(reason: str, message: str) -> bool:
    """Whether a pod has failed because the node evicted it after it had been admitted."""
    return reason == EVICTED and not message.startswith(REJECTED)


class Timer(Enum):
    """The purpose of a timer. Each container, and the pod itself, has at most one timer for each purpose."""

    # A container's restart back-off.
    BACKOFF = "backoff"
    # A container's termination grace period.
    GRACE = "grace"
    # The longest time that a deleted pod waits until no node routes new connections to it.
    DRAIN = "drain"
    # The pod's activeDeadlineSeconds.
    DEADLINE = "deadline"
    # The delay before opening the sandbox is retried, or before a RestartAllContainers rule restarts the pod.
    POD_BACKOFF = "pod-backoff"


@dataclass(frozen=True, slots=True)
class Moment:
    """The current time by both clocks. Decisions use the monotonic clock; wall time is for the status."""

    wall_ns: int
    monotonic_ns: int


@dataclass(frozen=True, slots=True)
class SandboxOpened:
    """The pod's sandbox and volumes are ready."""


@dataclass(frozen=True, slots=True)
class SandboxFailed:
    """The sandbox could not be opened."""

    message: str
    # Whether the cause is a volume that is not ready. The worker then keeps waiting for the volume and
    # finishes opening the sandbox by itself, so the state machine schedules no retry.
    waits_for_volume: bool = False
    # The reason for the Kubernetes Event if the pod waits for devices, or "". The worker keeps waiting then
    # too.
    device_reason: str = ""


@dataclass(frozen=True, slots=True)
class PodNetworkReady:
    """The pod shares the node's network for lack of a pod network, and the node has one now."""

    # Whether the pod stays where it is for as long as its containers run.
    only_if_failing: bool


@dataclass(frozen=True, slots=True)
class SandboxDiscarded:
    """The sandbox on the node's network is gone, and the pod has addresses for a new one."""


@dataclass(frozen=True, slots=True)
class SandboxClosed:
    """The sandbox is gone, with every process of the pod."""


@dataclass(frozen=True, slots=True)
class Pulling:
    """A container's image is being pulled. `message` describes the progress, for the container's status."""

    container: str
    run: int
    message: str


@dataclass(frozen=True, slots=True)
class ImagesReady:
    """A container's image, and the images of the volumes that it mounts, are on the node."""

    container: str
    run: int
    # The image's name as the pod's spec gives it.
    image: str
    # (volume name, image ID) of each image. The volume name is "" for the container's own image.
    image_ids: tuple[tuple[str, str], ...]
    # The image's STOPSIGNAL, or 0 if it has none or the pod's spec overrides it.
    image_signal: int


@dataclass(frozen=True, slots=True)
class HealthCheckChosen:
    """A container with Docker options is about to start with this health check, or none."""

    container: str
    run: int
    check: HealthCheck | None


@dataclass(frozen=True, slots=True)
class Started:
    """A container's program has started."""

    container: str
    run: int
    at_ns: int
    # The ids of the process: uid, gid, then its supplementary groups. Empty if unknown.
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
    """All processes of a container have ended."""

    container: str
    run: int
    code: int
    # The signal that ended the main process, or 0.
    signal: int
    at_ns: int
    # The termination message.
    message: str = ""
    oom_killed: bool = False
    # The status's `state.terminated.reason`, or "" for the usual one: Completed, Error or OOMKilled.
    reason: str = ""
    # These two repeat what `Started` reports, because an exit can arrive before that event.
    started_ns: int = 0
    user: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class RestartRequested:
    """A container has to restart in order to apply a change, such as a new image."""

    container: str
    run: int
    # The message of the Kubernetes Event `Killing`, or "" for the default.
    message: str = ""


@dataclass(frozen=True, slots=True)
class UserRequestedRestart:
    """A user has asked to restart the container, by the annotation `orchestra.dev/restart-requested`."""

    container: str
    run: int


@dataclass(frozen=True, slots=True)
class ContainersChanged:
    """These containers have a new image or new resources, so their earlier crashes no longer count."""

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class StatesRequested:
    """The pod's annotations that stop and pause its containers may have changed."""

    # The requested state of each container, by its name. "" or a missing name means that it is to run.
    states: Mapping[str, str]
    # The grace period of requested stops and restarts, or None for the pod's own.
    stop_timeout_ns: int | None = None


@dataclass(frozen=True, slots=True)
class FreezerChanged:
    """A container has been frozen or thawed, or freezing it has failed with `error`."""

    container: str
    run: int
    is_frozen: bool
    error: str = ""


@dataclass(frozen=True, slots=True)
class SignalSent:
    """A user's signal has been sent to a container. `request` is the annotation's value."""

    container: str
    run: int
    request: str


@dataclass(frozen=True, slots=True)
class HealthCheckResult:
    """The result of one execution of a Docker health check."""

    container: str
    run: int
    passed: bool
    # Why the check has failed.
    output: str
    # The time from the container's start to the start of this check.
    age_ns: int


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of one execution of a probe."""

    container: str
    run: int
    probe: ProbeType
    passed: bool
    # Why the probe has failed, or a warning if it has passed.
    message: str = ""
    # Whether the probe could not be executed. Such a result counts neither as a success nor as a failure.
    errored: bool = False


@dataclass(frozen=True, slots=True)
class PostStartDone:
    """The postStart hook has ended. `message` is its error, or "" if it has succeeded."""

    container: str
    run: int
    message: str = ""


@dataclass(frozen=True, slots=True)
class PreStopDone:
    """The preStop hook has ended. `message` is its error, or "" if it has succeeded."""

    container: str
    run: int
    message: str = ""


@dataclass(frozen=True, slots=True)
class ContainersAdded:
    """Ephemeral containers were added to the running pod."""

    plans: tuple[ContainerPlan, ...]


@dataclass(frozen=True, slots=True)
class PodDeleted:
    """The pod was deleted.

    A ready pod is drained before it stops: it keeps running until the master confirms that no node routes new
    connections to it.
    """

    grace_ns: int
    # Whether to skip draining because no confirmation can come, as when no master is connected.
    skip_drain: bool = False
    # Whether the pod's status in the API says Ready. Nodes route connections by that status, which can lag
    # behind. So such a pod is drained even if the state machine already considers it not ready.
    is_ready_in_api: bool = False
    # Draining times out after 9 seconds plus this time. The master grants such extra time in a large cluster,
    # where it takes longer until all nodes have stopped routing to the pod.
    extra_drain_ns: int = 0
    # Whether only the agent or its machine is shutting down, so that the pod may run here again.
    is_shutdown: bool = False


@dataclass(frozen=True, slots=True)
class DeadlineChanged:
    """The pod's spec has a new activeDeadlineSeconds."""

    # The new value, as a duration and not a point in time.
    deadline_ns: int


@dataclass(frozen=True, slots=True)
class PodFailed:
    """The pod cannot run on this node, or the node evicts it."""

    reason: str
    message: str
    # The grace period for its containers, or None for the pod's terminationGracePeriodSeconds.
    grace_ns: int | None = None


@dataclass(frozen=True, slots=True)
class TimerFired:
    """A timer has expired. The worker also sends Timer.DRAIN early, once no node routes to the pod."""

    timer: Timer
    # The container and run that the timer was set for; "" and 0 for a timer of the pod.
    container: str = ""
    run: int = 0


Event: TypeAlias = (
    SandboxOpened
    | SandboxFailed
    | PodNetworkReady
    | SandboxDiscarded
    | SandboxClosed
    | Pulling
    | ImagesReady
    | HealthCheckChosen
    | Started
    | StartFailed
    | Exited
    | RestartRequested
    | UserRequestedRestart
    | StatesRequested
    | FreezerChanged
    | SignalSent
    | HealthCheckResult
    | ProbeResult
    | PostStartDone
    | PreStopDone
    | ContainersAdded
    | ContainersChanged
    | PodDeleted
    | DeadlineChanged
    | PodFailed
    | TimerFired
)
