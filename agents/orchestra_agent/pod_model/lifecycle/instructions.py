"""Instructions: the output of a pod's state machine, which the pod's worker carries out."""

from typing import TypeAlias

from orchestra.base.records import dataclass
from orchestra_agent.pod_model.lifecycle.events import Timer


@dataclass(frozen=True, slots=True)
class OpenSandbox:
    """Open the pod's sandbox; answer SandboxOpened or SandboxFailed."""


@dataclass(frozen=True, slots=True)
class CloseSandbox:
    """Close the sandbox and release all that the pod has; answer SandboxClosed."""


@dataclass(frozen=True, slots=True)
class Start:
    """Start a container; answer Started or StartFailed, later Exited.

    target: `container/run` whose process namespace an ephemeral container joins, or "".
    """

    container: str
    run: int
    target: str = ""


@dataclass(frozen=True, slots=True)
class Signal:
    """Signal the main process."""

    container: str
    run: int
    number: int


@dataclass(frozen=True, slots=True)
class Kill:
    """SIGKILL all processes."""

    container: str
    run: int


@dataclass(frozen=True, slots=True)
class RunHook:
    """Run the preStop hook (answer PreStopDone) or the postStart hook (answer PostStartDone)."""

    container: str
    run: int
    pre_stop: bool
    grace_ns: int


@dataclass(frozen=True, slots=True)
class StartProbes:
    """Run the startup probe, or all others once the container has started up. age_ns: since the run began."""

    container: str
    run: int
    started_up: bool
    age_ns: int = 0
    # The container of a deleted pod is stopping: the readiness probe goes on, and the others end.
    only_readiness: bool = False


@dataclass(frozen=True, slots=True)
class StopProbes:
    """Stop the probes of a run."""

    container: str
    run: int


@dataclass(frozen=True, slots=True)
class SetTimer:
    """Answer TimerFired after a time. Replaces an earlier timer of the same kind and container."""

    timer: Timer
    container: str
    run: int
    after_ns: int


@dataclass(frozen=True, slots=True)
class AwaitDrain:
    """The pod waits until the master says that no agent routes to it. Nothing to do."""


@dataclass(frozen=True, slots=True)
class RecordEvent:
    """Record a Kubernetes Event. container: "" for one about the pod. times: how often it has happened."""

    type: str
    reason: str
    message: str
    container: str
    times: int = 1


@dataclass(frozen=True, slots=True)
class Report:
    """Send the pod's new status to the master."""


@dataclass(frozen=True, slots=True)
class Finished:
    """The pod was deleted and nothing of it is left: forget it."""


Instruction: TypeAlias = (
    OpenSandbox
    | CloseSandbox
    | Start
    | Signal
    | Kill
    | RunHook
    | StartProbes
    | StopProbes
    | SetTimer
    | AwaitDrain
    | RecordEvent
    | Report
    | Finished
)
