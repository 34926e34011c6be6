"""Gives a node of a local cluster its own ports, by running its hostNetwork pods in a network namespace.

The nodes of `orchestra up` share one machine, each with a loopback address such as 127.77.0.12. If all their
hostNetwork pods ran in the machine's network, only one pod of a DaemonSet could listen on 0.0.0.0. So an
agent with `--host-network=namespace` runs these pods in the node's *host namespace*, which they share with
each other. The agent itself, its ingress proxy and its nftables rules stay in the machine's network.

The spawner creates the namespace for the first such pod, and holds it until the spawner ends. The kernel then
removes it with its devices and rules. This module connects it:

- It is linked to the pod network like a pod, with the first address of the node's pod CIDR, which no pod
  gets. That is its *link address*.
- Inside it, programs use the node's address. `netfilter/host_namespace_rules.py` translates between the two.
- On the machine, the ports that its pods use are forwarded from the node's address to the link address, like
  hostPorts. All other ports of the node's address still lead to the machine.
- Services send connections directly to the link address (see `services/frontends.py`).
"""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import Final, NamedTuple

from orchestra.aio.waiting import in_thread, wait_until_set
from orchestra.base.log import get_logger
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import NetworkLayout, host_namespace_address
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.kernel.netstat import ListeningSocket, listening_sockets
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.host_namespace_rules import MAIN_CHAIN, table_commands
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.pod_network.host_ports import ephemeral_range
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend, NatTarget, Rank
from orchestra_agent.runtime.contract import RuntimeFailure

log = get_logger("agent.network")

# The sockets are polled, because the kernel has no notification for a new listening socket.
_POLL_SECONDS: Final = 1.0
# At most this many ports are forwarded that no pod declares.
UNDECLARED_PORTS_MAX: Final = 1024
# The name under which `KernelServices` gets the frontends of the forwarded ports.
_FRONTENDS_NAME: Final = "host-namespace"

# An IANA protocol number, and a port number.
Port = tuple[int, int]


class _Pod(NamedTuple):
    """A pod that runs in the host namespace."""

    # The ports that its manifest names. They are forwarded even before the pod listens on them.
    declared_ports: frozenset[Port]
    # Returns a file descriptor of the namespace, which the caller closes. Raises: RuntimeFailure.
    open_namespace: Callable[[], Awaitable[int]]


