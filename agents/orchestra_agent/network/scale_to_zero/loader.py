"""Loads the node agent's scale-to-zero code when the node sees the first Service that can scale to zero.

That code keeps new connections waiting while their Service has no pods. Its "waker" asks the master that runs
the controllers to scale the workload up again ("wake" it). The waker also reports each Service's "idle time",
which is how long it has had no traffic on this node. The master asks for that before it scales a workload
down.

`daemon/parts.py` creates the loader. This is the only module of the package that an agent without such a
Service imports. The `catalog` has the Services that the node knows, and the `outbox` queues messages for the
master.
"""

import asyncio
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.scale_to_zero.waker import ServiceWaker


class ScaleToZeroLoader:
    """Creates the waker when the node first needs it, and passes the master's messages on to it."""

    def __init__(self, catalog: ServiceCatalog, outbox: AgentOutbox) -> None:
        self._catalog = catalog
        self._outbox = outbox
        self._is_on = asyncio.Event()
        catalog.subscribe(self._changed)

    @cached_property
    def waker(self) -> "ServiceWaker":
        """The node's waker. The first use loads it, so use it only for a Service that can scale to zero."""
        from orchestra_agent.network.scale_to_zero.waker import ServiceWaker

        self._is_on.set()
        return ServiceWaker(self._catalog, self._outbox)

    def install_packet_holder(self, kernel: KernelServices, record: Callable[[RecordEvent], None]) -> None:
        """Arranges for `kernel.holder` to be set as soon as a Service can scale to zero.

        The holder keeps a connection's first packets in a netfilter queue until the Service has an endpoint.
        `kernel` writes the nftables rules of Services, and `record` records an Event about the node.
        """

        def changed(key: ServiceKey) -> None:
            if kernel.holder is None and self._catalog.scales_to_zero(key):
                from orchestra_agent.network.scale_to_zero.packet_holder import PacketHolder

                kernel.holder = PacketHolder(self.waker, self._catalog, kernel, record)

        self._catalog.subscribe(changed)

    @property
    def is_on(self) -> bool:
        """Whether the waker has been loaded."""
        return self._is_on.is_set()

    async def run(self) -> None:
        """Answers the master's queries about idle times, until it is cancelled."""
        await self._is_on.wait()
        await self.waker.run()

    def start_session(self) -> None:
        """Repeats the current requests to wake Services, because the agent has connected to a master."""
        if self._is_on.is_set():
            self.waker.start_session()

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Passes a query to the waker. If that is not loaded, reports an idle time of 0 for each Service."""
        if self._is_on.is_set():
            self.waker.handle_idle_query(query)
        else:
            self._outbox.report_idle(query.id, dict.fromkeys(query.services, 0))

    def _changed(self, key: ServiceKey) -> None:
        if not self._is_on.is_set() and self._catalog.scales_to_zero(key):
            # Reading the property loads the waker.
            _ = self.waker
