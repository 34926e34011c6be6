"""The messages that the rest of the agent sends to a pod's worker: the classes here, or an `events.Event`."""

from dataclasses import dataclass

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.runtime.contract import Exit


@dataclass(frozen=True, slots=True)
class PodChanged:
    """The control plane has sent a new version of the pod."""

    pod: core.Pod


@dataclass(frozen=True, slots=True)
class AddressChanged:
    """The node's IP address has changed."""


@dataclass(frozen=True, slots=True)
class NetworkChanged:
    """The node has a pod network, and the pod may be able to move there."""


Message = events.Event | PodChanged | AddressChanged | NetworkChanged


def exit_event(runtime_exit: Exit) -> events.Exited:
    """Converts the container runtime's notice of an exit into the state machine's event."""
    _, container, run = runtime_exit.container.split("/")
    return events.Exited(
        container,
        int(run),
        runtime_exit.code,
        runtime_exit.signal,
        runtime_exit.exited_ns,
        runtime_exit.message,
        oom_killed=runtime_exit.oom_killed,
        started_ns=runtime_exit.started_ns,
        user=runtime_exit.user,
    )
