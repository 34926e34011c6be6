"""Warns about programs of the machine that listen on a Service's node port.

The nftables rules take the packets first, so such a program gets no clients and sees no error.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import Final

from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel.netstat import listening_sockets, program_on_port
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import kernel_serves_node_ports
from orchestra_agent.network.services.port_events import REPORT_AGAIN_S, shadowed_port_event
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

# The sockets are polled, because the kernel has no notification for a new listening socket.
_LOOK_AGAIN_S: Final = 60.0
# The first look is delayed: many Services come at once, and the proxy may still be closing its own sockets.
_BATCH_WAIT_S: Final = 0.5

# A node port's protocol and number.
Port = tuple[str, int]


class ShadowedPortReporter:
    """Compares the node ports with the machine's listening sockets, and records an event for each clash.

    `layout` returns the node's layout, or None without a pod network. `record` sends an event about a
    Service.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        layout: Callable[[], NetworkLayout | None],
        record: Callable[[core.Service, RecordEvent], None],
    ) -> None:
        self._catalog = catalog
        self._layout = layout
        self._record = record
        self._ports: dict[ServiceKey, set[Port]] = {}
        # When each clash was last reported, in the event loop's time.
        self._reported: dict[tuple[ServiceKey, Port], float] = {}
        self._has_new_port = asyncio.Event()
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        before = self._ports.pop(key, set())
        listed = service.spec.ports if service is not None else ()
        if ports := {(port.protocol or "TCP", port.nodePort) for port in listed if port.nodePort}:
            self._ports[key] = ports
        if ports - before:
            self._has_new_port.set()

    async def run(self) -> None:
        """Calls `scan` when a Service gets a node port, and once a minute while there are node ports.

        It runs until it is cancelled.
        """
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._has_new_port.wait(), _LOOK_AGAIN_S if self._ports else None)
            await asyncio.sleep(_BATCH_WAIT_S)
            self._has_new_port.clear()
            await self.scan()

    async def scan(self) -> None:
        """Reports each clash that is new, or whose last event is about to expire."""
        if (layout := self._layout()) is None:
            return
        address = str(layout.address)
        now = asyncio.get_running_loop().time()
        sockets = await asyncio.to_thread(listening_sockets)
        taken = {(each.protocol, each.port) for each in sockets if each.listens_on(address)}
        covered = [(key, port) for key, ports in self._ports.items() for port in sorted(ports & taken)]
        self._reported = {each: self._reported[each] for each in covered if each in self._reported}
        for key, (protocol, number) in covered:
            service = self._catalog.service(key)
            if service is None or not kernel_serves_node_ports(service, self._catalog.slices(key), layout):
                continue
            if now - self._reported.get((key, (protocol, number)), -math.inf) >= REPORT_AGAIN_S:
                self._reported[key, (protocol, number)] = now
                program = await asyncio.to_thread(program_on_port, address, number, protocol)
                self._record(service, shadowed_port_event(layout.node, number, program))
