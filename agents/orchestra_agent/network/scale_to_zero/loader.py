"""Loads the node agent's scale-to-zero code when the node sees the first Service that can scale to zero.

Unlike Kubernetes, Orchestra can scale a Service's workload to zero replicas while it has no traffic. The
node then keeps new connections waiting, and its "waker" asks the master (the leading control plane server)
to scale the workload up again. Before the master scales a workload down, it asks the waker for the Service's
"idle time", which is how long the Service has had no traffic on this node.

`daemon/parts.py` creates the loader. Until there is such a Service, the agent imports no other module of this
package. The `catalog` has the Services that the node knows, and the `outbox` queues messages for the master.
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
        self._is_loaded = asyncio.Event()
        catalog.subscribe(self._changed)

    @cached_property
    def waker(self) -> "ServiceWaker":
        """The node's waker. The first use loads it, so use it only for a Service that can scale to zero."""
        from orchestra_agent.network.scale_to_zero.waker import ServiceWaker

        self._is_loaded.set()
        return ServiceWaker(self._catalog, self._outbox)

    def install_packet_holder(self, kernel: KernelServices, record: Callable[[RecordEvent], None]) -> None:
        """Sets `kernel.holder` to a new PacketHolder as soon as a Service can scale to zero.

        The PacketHolder keeps a connection's first packets in a netfilter queue until the Service has an
        endpoint. `kernel` writes the nftables rules of Services, and after each update tells its `holder` to
        release the packets that can now be delivered. `record` records a Kubernetes Event.
        """

        def changed(key: ServiceKey) -> None:
            if kernel.holder is None and self._catalog.scales_to_zero(key):
                from orchestra_agent.network.scale_to_zero.packet_holder import PacketHolder

                kernel.holder = PacketHolder(self.waker, self._catalog, kernel, record)

        self._catalog.subscribe(changed)

    @property
    def is_on(self) -> bool:
        """Whether the waker has been loaded, because the node has seen a Service that can scale to zero."""
        return self._is_loaded.is_set()

    async def run(self) -> None:
        """Answers the master's queries about idle times, until it is cancelled."""
        await self._is_loaded.wait()
        await self.waker.run()

    def start_session(self) -> None:
        """Called when the agent has connected to a master. Resends the requests to scale up, if any."""
        if self._is_loaded.is_set():
            self.waker.start_session()

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Passes the master's query about idle times to the waker."""
        if self._is_loaded.is_set():
            self.waker.handle_idle_query(query)
        else:
            # No traffic has been measured. An idle time of 0 means "in use", so nothing is scaled down.
            self._outbox.report_idle(query.id, dict.fromkeys(query.services, 0))

    def _changed(self, key: ServiceKey) -> None:
        if not self._is_loaded.is_set() and self._catalog.scales_to_zero(key):
            # Reading the property loads the waker.
            _ = self.waker
