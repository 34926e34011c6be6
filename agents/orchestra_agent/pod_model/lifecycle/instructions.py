"""The output of a pod's state machine: instructions, which the pod's worker carries out.

The worker reports the outcome of an instruction to the state machine as an event.
"""

from dataclasses import dataclass
from typing import TypeAlias

from orchestra_agent.pod_model.lifecycle.events import Timer
from orchestra_agent.pod_model.lifecycle.health import Health


@dataclass(frozen=True, slots=True)
class OpenSandbox:
    """Prepare the pod's volumes and create its sandbox. The outcome is SandboxOpened or SandboxFailed."""


@dataclass(frozen=True, slots=True)
class DiscardSandbox:
    """Remove the sandbox but keep the volumes, and get the pod addresses. The outcome is SandboxDiscarded."""


@dataclass(frozen=True, slots=True)
class CloseSandbox:
    """Remove the sandbox, and release its volumes, addresses and images. The outcome is SandboxClosed."""


@dataclass(frozen=True, slots=True)
class StartContainer:
    """Start a container. The outcome is StartFailed, or Started and later Exited."""

    container: str
    run: int
    # For an ephemeral container with a targetContainerName: that container and its run, such as "web/2". The
    # ephemeral container joins its PID namespace. Otherwise "".
    target: str = ""


@dataclass(frozen=True, slots=True)
class SignalContainer:
    """Send a signal to the container's main process."""

    container: str
    run: int
    number: int


@dataclass(frozen=True, slots=True)
class KillContainer:
    """Send SIGKILL to all processes of the container."""

    container: str
    run: int


@dataclass(frozen=True, slots=True)
class SetFrozen:
    """Freeze or thaw all processes of the container. The outcome is FreezerChanged."""

    container: str
    run: int
    is_frozen: bool


@dataclass(frozen=True, slots=True)
class RunHook:
    """Run the preStop hook or the postStart hook. The outcome is PreStopDone or PostStartDone."""

    container: str
    run: int
    is_pre_stop: bool
    # The timeout of a preStop hook, which is the rest of the grace period. A postStart hook ignores it.
    grace_ns: int


@dataclass(frozen=True, slots=True)
class StartProbes:
    """Start the startup probe or, if that has passed, the liveness and readiness probes."""

    container: str
    run: int
    startup_passed: bool
    # The time since the run began, which counts towards initialDelaySeconds.
    age_ns: int = 0
    # Set while a container of a deleted pod is stopping: the readiness probe continues, and the others end.
    only_readiness: bool = False
    # The state of a Docker health check that has to run too, or None.
    health: Health | None = None


@dataclass(frozen=True, slots=True)
class StopProbes:
    """Stop the container's probes, and cancel its hook if one is running."""

    container: str
    run: int


@dataclass(frozen=True, slots=True)
class SetTimer:
    """Send TimerFired after a delay. This replaces an earlier timer with the same purpose and container."""

    timer: Timer
    # "" and 0 for a timer of the pod.
    container: str
    run: int
    after_ns: int


@dataclass(frozen=True, slots=True)
class AwaitDrain:
    """A notice that a deleted pod now waits for its traffic to stop. It needs no action; tests check for it.

    The wait ends when the master confirms that no node routes connections to the pod any more, or when a
    timer expires. The state machine then emits the instructions that stop the containers.
    """


@dataclass(frozen=True, slots=True)
class RecordEvent:
    """Record a Kubernetes Event. Other parts of the agent use this class for their Events too."""

    # Normal or Warning.
    type: str
    reason: str
    message: str
    # The container's name, or "" if the Event is not about a single container.
    container: str
    # How many times it has happened. Repeats are reported as one Event with a count.
    times: int = 1


@dataclass(frozen=True, slots=True)
class ReportStatus:
    """Send the pod's new status to the master."""


@dataclass(frozen=True, slots=True)
class RemovePod:
    """The pod was deleted and its sandbox is gone: remove its files, its saved state and its worker."""


Instruction: TypeAlias = (
    OpenSandbox
    | DiscardSandbox
    | CloseSandbox
    | StartContainer
    | SignalContainer
    | KillContainer
    | SetFrozen
    | RunHook
    | StartProbes
    | StopProbes
    | SetTimer
    | AwaitDrain
    | RecordEvent
    | ReportStatus
    | RemovePod
)
