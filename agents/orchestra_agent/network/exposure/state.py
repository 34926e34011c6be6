"""Holds what the node knows about exposure, and tells the parts that enforce it of each change."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from orchestra.linux.ip import IpNetwork
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.entrances import ProxyEntrances
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Default, Exposure, ObjectExposure, Verdict, decide
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import core
from orchestra_agent.network.exposure.clients import Clients

# The key of the agent's own ports in `ExposureState.host_ports`.
AGENT: Final = "agent"


class ExposureView(NamedTuple):
    """The inputs of all verdicts on this node. By default nothing is private unless its owner says so."""

    policy: Policy | None = None
    place: NodePlace = NodePlace()
    # Whether all nodes share this machine, as under `orchestra up`.
    is_local_cluster: bool = False
    entrances: ProxyEntrances = ProxyEntrances()
    # The addresses of this node.
    own_hosts: frozenset[str] = frozenset()

    def is_private(self, exposure: Exposure, default: Default) -> bool:
        return decide(exposure, default, self.place, self.policy) is Verdict.PRIVATE

    @property
    def routed_networks(self) -> tuple[IpNetwork, ...] | None:
        """The outside machines that may reach pods and cluster IPs. None, as after an upgrade, admits all."""
        is_closed = self.is_private(Exposure(), Default.NEVER)
        return self.policy.routed_networks if self.policy and is_closed else None


class HostPort(NamedTuple):
    # "" for all addresses.
    host: str
    protocol: str
    port: int


class HostPorts(NamedTuple):
    """The ports that a pod or the agent has on the node."""

    ports: tuple[HostPort, ...]
    exposure: Exposure = Exposure()
    default: Default = Default.IN_SCOPE


class ExposureState:
    def __init__(self) -> None:
        self.view = ExposureView()
        self.clients = Clients()
        # By a pod's UID, or AGENT.
        self.host_ports: dict[str, HostPorts] = {}
        # Called after `view` or `clients` has changed.
        self.on_change: list[Callable[[], None]] = []
        # Called with a key of `host_ports` whose value has changed.
        self.on_host_ports: list[Callable[[str], None]] = []

    def update(self, view: ExposureView, clients: Clients) -> None:
        if (view, clients) != (self.view, self.clients):
            self.view = view
            self.clients = clients
            for notify in self.on_change:
                notify()

    def set_pod(self, pod: core.Pod) -> None:
        """Records a pod's hostPorts, and the declared ports of a pod in the node's network."""
        ports = tuple(
            HostPort(each.hostIP, each.protocol, each.hostPort or each.containerPort)
            for each in defaults.host_ports(pod.spec)
        )
        if ports:
            # A static pod's manifest is on this very machine.
            default = Default.ALWAYS if is_static(pod) else Default.IN_SCOPE
            exposure = ObjectExposure(pod.metadata.annotations).of()
            self.set_host_ports(pod.metadata.uid, HostPorts(ports, exposure, default))

    def set_host_ports(self, key: str, ports: HostPorts | None) -> None:
        before = self.host_ports.pop(key, None)
        if ports is not None:
            self.host_ports[key] = ports
        if ports != before:
            for notify in self.on_host_ports:
                notify(key)

    def private_host_ports(self, key: str) -> Iterable[HostPort]:
        found = self.host_ports.get(key)
        return found.ports if found and self.view.is_private(found.exposure, found.default) else ()