class HostNamespace:
    """Keeps the node's host namespace connected, and forwards the ports of its pods, while it has any pods.

    `layout` returns the node's address ranges, or None without a pod network, and `mtu` the MTU for new
    links. `device_lock` is held by all code that changes the devices of pods.
    """

    def __init__(
        self,
        rules: KernelServices,
        layout: Callable[[], NetworkLayout | None],
        mtu: Callable[[], int],
        device_lock: asyncio.Lock,
    ) -> None:
        self._rules = rules
        self._layout = layout
        self._mtu = mtu
        self._device_lock = device_lock
        # The pods in the namespace, by UID.
        self._pods: dict[str, _Pod] = {}
        # The ports that are forwarded from the machine.
        self._forwarded: frozenset[Port] = frozenset()
        # The commands with which this agent has last written the table inside the namespace.
        self._table: list[str] = []
        # Whether the warning about UNDECLARED_PORTS_MAX has been logged.
        self._has_warned = False
        self._sync_lock = asyncio.Lock()
        self._pods_changed = asyncio.Event()

    @property
    def has_pods(self) -> bool:
        """Whether any pod runs in the namespace."""
        return bool(self._pods)

    def add_pod(
        self,
        uid: str,
        declared_ports: Iterable[tuple[str, int]],
        open_namespace: Callable[[], Awaitable[int]],
    ) -> None:
        """Records that a pod runs in the namespace. Each of its ports is a protocol's name and a number."""
        ports = frozenset((PROTOCOL_NUMBERS[protocol], number) for protocol, number in declared_ports)
        self._pods[uid] = _Pod(ports, open_namespace)
        # A restarted agent replaces its predecessor's rules, perhaps before its first `sync`.
        self._forward(self._forwarded | ports)
        self._pods_changed.set()

    def remove_pod(self, uid: str) -> None:
        """Stops forwarding the ports of a pod that has ended."""
        if (pod := self._pods.pop(uid, None)) is None:
            return
        remaining = (self._forwarded - pod.declared_ports) | self._declared_ports()
        self._forward(remaining if self._pods else frozenset())
        self._pods_changed.set()

    async def run(self) -> None:
        """Calls `sync` periodically while the namespace has pods. Runs until it is cancelled."""
        last_error = ""
        while True:
            self._pods_changed.clear()
            try:
                await self.sync()
                last_error = ""
            except RuntimeFailure as error:
                log.debug("cannot open the host namespace, because its pods are ending", why=error)
            except OSError as error:
                if str(error) != last_error:
                    log.warning("cannot connect the network namespace of the hostNetwork pods", why=error)
                last_error = str(error)
            await wait_until_set(self._pods_changed, _POLL_SECONDS if self._pods else None)

    async def sync(self) -> None:
        """Creates or repairs the namespace's link and rules, and updates the forwarded ports.

        The machine's rules take effect at the next `KernelServices.sync`. Raises: RuntimeFailure, OSError.
        """
        async with self._sync_lock:
            layout = self._layout()
            if not self._pods or layout is None:
                return
            namespace = await self._open_namespace()
            try:
                is_connected, sockets = await in_thread(netns.call_in, namespace, _inspect, layout)
                if not is_connected:
                    async with self._device_lock:
                        await in_thread(devices.connect_host_namespace, layout, namespace, self._mtu())
                undeclared = self._undeclared_ports(layout, sockets)
                ports = self._declared_ports() | undeclared
                await in_thread(netns.call_in, namespace, self._write_table, layout, ports)
            finally:
                os.close(namespace)
            # Pods may have come or gone meanwhile.
            self._forward(self._declared_ports() | undeclared if self._pods else frozenset())

    async def _open_namespace(self) -> int:
        """Opens the namespace through any pod whose sandbox still exists. Raises: RuntimeFailure."""
        *others, last = self._pods.values()
        for pod in others:
            with contextlib.suppress(RuntimeFailure):
                return await pod.open_namespace()
        return await last.open_namespace()

    def _declared_ports(self) -> frozenset[Port]:
        return frozenset(port for pod in self._pods.values() for port in pod.declared_ports)

    def _undeclared_ports(self, layout: NetworkLayout, sockets: Iterable[ListeningSocket]) -> frozenset[Port]:
        found = server_ports(sockets, str(layout.address), ephemeral_range()) - self._declared_ports()
        if len(found) > UNDECLARED_PORTS_MAX and not self._has_warned:
            self._has_warned = True
            log.warning(
                "hostNetwork pods listen on too many undeclared ports: some are not forwarded",
                limit=UNDECLARED_PORTS_MAX,
            )
        return frozenset(sorted(found)[:UNDECLARED_PORTS_MAX])

    def _write_table(self, layout: NetworkLayout, ports: Collection[Port]) -> None:
        """Writes the table in this thread's namespace, if it has changed or a pod has flushed it."""
        commands = table_commands(layout, ports)
        if commands != self._table or not nftables.has_rules(4, layout.names.table, MAIN_CHAIN):
            nftables.commit(commands)
            self._table = commands

    def _forward(self, ports: frozenset[Port]) -> None:
        if ports != self._forwarded:
            self._forwarded = ports
            self._rules.set_extra_frontends(_FRONTENDS_NAME, lambda layout: port_frontends(layout, ports))


def _inspect(layout: NetworkLayout) -> tuple[bool, set[ListeningSocket]]:
    """Returns whether this thread's namespace is connected to the node, and its listening sockets."""
    return devices.is_host_namespace_connected(layout), listening_sockets()


def server_ports(sockets: Iterable[ListeningSocket], address: str, ephemeral: tuple[int, int]) -> set[Port]:
    """Returns the ports at which these sockets accept clients of the node's `address`.

    `ephemeral` has the first and the last port that the kernel gives to clients. A UDP socket on such a port
    looks like a server, but usually belongs to a short exchange such as a DNS query, so it is left out.
    """
    first, last = ephemeral
    return {
        (PROTOCOL_NUMBERS[each.protocol], each.port)
        for each in sockets
        if each.listens_on(address) and (each.protocol == "TCP" or not first <= each.port <= last)
    }


def port_frontends(layout: NetworkLayout, ports: Iterable[Port]) -> dict[NatFrontend, NatTarget]:
    """Returns the frontends that forward these ports from the node's address to the host namespace."""
    family = layout.family(4)
    if family is None:
        return {}
    link_address = str(host_namespace_address(family.node_cidr))
    return {
        NatFrontend(layout.address, protocol, port): NatTarget(Rank.LISTENER, (Address(link_address, port),))
        for protocol, port in ports
    }
