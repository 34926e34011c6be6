"""Builds the messages that describe this node to the master, which updates the Node object."""

from collections.abc import Callable, Iterable, Mapping

from orchestra.base.clock import Clock
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.network.sites import public_host
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES
from orchestra.objects.pods.isolation import (
    NAMESPACES,
    NO_IMAGES_LABEL,
    OPTIONS_REVISION,
    OPTIONS_REVISION_LABEL,
    USER_NAMESPACES_LABEL,
)
from orchestra.objects.pods.network import (
    FIREWALL,
    HOST,
    HOST_NAMESPACE,
    HOST_NETWORK_LABEL,
    NETWORK_LABEL,
    PORTS_CLOSED,
)
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.condition import open_pod_ports
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.node import facts, limit_support
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.plugins.node_devices import NodeDevices
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.settings import AgentSettings


class NodeStatus:
    """Collects the node's current status from the agent's components.

    capacity, allocatable: the quantity of each resource, by its name.
    pressure_conditions: returns MemoryPressure and similar conditions.
    images: returns the node's images. Its argument is the node's IP address, from which other nodes may
        download some of these images.
    kubelet_port: opens the kubelet's port if necessary, and returns its number or 0.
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
        devices: NodeDevices,
        kubelet_port: Callable[[], int],
        failed_folders: Callable[[], Iterable[str]],
    ) -> None:
        self._devices = devices
        self._failed_folders = failed_folders
        self._images = images
        self._kubelet_port = kubelet_port
        self.settings = settings
        self._runtime = runtime
        self._capacity = capacity
        self._allocatable = allocatable
        self._address = address
        self._network = network
        self._clock = clock
        self._pressure_conditions = pressure_conditions
        self._load = facts.LoadMeter(settings.data_dir)
        # As in WorkerContext.
        self.namespace_denial = ""

    def register(self, instance: str, pods: Iterable[wire.PodReport]) -> wire.Register:
        """Returns the first message of a session. `instance` is a random id of this agent process."""
        settings = self.settings
        now_ns = self._clock.wall_ns()
        isolation = self._runtime.isolation
        cgroups = self._runtime.cgroups
        data_dir_id = SpawnerFiles(settings.data_dir).node_tag()
        message = wire.Register(
            name=settings.name,
            instance=instance,
            # Says that the spawner notifies the master if this agent dies. So after a disconnect, the master
            # waits briefly for that notice before it concludes that the whole machine is down.
            attended=True,
            # The master may ask this agent to keep reporting the resource usage of certain pods, for
            # HorizontalPodAutoscalers.
            follows_loads=True,
            # The master may send a pod's ServiceAccount token together with the pod.
            takes_tokens=True,
            # The master may send pods that have ResourceClaims.
            prepares_claims=True,
            can_witness=True,
            device_capacity=self._devices.capacity,
            device_allocatable=self._devices.allocatable,
            cdi_devices=self._devices.cdi_devices,
            # The master may ask for the pages of the kubelet's API.
            serves_kubelet_api=True,
            keeps_logs=True,
            forgets_addresses=True,
            injects_faults=True,
            copies_host_folders=True,
            kubelet_port=self._kubelet_port(),
            features=core.NodeFeatures(supplementalGroupsPolicy=True),
            declared_features=DECLARED_FEATURES,
            runtime_handlers=self._runtime_handlers(),
            # By `home`, the master tells a restarted agent from a second one with the same node name.
            home=str(data_dir_id),
            labels=facts.labels(settings.name, isolation, cgroups.version, settings.labels),
            node_info=facts.system_info(isolation),
            pods=pods,
            conditions=self._conditions(),
            addresses=self._addresses(),
            uplink=self._network.uplink(),
            proxy_sockets=self._network.exposure.proxy_sockets,
            failed_folders=self._failed_folders(),
            # The pod CIDRs that a master has assigned to this node before, if any. The node gets them again
            # if its Node object was deleted.
            pod_cidrs=self._network.topology.node(settings.name).pod_cidrs,
            images=self._images(self._address.value),
            disk_free_bytes=facts.disk_free_bytes(settings.data_dir),
        )
        message.labels[OPTIONS_REVISION_LABEL] = str(OPTIONS_REVISION)
        message.labels[NETWORK_LABEL] = self._network.label
        message.labels[PUBLIC_ADDRESS_LABEL] = self._network.exposure.public_address
        if self._network.pods.host_namespace is not None and self._network.label != HOST:
            message.labels[HOST_NETWORK_LABEL] = HOST_NAMESPACE
        if not self._runtime.unsupported.user_namespaces:
            message.labels[USER_NAMESPACES_LABEL] = "true"
        if self.namespace_denial and not settings.ignores_images:
            message.labels[NO_IMAGES_LABEL] = "true"
        message.conditions.append(facts.isolation_condition(isolation, now_ns, self.namespace_denial))
        message.conditions.append(
            limit_support.condition(cgroups, limit_support.why_not_enforced(cgroups), now_ns)
        )
        for name, quantity in facts.quantities(self._capacity).items():
            message.capacity[name].CopyFrom(quantity)
        for name, quantity in facts.quantities(self._allocatable).items():
            message.allocatable[name].CopyFrom(quantity)
        return message

    def heartbeat(self, pods: int) -> wire.Heartbeat:
        """Returns the node's current resource usage. `pods` is the number of pods on the node."""
        load = self._load.read()
        return wire.Heartbeat(
            cpu_millis=load.cpu_millis,
            memory_bytes=load.memory_bytes,
            disk_free_bytes=load.disk_free_bytes,
            disk_used_bytes=load.disk_used_bytes,
            has_slow_disk=load.has_slow_disk,
            pods=pods,
        )

    def report(self) -> wire.NodeReport:
        """Returns the part of the status that changes during a session: conditions, addresses and so on."""
        return wire.NodeReport(
            conditions=self._conditions(),
            addresses=self._addresses(),
            uplink=self._network.uplink(),
            proxy_sockets=self._network.exposure.proxy_sockets,
            failed_folders=self._failed_folders(),
            images=self._images(self._address.value),
            device_capacity=self._devices.capacity,
            device_allocatable=self._devices.allocatable,
            cdi_devices=self._devices.cdi_devices,
            kubelet_port=self._kubelet_port(),
        )

    def _runtime_handlers(self) -> list[core.NodeRuntimeHandler]:
        """Returns the default handler (""), and the same under the name `runc`, as on a containerd node."""
        features = core.NodeRuntimeHandlerFeatures(
            recursiveReadOnlyMounts=self._runtime.isolation == NAMESPACES,
            userNamespaces=not self._runtime.unsupported.user_namespaces,
        )
        return [core.NodeRuntimeHandler(name=name, features=features) for name in ("", "runc")]

    def _conditions(self) -> list[core.NodeCondition]:
        address = self._address
        # NetworkUnavailable is true while the node's IP address is not assigned to this machine.
        network = facts.network_condition(address.value, address.assigned.is_set(), self._clock.wall_ns())
        pod_network_conditions = [self._network.condition(), self._network.policies_condition()]
        if (port_guards := self._network.pods.port_guards) is not None:
            pod_network_conditions += open_pod_ports(port_guards.unguarded.values())
        if message := self._network.firewall.closed_ports:
            pod_network_conditions.append(
                core.NodeCondition(type=PORTS_CLOSED, status="True", reason=FIREWALL, message=message)
            )
        for each in pod_network_conditions:
            each.lastHeartbeatTime.CopyFrom(network.lastHeartbeatTime)
            each.lastTransitionTime.CopyFrom(network.lastTransitionTime)
        return [*self._pressure_conditions(), network, *pod_network_conditions]

    def _addresses(self) -> list[core.NodeAddress]:
        address = self._address
        external = [public_host(self.settings.public_address)] if self.settings.public_address else []
        if address.mesh_address:
            external.append(address.local)
        return facts.addresses(self.settings.name, address.value, external, address.second_address)
