"""The messages that the rest of the agent sends to a pod's worker."""

from orchestra.base.records import dataclass
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.runtime.contract import Exit


@dataclass(frozen=True, slots=True)
class PodChanged:
    """The master has sent a new manifest."""

    pod: core.Pod


@dataclass(frozen=True, slots=True)
class AddressChanged:
    """The node's address has changed."""


Message = events.Event | PodChanged | AddressChanged


def exit_event(found: Exit) -> events.Exited:
    """Converts the runtime's Exit into the state machine's event."""
    _, container, run = found.container.split("/")
    return events.Exited(
        container,
        int(run),
        found.code,
        found.signal,
        found.exited_ns,
        found.message,
        oom_killed=found.oom_killed,
        started_ns=found.started_ns,
        user=found.user,
    )
