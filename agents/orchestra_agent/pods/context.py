"""The dependencies that the agent shares with all pod workers: settings, runtime, network, reporting."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from orchestra.aio.actor import OnDemand
from orchestra.base.clock import Clock
from orchestra.base.errors import not_found
from orchestra.objects.pods.isolation import NAMESPACES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.images.contract import ONLY_PUSHED_FOLDERS_MESSAGE, Images
from orchestra_agent.network.pod_network.host_ports import PortReservations
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.plugins.node_devices import NodeDevices
from orchestra_agent.pod_model.lifecycle import instructions
from orchestra_agent.pod_model.lifecycle.plans import BackoffPlan
from orchestra_agent.pod_model.lifecycle.resize import NodeResources
from orchestra_agent.pod_model.spec.configs import ConfigCache
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.pod_model.spec.service_variables import LoopbackLookup, no_loopback_addresses
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.kubelet_views import KubeletViews
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.drbd_control import DrbdControl
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens

if TYPE_CHECKING:
    from orchestra_agent.pods.kept_logs.archiver import LogArchiver
    from orchestra_agent.volumes.certificates.manager import CertificateManager
    from orchestra_agent.volumes.csi.manager import CsiManager
    from orchestra_agent.volumes.persistent_volumes.folder_guard import FolderGuard


class Reporter(Protocol):
    """Sends the statuses and Events of pods to the master."""

    def report(self, report: wire.PodReport) -> None:
        """Sends a pod's new status."""
        ...

    def manifest_changed(self, uid: str) -> None:
        """Announces to the node's programs that a pod's worker has a new manifest."""
        ...

    def record(self, pod: core.Pod, event: instructions.RecordEvent) -> None:
        """Sends a Kubernetes Event about a pod."""
        ...

    def finished(self, uid: str) -> None:
        """Removes a deleted pod from the agent, after its processes and files are gone."""
        ...

    @property
    def connected(self) -> bool:
        """Whether a master is connected, and so can take a pod out of its Services before the pod stops."""
        ...


def _already_set_event() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


async def _do_nothing(*_: object) -> None:
    return


async def _no_runtime_class(name: str) -> str:
    raise not_found("runtimeclasses.node.k8s.io", name)


def _unlimited(uid: str) -> NodeResources:
    return NodeResources()


def _no_services(namespace: str) -> Iterable[core.Service]:
    return ()


