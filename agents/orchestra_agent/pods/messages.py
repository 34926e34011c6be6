"""The messages that the rest of the node agent sends to a pod's worker, the task that runs one pod.

A message is one of the two classes here, or an `events.Event`. The latter is not a Kubernetes Event, but an
input for the state machine of the pod's lifecycle, such as the exit of a container.
"""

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


Message = events.Event | PodChanged | AddressChanged


def exit_event(runtime_exit: Exit) -> events.Exited:
    """Converts the container runtime's notice of an exit into the state machine's event."""
    # The runtime names a container `<pod uid>/<name>/<run>`, where the run counts its starts from 1.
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
        # The Unix ids with which the container started: its user, its group, and then its other groups.
        user=runtime_exit.user,
    )
