"""Starts the ingress proxy when the node gets its first route.

This is the only module of the package that an agent without routes imports.
"""

import asyncio
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING

from orchestra.aio.supervisor import Supervisor
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.masters.session.outbox import Outbox
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.scale_to_zero.loader import ScaleToZeroLoader
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.ingress.contract import LocalPods, NodeContext, SaveRoutes
    from orchestra_agent.network.ingress.manager import ProxyKeeper


class ProxySwitch:
    """Passes orders on to a ProxyKeeper, which it makes when the node first needs one."""

    def __init__(
        self,
        context: "NodeContext",
        registry: "LocalPods",
        network: NodeNetwork,
        save_routes: "SaveRoutes",
        outbox: Outbox,
        sleep: ScaleToZeroLoader,
    ) -> None:
        self._parts = context, registry, network, save_routes, outbox, sleep
        self._registry = registry
        self._is_on = self._is_listing = False
        self._started = asyncio.Event()

    def start(
        self,
        stored: bytes,
        supervisor: Supervisor,
        start_pod: Callable[[core.Pod], None],
        record: Callable[[None, RecordEvent], None],
    ) -> None:
        """Goes on with the stored routes, once the agent has taken over the pods of the one before it."""
        self._supervisor = supervisor
        self._start_pod = start_pod
        self._record = record
        if stored or any(is_proxy(worker.pod) for worker in self._registry):
            self._keeper.pieces.handle(wire.Orders.FromString(stored))
        self._started.set()

    def start_session(self) -> None:
        """Expects the initial list of a new session."""
        self._is_listing = True
        if self._is_on:
            self._keeper.pieces.start_list()

    def handle(self, orders: wire.Orders, settling: asyncio.Task[None] | None) -> asyncio.Task[None] | None:
        """Carries out orders, after all other parts have. The result waits for `settling` and the proxy."""
        if not self._is_on and any(order.object.HasField("route") for order in orders.orders):
            pieces = self._keeper.pieces
            if self._is_listing:
                pieces.start_list()
        self._is_listing &= not orders.synced
        return self._keeper.handle(orders, settling) if self._is_on else settling

    async def prepare(self, pod: core.Pod) -> None:
        """Writes HAProxy's configuration before each start of its container. Raises: OSError."""
        await self._started.wait()
        await self._keeper.prepare(pod)

    @cached_property
    def _keeper(self) -> "ProxyKeeper":
        from orchestra_agent.network.ingress.manager import ProxyKeeper

        keeper = ProxyKeeper(*self._parts, self._start_pod, self._record)
        self._is_on = True
        self._supervisor.start("proxy", keeper.run)
        return keeper