@dataclass(slots=True)
class WorkerContext:
    """The objects and callbacks that all pod workers of an agent share."""

    # Replaced when the agent reloads its configuration.
    settings: AgentSettings
    runtime: Runtime
    node: NodeFacts
    # Tracks which of the node's ports are taken by pods, for example as hostPorts.
    ports: PortReservations
    reporter: Reporter
    clock: Clock
    backoff: BackoffPlan
    configs: ConfigCache = field(default_factory=ConfigCache)
    # Returns the Services of a namespace that this node proxies.
    services: Callable[[str], Iterable[core.Service]] = _no_services
    # Takes a pod's uid. Returns the node's allocatable resources, and the requests of all other pods.
    resources_for: Callable[[str], NodeResources] = _unlimited
    # Returns the pod with a uid if it is on this node and has finished, and otherwise None.
    finished_pod: Callable[[str], core.Pod | None] = lambda uid: None
    # Returns the types of the node's conditions that now bar new pods, such as MemoryPressure.
    pressure_conditions: Callable[[], set[str]] = set
    # Called when a pod's allocated resources have changed, which may make room for another pod's resize.
    pod_resized: Callable[[], None] = lambda: None
    # Takes a pod's uid. Returns why the agent would not notice the end of its containers, or "".
    why_unseen: Callable[[str], str] = lambda uid: ""
    # Waits until the node holds its lease.
    wait_for_lease: Callable[[], Awaitable[None]] = _do_nothing
    # Waits until the node's long lease covers the pod with this uid.
    wait_for_long_lease: Callable[[str], Awaitable[None]] = lambda uid: _do_nothing()
    # Returns the handler of the RuntimeClass with a name. Raises: ApiError.
    runtime_handler: Callable[[str], Awaitable[str]] = _no_runtime_class
    # Set while the node's IP address is assigned to one of the machine's network interfaces.
    address_assigned: asyncio.Event = field(default_factory=_already_set_event)
    tokens: NodeTokens = field(default_factory=NodeTokens)
    network: PodLinks = field(default_factory=PodLinks)
    # Returns the loopback addresses at which the agent proxies a Service, on a node without a pod network.
    loopback_addresses: LoopbackLookup = no_loopback_addresses
    # Writes the names of Services into the /etc/hosts of a pod that cannot reach cluster IPs.
    write_service_names: Callable[[core.Pod], Awaitable[None]] = _do_nothing
    # Updates the published ports of Services. It closes those that pods need as hostPorts, or to listen on.
    update_published_ports: Callable[[], Awaitable[None]] = _do_nothing
    # Called before each start of a container of the proxy's pod. It writes the proxy's configuration. Raises:
    # OSError.
    prepare_proxy: Callable[[core.Pod], Awaitable[None]] = _do_nothing
    # Serves a pod that has the annotation DOCKER_SOCKET, once its volumes are ready. Raises: RuntimeFailure,
    # OSError.
    open_docker_socket: Callable[[core.Pod], Awaitable[None]] = _do_nothing
    # Takes the uid of any pod whose sandbox has been closed.
    close_docker_socket: Callable[[str], None] = lambda uid: None
    # The node's device plugins and DRA drivers. With None, pods get no devices.
    devices: NodeDevices | None = None
    # The node's image store. With None, no images are pulled.
    images: Images | None = None
    # The path in /proc by which nsenter can enter the spawner's mount namespace, or "" if the spawner has
    # none of its own.
    mount_namespace: str = ""
    # Mounts the volumes of CSI drivers. With None, a pod with such a volume does not start.
    csi: "OnDemand[CsiManager] | None" = None
    # Supplies the volume sources `podCertificate`. With None, a pod with such a source does not start.
    certificates: "OnDemand[CertificateManager] | None" = None
    # Replicates volumes synchronously. It is None in tests that need no such volume.
    drbd: OnDemand[DrbdControl] | None = None
    # Keeps pods from starting on a host folder that lacks their data. With None, nothing is checked.
    folder_guard: "OnDemand[FolderGuard] | None" = None
    # Shows the pods' volumes in the kubelet's folder, for backup tools.
    volume_views: KubeletViews = field(default_factory=KubeletViews)
    # The PersistentVolumes that the node's pods use.
    volumes: VolumeCatalog = field(default_factory=VolumeCatalog)
    # Saves the logs of a pod, with its final status, before its directory is removed.
    keep_logs: Callable[[core.Pod, core.PodStatus], Awaitable[None]] = _do_nothing
    # Returns the archiver of those logs, or None if this node has never kept any.
    log_archiver: "Callable[[], LogArchiver | None]" = lambda: None
    # How much longer than usual the master may need to take a deleted pod out of its Services on all nodes.
    # The master sets it for large clusters.
    drain_delay_ns: int = 0
    # The uids of the starting pods whose Pending status has not been sent yet. It is delayed briefly, so that
    # a pod that starts quickly reports only Running, which saves the master a write.
    delayed_reports: set[str] = field(default_factory=set)
    # Why the machine denies namespaces, with the remedy. It is "" if the node has them, or has chosen to do
    # without them with --runtime=host.
    namespace_denial: str = ""

    @property
    def refuses_fallback(self) -> bool:
        """Whether no flag has allowed containers to get the node's files in place of an image or a volume."""
        return bool(self.namespace_denial) and not self.settings.ignores_images

    @property
    def why_no_images(self) -> str:
        """Why containers here run from the node's file system instead of an image; "" if they use images."""
        if self.settings.ignores_images:
            return "this node's agent runs with --images=ignore"
        # A node without Linux namespaces runs only pushed folders.
        return "" if self.runtime.isolation == NAMESPACES else ONLY_PUSHED_FOLDERS_MESSAGE

    def record(self, pod: core.Pod, event_type: str, reason: str, message: str) -> None:
        """Sends a Kubernetes Event about a pod as a whole. `event_type` is Normal or Warning."""
        self.reporter.record(pod, instructions.RecordEvent(event_type, reason, message, container=""))
