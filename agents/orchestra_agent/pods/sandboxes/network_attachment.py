"""Attaches one pod to the network: with its own namespace and IP addresses, or by sharing the node's network.

A pod shares the node's network, and so its IP address, if it has hostNetwork. Unlike in Kubernetes, it also
does if the node runs without a pod network, or if `choose_network` decides so. For a pod that shares its
network, the node picks a free port for each containerPort without a hostPort, and the container has to listen
on that port.

A node of `orchestra up` may have a "host namespace", a network namespace that its hostNetwork pods share in
place of the machine's network.

A rootless agent keeps its pod network in a separate network namespace. On such a node, a pod that shares the
node's network cannot reach cluster IPs.
"""

import os
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.linux.netlink import SOCK_DIAG, Netlink
from orchestra.objects.copying import copy_of
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, why_own_network
from orchestra.objects.pods.network import HOST, POLICY_NOT_ENFORCED, network_identity
from orchestra.objects.pods.start_order import DEPENDS_ON, PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.network.addressing.ipam import ComposePod, NoFreeAddress, pod_number_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.pod_network.connection_drain import wait_for_responses
from orchestra_agent.network.pod_network.host_ports import HostPortTaken, NoFreePort
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.checkpoint import addresses_in
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pod_model.lifecycle.states import PodState, Stage
from orchestra_agent.pod_model.spec.container_ports import listening_ports, ports_in_manifest, published_ports
from orchestra_agent.pod_model.spec.docker_annotation import docker_options_of
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pod_model.spec.etc_files import searched_namespaces
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.ports import (
    Ports,
    free_required_ports,
    mark_ports_terminating,
    reclaim_ports,
    release_ports,
    reserve_ports,
)
from orchestra_agent.runtime.contract import RuntimeFailure

if TYPE_CHECKING:
    from orchestra_agent.network.pod_network.port_guards import Enforce

log = get_logger("agent.pod")

T = TypeVar("T")

# How long a container waits at most, in a small cluster, for its Service's name to resolve to its pod.
_OWN_NAME_WAIT_S = 5.0


def _containers_for_node_ports(pod: core.Pod) -> list[core.Container]:
    """Returns the containers for which ports of the node are reserved, if the pod shares the node's network.

    A container with a `command` is expected to read PORT, so it may get another port. One with Docker options
    is not, and so is returned without its command.
    """
    with_docker_options = docker_options_of(pod)
    containers = []
    for container in (*pod.spec.initContainers, *pod.spec.containers):
        if container.name in with_docker_options:
            containers.append(copy_of(container))
            containers[-1].ClearField("command")
        else:
            containers.append(container)
    return containers


