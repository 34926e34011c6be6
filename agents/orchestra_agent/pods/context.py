"""What the agent provides to every pod worker: settings, runtime, ports, clock, reporting."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import field
from typing import Protocol

from orchestra.base.clock import Clock
from orchestra.base.records import dataclass
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.images.contract import ONLY_FOLDERS, Images
from orchestra_agent.network.pod_network.host_ports import PortReservations
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.pod_model.lifecycle import instructions
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan
from orchestra_agent.pod_model.lifecycle.resize import NodeResources
from orchestra_agent.pod_model.spec.configs import Configs
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.pod_model.spec.service_variables import Places, no_places
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens


class Reporter(Protocol):
    """Sends what workers report to the master."""

    def report(self, report: wire.PodReport) -> None:
        """Sends a pod's new status."""
        ...

    def record(self, pod: core.Pod, event: instructions.RecordEvent) -> None:
        """Sends an event about a pod."""
        ...

    def finished(self, uid: str) -> None:
        """Removes a pod: its processes and files are gone."""
        ...

    @property
    def connected(self) -> bool:
        """Whether a master is connected, which can drain a pod before it stops."""
        ...


def _set() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


async def _always(*_: object) -> None:
    return


def _unlimited(uid: str) -> NodeResources:
    return NodeResources()


def _no_services(namespace: str) -> Iterable[core.Service]:
    return ()


@dataclass(slots=True)
class WorkerContext:
    """Shared by all pod workers of an agent. A reload replaces `settings`.

    services: the Services of a namespace that this node serves.
    resources_for: (uid) -> the node's resources, and how much of them other pods than this one have.
    pressures: the types of the node's pressure conditions that are true now.
    pod_resized: called when a pod's allocation has changed, which may make room for the resize of another.
    leased: waits until the node holds a lease, which pods need that must never run twice.
    address_assigned: set while the machine has the node's address.
    loopback_places, write_names: see Fallback. mount_namespace: see LocalRuntime.
    prepare_proxy: writes the configuration before each start of a proxy's container. Raises: OSError.
    """

    settings: AgentSettings
    runtime: Runtime
    node: NodeFacts
    ports: PortReservations
    reporter: Reporter
    clock: Clock
    backoff: BackoffPlan
    configs: Configs = field(default_factory=Configs)
    services: Callable[[str], Iterable[core.Service]] = _no_services
    resources_for: Callable[[str], NodeResources] = _unlimited
    pressures: Callable[[], set[str]] = set
    pod_resized: Callable[[], None] = lambda: None
    leased: Callable[[], Awaitable[None]] = _always
    address_assigned: asyncio.Event = field(default_factory=_set)
    tokens: NodeTokens = field(default_factory=NodeTokens)
    network: PodLinks = field(default_factory=PodLinks)
    loopback_places: Places = no_places
    write_names: Callable[[core.Pod], Awaitable[None]] = _always
    prepare_proxy: Callable[[core.Pod], Awaitable[None]] = _always
    images: Images | None = None
    mount_namespace: str = ""
    volumes: VolumeCatalog = field(default_factory=VolumeCatalog)
    # How much longer than in a small cluster the master may take to drain a pod.
    drain_delay_ns: int = 0
    # The uids of the starting pods whose reports wait.
    unreported: set[str] = field(default_factory=set)

    @property
    def why_no_images(self) -> str:
        """Why containers run from the node's files although they name a public image; "" if they do not."""
        if self.settings.ignores_images:
            return "this node's agent runs with --images=ignore"
        return "" if self.runtime.isolation == NAMESPACES else ONLY_FOLDERS

    def record(self, pod: core.Pod, event_type: str, reason: str, message: str) -> None:
        """Sends an event about a pod as a whole. event_type: Normal or Warning."""
        self.reporter.record(pod, instructions.RecordEvent(event_type, reason, message, ""))
