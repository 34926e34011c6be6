"""The interfaces that the package `ingress` needs from the rest of the agent.

The package `pods` implements them, and `network` must not depend on `pods`.
"""

from collections.abc import Callable, Iterator
from typing import Protocol

from orchestra.base.clock import Clock
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.events import Event
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.directory import PodDirectory

_SerializeRoutes = Callable[[], bytes]
# Stores the node's routes on disk, so that the agent has them after a restart. Its argument is a function,
# so that the routes are serialized only when the file is written. None deletes the stored routes.
SaveRoutes = Callable[[_SerializeRoutes | None], None]


class NodeContext(Protocol):
    """The agent's current settings, its node's properties, and its runtime."""

    @property
    def settings(self) -> AgentSettings: ...

    @property
    def node(self) -> NodeFacts: ...

    @property
    def runtime(self) -> Runtime: ...

    @property
    def clock(self) -> Clock: ...


class LocalPod(Protocol):
    """A read-only view of one pod on this node."""

    @property
    def uid(self) -> str: ...

    @property
    def title(self) -> str:
        """The pod's name as logs and messages show it."""
        ...

    @property
    def pod(self) -> core.Pod:
        """The pod's manifest."""
        ...

    @property
    def state(self) -> PodState:
        """The state of the pod's lifecycle and of its containers."""
        ...

    @property
    def directory(self) -> PodDirectory:
        """The paths in the pod's directory on the node."""
        ...


class LocalPods(Protocol):
    """The pods on this node."""

    def __iter__(self) -> Iterator[LocalPod]: ...

    def pods(self) -> list[core.Pod]:
        """Returns the manifests of the pods that have not ended."""
        ...

    async def tell_by_uid(self, uid: str, message: Event) -> None:
        """Sends an input, such as a probe's result, to the state machine of the pod with this uid.

        `Event` is the type of such inputs, not a Kubernetes Event. Does nothing if there is no such pod.
        """
        ...