class NetworkAttachment:
    """The addresses and ports of one pod, from its start until its processes have ended."""

    def __init__(self, pod: core.Pod, state: PodState, context: WorkerContext, ports: Ports) -> None:
        self._pod = pod
        self._uid = pod.metadata.uid
        self._state = state
        self._context = context
        self._pod_network = context.network
        self._policies = context.network.policies
        # The ports on which each container listens, by the container's name.
        self.ports = ports
        # The ports of the node that are reserved for the pod in `context.ports`, which all pods share.
        self._reserved_ports: Ports = {}
        # Whether the pod shares the node's network although a pod network exists; see `choose_network`.
        self._stays_on_node_network = False
        self._is_released = state.stage is Stage.CLOSED
        pool = self._pod_network.pool
        self._register_compose_service(pod)
        if state.stage is Stage.CLOSED:
            # If a reboot has ended the pod, the agent reserved its address at startup. The pod has no sandbox
            # to close, so `release` is never called for it.
            pool.release(self._uid, time.monotonic())
        else:
            pool.reserve(self._uid, state.addresses)
            self._policies.add_pod(pod)
            self._pod_network.exposure.set_pod(pod)
        if state.stage not in (Stage.OPENING, Stage.CLOSED):
            # This pod was started by the previous agent. Its address must be known before the new nftables
            # rules for NetworkPolicies replace that agent's rules.
            self._register_address()

    def update(self, pod: core.Pod) -> None:
        """Applies a new version of the manifest, whose annotations may open or close its hostPorts."""
        if self._uid in self._pod_network.exposure.host_ports:
            self._pod_network.exposure.set_pod(pod)
        if not self._is_released:
            self._register_compose_service(pod)
            self._pod = pod
            self._register_port_guard()

    def _register_compose_service(self, pod: core.Pod) -> None:
        meta = pod.metadata
        if service := meta.labels.get(SERVICE_LABEL):
            compose_pod = ComposePod(f"{meta.namespace}/{service}", network_identity(pod))
            self._pod_network.pool.set_compose_pod(self._uid, compose_pod)

    def _register_port_guard(self) -> None:
        if self._state.has_port_guard:
            self._pod_network.make_port_guards().set_pod(self._pod, self._enforce)

    @property
    def needs_port_guard(self) -> bool:
        """Whether the pod is in the machine's network although neither it nor its node has asked for that."""
        is_chosen = self._pod.spec.hostNetwork or self._context.settings.network == HOST
        return self.is_in_machine_network and not is_chosen

    async def guard_ports(self) -> None:
        """Closes the unpublished ports of a new sandbox to other machines. Raises: RuntimeFailure."""
        self._pod_network.remove_port_guard(self._uid)
        self._state.has_port_guard = False
        if self.needs_port_guard:
            await self._pod_network.make_port_guards().add_pod(self._pod, self._enforce)
            self._state.has_port_guard = True

    @property
    def _enforce(self) -> "Enforce":
        return partial(self._context.runtime.guard_ports, self._uid)

    def _register_address(self) -> None:
        self._policies.set_pod_address(self._uid, self.addresses[0] if self.has_own_namespace else "")
        if self.has_own_namespace and DOCKER_OPTIONS in self._pod.metadata.annotations:
            namespaces = searched_namespaces(self._pod, self._pod_network.domain)
            self._pod_network.docker_pods[self.addresses[0]] = namespaces
            if PROJECT_LABEL in self._pod.metadata.labels:
                self._pod_network.join_compose_networks(self._pod, self.addresses, namespaces)
        self._pod_network.on_address()

    async def _separate_compose_networks(self) -> None:
        if self._pod_network.separator is None:
            return
        separator = await self._pod_network.separator.get()
        await separator.sync()
        if separator.error:
            message = f"the pod can reach the containers of other Compose networks: {separator.error}"
            event = RecordEvent("Warning", POLICY_NOT_ENFORCED, message, container="")
            self._context.reporter.record(self._pod, event)

    @property
    def has_own_namespace(self) -> bool:
        """Whether the pod has a network namespace of its own."""
        return bool(self._state.addresses)

    @property
    def is_in_host_namespace(self) -> bool:
        """Whether the pod has hostNetwork, and runs in the node's host namespace."""
        return self._state.in_host_namespace

    @property
    def is_in_machine_network(self) -> bool:
        """Whether the pod is in the same network namespace as the agent."""
        return not self.has_own_namespace and not self.is_in_host_namespace

    @property
    def _can_join_host_namespace(self) -> bool:
        """Whether the pod joins the host namespace if it starts at this moment."""
        layout = self._pod_network.layout
        return (
            self._pod.spec.hostNetwork
            and self._pod_network.host_namespace is not None
            and layout is not None
            and layout.allows_host_namespace
            # The proxy serves the machine's localhost too.
            and not is_ingress_proxy(self._pod)
        )

    @property
    def addresses(self) -> tuple[str, ...]:
        """The pod's IP addresses, the primary one first. On the node's network it is the node's address."""
        return self._state.addresses or (self._context.node.address,)

    @property
    def device(self) -> str:
        """The name of the node's end of the pod's veth pair, or "" if the pod gets none."""
        layout = self._pod_network.layout
        if layout is None or not self.has_own_namespace:
            return ""
        return layout.names.pod_device(pod_number_of(layout, self.addresses[0]))

    @property
    def can_have_own_namespace(self) -> bool:
        """Whether the pod gets a network namespace if it starts at this moment."""
        return (
            self._pod_network.layout is not None
            and not self._pod.spec.hostNetwork
            and (not self._stays_on_node_network or self._is_selected_by_policy)
        )

    @property
    def shares_network(self) -> bool:
        """Whether the pod runs on the node's address, or will do so if it starts at this moment."""
        return not self.has_own_namespace and not self.can_have_own_namespace

    @property
    def can_move_to_pod_network(self) -> bool:
        """Whether the pod shares the node's network, but would no longer if it started at this moment."""
        # On a rootless node, `choose_network` has decided, and the fallback goes on serving such a pod.
        may_move = self.is_unprotected or not netns.pod_network.is_rootless
        return not self.has_own_namespace and self.can_have_own_namespace and may_move

    @property
    def is_unprotected(self) -> bool:
        """Whether NetworkPolicies select the pod, and are not enforced."""
        return self._policies.is_unprotected(self._uid)

    async def move_to_pod_network(self) -> events.PodFailed | None:
        """Trades the ports of the node for addresses, once the sandbox is closed. Returns like `reserve`."""
        release_ports(self._reserved_ports, self._context.ports)
        self._reserved_ports = {}
        self._pod_network.remove_port_guard(self._uid)
        self._state.has_port_guard = False
        return await self.reserve()

    @property
    def has_cluster_ips(self) -> bool:
        """Whether the pod reaches cluster IPs and the node's DNS server."""
        return self._pod_network.layout is not None and (
            self.has_own_namespace or not netns.pod_network.is_rootless
        )

    async def choose_network(self) -> None:
        """On a rootless node, decides whether a new pod joins the pod network or shares the node's network.

        A pod shares the node's network, and so reaches the machine's localhost, if all its containers use the
        node's file system as their root.

        Such a pod still joins the pod network if it is the proxy, if a NetworkPolicy selects it, or if Pod
        Security or its sysctls require a network namespace.
        """
        spec = self._pod.spec
        images = self._context.images
        if (
            not netns.pod_network.is_rootless
            or spec.hostNetwork
            or why_own_network(self._pod)
            or is_ingress_proxy(self._pod)
        ):
            return
        if images is not None and not self._context.settings.ignores_images:
            for reference in {each.image for each in (*spec.initContainers, *spec.containers) if each.image}:
                if not await images.is_pushed_folder(reference):
                    return
        self._stays_on_node_network = True

    @property
    def _is_selected_by_policy(self) -> bool:
        """Whether a NetworkPolicy selects the pod now, or did when the node admitted it."""
        return self._state.selected_by_policy or self._policies.selects(self._uid)

    @property
    def has_stale_address(self) -> bool:
        """Whether the pod is running with an IP address that is no longer in the node's pod range."""
        layout = self._pod_network.layout
        # A new pod's `ports` is empty until `reserve` has run, and then has an entry for each container.
        is_running = self.has_own_namespace and bool(self.ports) and self._state.stage is not Stage.CLOSED
        # `pod_number_of` returns 0 for an address that is not one of this node's pod addresses.
        return is_running and (layout is None or not pod_number_of(layout, self.addresses[0]))

    async def reserve(self) -> events.PodFailed | None:
        """Reserves addresses and ports for a pod that starts.

        Returns None, or the event that fails the pod if it cannot have them on this node.
        """
        await self._pod_network.wait_for_servers()
        context = self._context
        layout = self._pod_network.layout
        self._state.selected_by_policy = self._is_selected_by_policy
        if self._state.selected_by_policy and not self.can_have_own_namespace:
            why = "a NetworkPolicy selects it, and the node has no pod network to enforce that in"
            return events.PodFailed(POLICY_NOT_ENFORCED, f"Pod was rejected: {why}")
        self._state.in_host_namespace = self._can_join_host_namespace
        try:
            if self.shares_network or published_ports(self._pod):
                await context.update_published_ports()
            if layout is None or not self.can_have_own_namespace:
                self._state.addresses = ()
                containers = _containers_for_node_ports(self._pod)
                # After a reboot, the pod gets the same ports of the node again, which its status lists. That
                # does not apply if the status shows that the pod had an IP address of its own.
                previous_status = self._pod.status if not addresses_in(self._pod.status) else None
                # Without a pod network, agents proxy Services at 127.x.y.z. A container cannot bind 0.0.0.0
                # on a port that such a proxy uses, so make the proxies close the ports that it needs.
                await free_required_ports(containers, context.node.address)
                self.ports = self._reserved_ports = await reserve_ports(
                    containers, context.ports, context.node.address, previous_status
                )
            else:
                # Only the hostPorts need ports of the node. `reserve_ports` takes containers, so the
                # hostPorts are put into one Container message, which is never run.
                published = core.Container(ports=published_ports(self._pod))
                if netns.pod_network.is_rootless:
                    await free_required_ports([published], context.node.address)
                self._reserved_ports = await reserve_ports([published], context.ports, context.node.address)
                self._state.addresses = await self._pod_network.allocate(self._uid, layout)
                self.ports = listening_ports(self._pod, self.addresses[0])
        except (HostPortTaken, NoFreePort) as error:
            return events.PodFailed("NodePorts", f"Pod was rejected: {error}")
        except NoFreeAddress as error:
            return events.PodFailed("OutOfAddresses", f"Pod was rejected: {error}")
        self._register_address()
        return None

    def reclaim(self) -> None:
        """Restores the port reservations and the network of a pod that the previous agent has started."""
        if self._state.stage is Stage.CLOSED:
            return
        self._reserved_ports = self.ports
        self._register_port_guard()
        if (
            self.needs_port_guard
            and not self._state.has_port_guard
            and self._state.stage is not Stage.OPENING
        ):
            self._pod_network.make_port_guards().note_unguarded(self._pod)
        host_namespace = self._pod_network.host_namespace
        if self.is_in_host_namespace and host_namespace is not None:
            host_namespace.add_pod(self._uid, ports_in_manifest(self._pod), self._open_namespace)
        if self.has_own_namespace:
            # The pod's network device exists already. From now on it is repaired if it is changed or deleted.
            self._pod_network.adopt(self._uid, self.addresses[0], self._open_namespace)
            published = self._publish_host_ports()
            # These entries only reserve ports of the node, so they have no container, name or containerPort.
            self._reserved_ports = {
                "": [
                    HostPort("", 0, port.hostPort, port.protocol, port.hostIP, fixed=True)
                    for port in published
                ]
            }
        reclaim_ports(self._reserved_ports, self._context.ports)

    async def _open_namespace(self) -> int:
        return await self._context.runtime.network_namespace(self._uid)

    def _publish_host_ports(self) -> list[core.ContainerPort]:
        """Registers the forwarding of the pod's hostPorts to its address, and returns these ports."""
        if published := published_ports(self._pod):
            self._pod_network.publish_host_ports(self._uid, self.addresses, published)
        return published

    async def connect(self) -> None:
        """Connects the pod's namespace to the pod network, and enforces its NetworkPolicies and hostPorts.

        Raises: RuntimeFailure, OSError.
        """
        if self.is_in_host_namespace:
            await self._connect_host_namespace()
            return
        await self._pod_network.connect(self._uid, self.addresses[0], self._open_namespace)
        # After a restart, the agent's copy of the NetworkPolicies may be incomplete. So if one selected the
        # pod earlier and none does now, this raises OSError until the control plane has sent them all again.
        await self._policies.enforce(self._uid, was_selected=self._state.selected_by_policy)
        if self.addresses[0] in self._pod_network.compose_pods.local:
            await self._separate_compose_networks()
        if self._publish_host_ports():
            # A hostPort's nftables rule also matches 127.0.0.1. If a program on the node listens there on the
            # same port, its connections would go to the pod. `scan` adds exceptions for such listeners.
            await self._pod_network.loopback.scan()
            await self._pod_network.rules.sync()
            if self._pod_network.rules.error:
                raise OSError(f"hostPort: {self._pod_network.rules.error}")

    async def close_private_ports(self) -> None:
        """Waits until strangers are kept from the private ports of a pod in the machine's network.

        Raises: OSError.
        """
        rules = self._pod_network.rules
        if self._pod_network.exposure.private_host_ports(self._uid):
            await rules.sync()
            if rules.error:
                raise OSError(f"cannot keep the pod's ports private: {rules.error}")

    async def _connect_host_namespace(self) -> None:
        host_namespace = self._pod_network.host_namespace
        if host_namespace is None:
            raise OSError("the agent was restarted without --host-network=namespace: replace this pod")
        host_namespace.add_pod(self._uid, ports_in_manifest(self._pod), self._open_namespace)
        await host_namespace.sync()
        await self._pod_network.rules.sync()
        if self._pod_network.rules.error:
            raise OSError(f"hostNetwork: {self._pod_network.rules.error}")

    async def open_probe_socket(self, host: str) -> socket.socket:
        """Opens a non-blocking TCP socket for a probe or a hook that connects to `host`.

        As in Kubernetes, these connect from the node's network, so that 127.0.0.1 is a hostNetwork pod's too.
        Raises: RuntimeFailure, OSError.
        """
        open_socket = partial(netns.socket_towards, host, socket.SOCK_STREAM)
        return await self.call_in_namespace(open_socket) if self.is_in_host_namespace else open_socket()

    async def call_in_namespace(self, function: Callable[[], T]) -> T:
        """Calls `function` in the pod's network namespace, so that any socket that it creates belongs there.

        Raises: RuntimeFailure, OSError.
        """
        if self.is_in_machine_network:
            return function()
        namespace = await self._open_namespace()
        try:
            return netns.call_in(namespace, function)
        finally:
            os.close(namespace)

    async def wait_for_own_name(self, report_address: Callable[[], None]) -> None:
        """Waits until the name of the pod's Service resolves to the pod. See `network/services/own_names.py`.

        `report_address` sends the pod's status at once. Only the pods of Compose projects and pods with
        dependencies wait, and only while a master is connected.
        """
        context = self._context
        meta = self._pod.metadata
        if SERVICE_LABEL not in meta.labels and DEPENDS_ON not in meta.annotations:
            return
        own_names = self._pod_network.own_names
        if context.reporter.connected and not own_names.are_known(self._pod, self.addresses):
            report_address()
            timeout_s = _OWN_NAME_WAIT_S + context.drain_delay_ns / NS_PER_SECOND
            await own_names.wait(self._pod, self.addresses, timeout_s)
        if not self.has_own_namespace:
            await context.write_service_names(self._pod)

    async def wait_for_open_connections(self) -> None:
        """Waits, for about a second at most, until the pod has begun to respond on each TCP connection.

        This precedes SIGTERM, at which a server may reset the connections that it has not accepted yet.
        """
        # In the pod's own namespace, check all sockets. On the node's network, check only the pod's ports.
        ports = (
            None
            if self.has_own_namespace
            else {port.host_port for container_ports in self.ports.values() for port in container_ports}
        )
        try:
            if ports is None or ports:
                with await self.call_in_namespace(lambda: Netlink(SOCK_DIAG)) as diagnostics:
                    await wait_for_responses(diagnostics, ports)
        except (RuntimeFailure, OSError) as error:
            # The pod has ended meanwhile, or the kernel has no socket diagnostics.
            log.debug("cannot see a pod's connections", pod=self._pod.metadata.name, why=error)

    def api_addresses_for_pod(self, addresses: str) -> str:
        """Rewrites the agent's comma-separated API server addresses for use inside the pod.

        A pod with its own namespace cannot reach the node's loopback or a Unix socket, so it gets the address
        of the Service `kubernetes` in their place.
        """
        has_namespace = not self.is_in_machine_network or (
            self._state.stage is Stage.OPENING
            and (self.can_have_own_namespace or self._can_join_host_namespace)
        )
        if not has_namespace:
            return addresses
        return self._pod_network.masters_for_pods(addresses)

    def mark_terminating(self) -> None:
        """Marks the pod's hostPorts as soon to be free, so that a new pod waits instead of failing."""
        mark_ports_terminating(self._reserved_ports, self._context.ports)

    def mark_closing(self) -> None:
        """Marks the pod's addresses as soon to be free, so that its successor waits for them."""
        self._pod_network.pool.mark_closing(self._uid)

    def release(self) -> None:
        """Frees the pod's addresses and ports, after its processes have ended."""
        release_ports(self._reserved_ports, self._context.ports)
        self._reserved_ports = {}
        self._is_released = True
        self._pod_network.docker_pods.pop(self.addresses[0], None)
        self._pod_network.compose_pods.remove_local(self.addresses[0])
        self._pod_network.release(self._uid)
