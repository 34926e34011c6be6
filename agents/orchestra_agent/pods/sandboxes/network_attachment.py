"""Attaches a pod to the network, either with addresses of its own or with ports of the node."""

import os
from collections.abc import Callable
from typing import TypeVar

from orchestra.base.log import get_logger
from orchestra.linux.netlink import SOCK_DIAG, Netlink
from orchestra.objects.pods.isolation import why_own_network
from orchestra.objects.pods.network import POLICY_NOT_ENFORCED
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core
from orchestra_agent.network.addressing.ipam import NoFreeAddress, pod_number_of
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.pod_network.connection_drain import wait_for_responses
from orchestra_agent.network.pod_network.host_ports import HostPortTaken, NoFreePort
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.checkpoint import addresses_in
from orchestra_agent.pod_model.lifecycle.states import PodState, Stage
from orchestra_agent.pod_model.spec.container_ports import own_ports, published_ports
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.ports import (
    Ports,
    free_fixed_ports,
    mark_claims_ending,
    reclaim_ports,
    release_ports,
    reserve_ports,
)
from orchestra_agent.runtime.contract import RuntimeFailure

log = get_logger("agent.pod")

T = TypeVar("T")


class Attachment:
    """The addresses and ports of one pod, from its start until its processes have ended."""

    def __init__(self, pod: core.Pod, state: PodState, context: WorkerContext, ports: Ports) -> None:
        self._pod = pod
        self._uid = pod.metadata.uid
        self._state = state
        self._context = context
        self._links = context.network
        self._policies = context.network.policies
        # The ports on which each container listens.
        self.ports = ports
        # The ports of the node that are reserved for the pod.
        self._held: Ports = {}
        # Whether the pod keeps to the machine's network although the node has a pod network.
        self._stays = False
        if state.stage is not Stage.CLOSED:
            self._links.pool.reserve(self._uid, state.addresses)
            self._policies.add_pod(pod)
        if state.stage not in (Stage.OPENING, Stage.CLOSED):
            # A new table must have this pod before it takes the place of the previous agent's.
            self._place()

    def _place(self) -> None:
        self._policies.set_pod_address(self._uid, self.addresses[0] if self.is_own else "")

    @property
    def is_own(self) -> bool:
        """Whether the pod has a network namespace of its own."""
        return bool(self._state.addresses)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The pod's addresses, which may be the node's. The primary one is first."""
        return self._state.addresses or (self._context.node.address,)

    @property
    def can_be_own(self) -> bool:
        """Whether the pod gets a network namespace if it starts at this moment."""
        return self._links.layout is not None and not self._pod.spec.hostNetwork and not self._stays

    @property
    def has_cluster_ips(self) -> bool:
        """Whether the pod reaches cluster IPs and the node's DNS server."""
        return self._links.layout is not None and (self.is_own or not netns.pod_network.is_rootless)

    async def choose(self) -> None:
        """Decides where a new pod of an ordinary user belongs.

        Programs on the node's files stay in the machine's network, where they reach its localhost.
        """
        spec = self._pod.spec
        images = self._context.images
        if (
            not netns.pod_network.is_rootless
            or spec.hostNetwork
            or why_own_network(self._pod)
            or is_proxy(self._pod)
        ):
            return
        if images is not None and not self._context.settings.ignores_images:
            for reference in {each.image for each in (*spec.initContainers, *spec.containers) if each.image}:
                if not await images.stands_on_node(reference):
                    return
        self._stays = not self._is_selected

    @property
    def _is_selected(self) -> bool:
        return self._state.was_selected or self._policies.selects(self._uid)

    @property
    def is_stranded(self) -> bool:
        """Whether the pod runs with an address that is not in the node's range any more."""
        layout = self._links.layout
        runs = self.is_own and bool(self.ports) and self._state.stage is not Stage.CLOSED
        return runs and (layout is None or not pod_number_of(layout, self.addresses[0]))

    async def reserve(self) -> events.PodFailed | None:
        """Reserves addresses and ports for a pod that starts.

        Returns None, or the event that fails the pod if it cannot have them on this node.
        """
        context = self._context
        spec = self._pod.spec
        layout = self._links.layout
        self._state.was_selected = self._is_selected
        if self._state.was_selected and not self.can_be_own:
            why = "a NetworkPolicy selects it, and the node has no pod network to enforce that in"
            return events.PodFailed(POLICY_NOT_ENFORCED, f"Pod was rejected: {why}")
        try:
            if layout is None or not self.can_be_own:
                self._state.addresses = ()
                containers = (*spec.initContainers, *spec.containers)
                before = self._pod.status if not addresses_in(self._pod.status) else None
                await free_fixed_ports(containers, context.node.address)
                self.ports = self._held = await reserve_ports(
                    containers, context.ports, context.node.address, before
                )
            else:
                published = core.Container(ports=published_ports(self._pod))
                await free_fixed_ports([published] * netns.pod_network.is_rootless, context.node.address)
                self._held = await reserve_ports([published], context.ports, context.node.address)
                self._state.addresses = self._links.pool.allocate(self._uid, layout)
                self.ports = own_ports(self._pod, self.addresses[0])
        except (HostPortTaken, NoFreePort) as error:
            return events.PodFailed("NodePorts", f"Pod was rejected: {error}")
        except NoFreeAddress as error:
            return events.PodFailed("OutOfAddresses", f"Pod was rejected: {error}")
        self._place()
        return None

    def reclaim(self) -> None:
        """Holds the ports of a pod that the previous agent has started."""
        if self._state.stage is Stage.CLOSED:
            return
        self._held = self.ports
        if self.is_own:
            self._links.adopt(self._uid, self.addresses[0], self._open_namespace)
            published = self._publish()
            self._held = {"": [HostPort("", 0, p.hostPort, p.protocol, p.hostIP, True) for p in published]}
        reclaim_ports(self._held, self._context.ports)

    async def _open_namespace(self) -> int:
        return await self._context.runtime.network_namespace(self._uid)

    def _publish(self) -> list[core.ContainerPort]:
        if published := published_ports(self._pod):
            self._links.publish_host_ports(self._uid, self.addresses, published)
        return published

    async def connect(self) -> None:
        """Connects the open sandbox, and puts its policies in force. Raises: RuntimeFailure, OSError."""
        await self._links.connect(self._uid, self.addresses[0], self._open_namespace)
        await self._policies.enforce(self._uid, was_selected=self._state.was_selected)
        if self._publish():
            await self._links.loopback.scan()
            await self._links.rules.sync()
            if self._links.rules.error:
                raise OSError(f"hostPort: {self._links.rules.error}")

    async def inside(self, make: Callable[[], T]) -> T:
        """Calls `make` in the pod's network namespace, so that a socket that it makes belongs there.

        Raises: RuntimeFailure, OSError.
        """
        if not self.is_own:
            return make()
        namespace = await self._open_namespace()
        try:
            return netns.call_in(namespace, make)
        finally:
            os.close(namespace)

    async def wait_for_answers(self) -> None:
        """Waits until the pod has begun to answer the connections that it has. Bound: about a second."""
        ports = None if self.is_own else {port.host_port for found in self.ports.values() for port in found}
        try:
            if ports is None or ports:
                with await self.inside(lambda: Netlink(SOCK_DIAG)) as diagnostics:
                    await wait_for_responses(diagnostics, ports)
        except (RuntimeFailure, OSError) as error:
            # The pod has ended meanwhile, or the kernel has no socket diagnostics.
            log.debug("cannot see a pod's connections", pod=self._pod.metadata.name, why=error)

    def masters(self, known: str) -> str:
        """Translates `known`, the masters' addresses as the agent reaches them, into those for the pod."""
        is_own = self.is_own or (self._state.stage is Stage.OPENING and self.can_be_own)
        return self._links.masters_for_pods(known) if is_own else known

    def ending(self) -> None:
        """Marks the pod's hostPorts as soon to be free, so that a new pod waits for them."""
        mark_claims_ending(self._held, self._context.ports)

    def release(self) -> None:
        """Frees the pod's addresses and ports, after its processes have ended."""
        release_ports(self._held, self._context.ports)
        self._held = {}
        self._links.release(self._uid)
