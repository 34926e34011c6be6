"""Warns when a Service's node port shadows a program that listens on the same port of the machine.

The nftables rules intercept the packets first, so such a program gets no clients and sees no error.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final

from orchestra.aio.waiting import wait_until_set
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel.netstat import listening_sockets, program_on_port
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import kernel_serves_node_ports
from orchestra_agent.network.services.port_events import REPORT_AGAIN_S, shadowed_port_event
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

# The sockets are polled, because the kernel has no notification for a new listening socket.
_POLL_SECONDS: Final = 60.0
# Each scan is delayed by this time, because Services often arrive in bursts. Also, when a node port moves
# from the userspace proxy to nftables, the proxy needs a moment to close its listening socket.
_SCAN_DELAY_SECONDS: Final = 0.5

# A node port's protocol and number.
Port = tuple[str, int]


class ShadowedPortReporter:
    """Compares the node ports with the machine's listening sockets, and records an Event for each conflict.

    `layout` returns None while the node has no pod network. Nothing is reported then.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        layout: Callable[[], NetworkLayout | None],
        record_event: Callable[[core.Service, RecordEvent], None],
    ) -> None:
        self._catalog = catalog
        self._layout = layout
        self._record_event = record_event
        # The node ports of each Service that has any.
        self._node_ports: dict[ServiceKey, set[Port]] = {}
        # When each current conflict was last reported, in the event loop's time.
        self._reported_at: dict[tuple[ServiceKey, Port], float] = {}
        self._has_new_port = asyncio.Event()
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        before = self._node_ports.pop(key, set())
        spec_ports = service.spec.ports if service is not None else ()
        if ports := {(port.protocol or "TCP", port.nodePort) for port in spec_ports if port.nodePort}:
            self._node_ports[key] = ports
        if ports - before:
            self._has_new_port.set()

    async def run(self) -> None:
        """Calls `scan` when a Service gets a node port, and once a minute while there are node ports.

        It runs until it is cancelled.
        """
        while True:
            await wait_until_set(self._has_new_port, _POLL_SECONDS if self._node_ports else None)
            await asyncio.sleep(_SCAN_DELAY_SECONDS)
            self._has_new_port.clear()
            await self.scan()

    async def scan(self) -> None:
        """Reports each conflict that is new, or whose last Event is about to expire."""
        if (layout := self._layout()) is None:
            return
        address = str(layout.address)
        now = asyncio.get_running_loop().time()
        sockets = await asyncio.to_thread(listening_sockets)
        # A socket that is bound to a wildcard address also listens on the node's address.
        in_use = {(each.protocol, each.port) for each in sockets if each.listens_on(address)}
        conflicts = [
            (key, port) for key, ports in self._node_ports.items() for port in sorted(ports & in_use)
        ]
        self._reported_at = {each: self._reported_at[each] for each in conflicts if each in self._reported_at}
        for conflict in conflicts:
            key, (protocol, number) = conflict
            service = self._catalog.service(key)
            # If the userspace proxy serves the node port, the listening socket may be the agent's own.
            if service is None or not kernel_serves_node_ports(service, self._catalog.slices(key), layout):
                continue
            # An Event expires after an hour, so it is recorded again every half hour.
            if now - self._reported_at.get(conflict, -math.inf) >= REPORT_AGAIN_S:
                self._reported_at[conflict] = now
                program = await asyncio.to_thread(program_on_port, address, number, protocol)
                self._record_event(service, shadowed_port_event(layout.node, number, program))
