"""Starts the node's part of scaling to zero with the first Service whose pods may sleep.

This is the only module of the package that an agent without such a Service imports.
"""

import asyncio
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.outbox import Outbox
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.scale_to_zero.waker import Sleepers


class SleepSwitch:
    """Makes the agent's Sleepers when the node first needs it, and passes the session's messages on."""

    def __init__(self, catalog: ServiceCatalog, outbox: Outbox) -> None:
        self._catalog = catalog
        self._outbox = outbox
        self._is_on = asyncio.Event()
        catalog.subscribe(self._changed)

    @cached_property
    def sleepers(self) -> "Sleepers":
        """The agent's Sleepers. Use it only for a Service that wakes, because the first use loads it."""
        from orchestra_agent.network.scale_to_zero.waker import Sleepers

        self._is_on.set()
        return Sleepers(self._catalog, self._outbox)

    def hold_in(self, kernel: KernelServices, record: Callable[[RecordEvent], None]) -> None:
        """Gives the kernel's rules a Holder, before they get their first Service that wakes."""

        def changed(key: ServiceKey) -> None:
            if kernel.holder is None and self._catalog.scales_to_zero(key):
                from orchestra_agent.network.scale_to_zero.packet_holder import Holder

                kernel.holder = Holder(self.sleepers, self._catalog, kernel, record)

        self._catalog.subscribe(changed)

    @property
    def is_on(self) -> bool:
        """Whether the node has known a Service that wakes."""
        return self._is_on.is_set()

    async def run(self) -> None:
        """Answers the leader's queries, until it is cancelled."""
        await self._is_on.wait()
        await self.sleepers.run()

    def start_session(self) -> None:
        """Tells a new leader which Services have held connections."""
        if self._is_on.is_set():
            self.sleepers.start_session()

    def ask(self, query: wire.IdleQuery) -> None:
        """Answers a query, now or soon."""
        if self._is_on.is_set():
            self.sleepers.ask(query)
        else:
            self._outbox.report_idle(query.id, dict.fromkeys(query.services, 0))

    def _changed(self, key: ServiceKey) -> None:
        if not self._is_on.is_set() and self._catalog.scales_to_zero(key):
            _ = self.sleepers
