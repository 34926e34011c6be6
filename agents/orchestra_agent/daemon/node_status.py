"""Builds the messages that describe this node to masters: registration, heartbeats, changed conditions."""

from collections.abc import Callable, Iterable, Mapping

from orchestra.base.clock import Clock
from orchestra.objects.pods.isolation import NAMESPACES, USER_NAMESPACES_LABEL
from orchestra.objects.pods.network import NETWORK_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.node import facts, limit_support
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.settings import AgentSettings


class NodeStatus:
    """The node's current status.

    capacity, allocatable: resource name -> quantity. pressure_conditions: returns MemoryPressure and so on.
    """

    def __init__(
        self,
        settings: AgentSettings,
        runtime: Runtime,
        capacity: Mapping[str, str],
        allocatable: Mapping[str, str],
        address: NodeAddress,
        network: NodeNetwork,
        clock: Clock,
        pressure_conditions: Callable[[], Iterable[core.NodeCondition]],
        images: Callable[[str], wire.ImageReport],
    ) -> None:
        self._images = images
        self.settings = settings
        self._runtime = runtime
        self._capacity = capacity
        self._allocatable = allocatable
        self._address = address
        self._network = network
        self._clock = clock
        self._pressure_conditions = pressure_conditions
        self._load = facts.LoadMeter(settings.data_dir)

    def register(self, instance: str, pods: Iterable[wire.PodReport]) -> wire.Register:
        """The first message of a session. instance: a random id of this agent process."""
        settings = self.settings
        now_ns = self._clock.wall_ns()
        isolation = self._runtime.isolation
        groups = self._runtime.cgroups
        message = wire.Register(
            name=settings.name,
            instance=instance,
            attended=True,
            follows_loads=True,
            takes_tokens=True,
            serves_node_logs=True,
            features=core.NodeFeatures(supplementalGroupsPolicy=True),
            runtime_handlers=self._runtime_handlers(),
            home=str(SpawnerFiles(settings.data_dir).node_tag()),
            labels=facts.labels(settings.name, isolation, groups.version, settings.labels),
            node_info=facts.system_info(isolation),
            pods=pods,
            conditions=self._conditions(),
            addresses=self._addresses(),
            pod_cidrs=self._network.topology.node(settings.name).pod_cidrs,
            images=self._images(self._address.value),
            disk_free_bytes=facts.disk_free_bytes(settings.data_dir),
        )
        message.labels[NETWORK_LABEL] = self._network.label
        if not self._runtime.unsupported.user_namespaces:
            message.labels[USER_NAMESPACES_LABEL] = "true"
        message.conditions.append(facts.isolation_condition(isolation, now_ns))
        message.conditions.append(
            limit_support.condition(groups, limit_support.why_not_enforced(groups), now_ns)
        )
        for name, quantity in facts.quantities(self._capacity).items():
            message.capacity[name].CopyFrom(quantity)
        for name, quantity in facts.quantities(self._allocatable).items():
            message.allocatable[name].CopyFrom(quantity)
        return message

    def heartbeat(self, pods: int) -> wire.Heartbeat:
        """The node's resource usage now. pods: how many are on it."""
        load = self._load.read()
        return wire.Heartbeat(
            cpu_millis=load.cpu_millis,
            memory_bytes=load.memory_bytes,
            disk_free_bytes=load.disk_free_bytes,
            pods=pods,
        )

    def report(self) -> wire.NodeReport:
        """The part that can change during a session: conditions, addresses and images."""
        return wire.NodeReport(
            conditions=self._conditions(),
            addresses=self._addresses(),
            images=self._images(self._address.value),
        )

    def _runtime_handlers(self) -> list[core.NodeRuntimeHandler]:
        """The default handler, whose name is empty, and `runc`, as containerd names its default."""
        features = core.NodeRuntimeHandlerFeatures(
            recursiveReadOnlyMounts=self._runtime.isolation == NAMESPACES,
            userNamespaces=not self._runtime.unsupported.user_namespaces,
        )
        return [core.NodeRuntimeHandler(name=name, features=features) for name in ("", "runc")]

    def _conditions(self) -> list[core.NodeCondition]:
        address = self._address
        network = facts.network_condition(address.value, address.assigned.is_set(), self._clock.wall_ns())
        of_pods = self._network.condition(), self._network.policies_condition()
        for each in of_pods:
            each.lastHeartbeatTime.CopyFrom(network.lastHeartbeatTime)
            each.lastTransitionTime.CopyFrom(network.lastTransitionTime)
        return [*self._pressure_conditions(), network, *of_pods]

    def _addresses(self) -> list[core.NodeAddress]:
        return facts.addresses(self.settings.name, self._address.value)
