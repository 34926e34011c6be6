"""Passes what the master asks for to the part of the agent that is concerned."""

import asyncio
from collections.abc import Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING

from orchestra.objects.pods.images import images_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.parts import Parts
from orchestra_agent.masters.session.shared_updates import SharedOrders

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.server.autoscaling.reporter import LoadReporter


class MasterHandler:
    """Implements the SessionHandler of the agent's session."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._shared = SharedOrders()

    def register(self) -> wire.Register:
        """Builds the first message of a session."""
        parts = self._parts
        parts.orders.start_session()
        parts.edge.start_session()
        parts.sleep.start_session()
        register = parts.status.register(parts.instance, parts.registry.reports())
        register.bookmark = self._shared.start_session()
        return register

    def heartbeat(self) -> wire.Heartbeat:
        """Measures the node's resource usage."""
        return self._parts.status.heartbeat(len(self._parts.registry))

    async def orders(self, orders: wire.Orders) -> asyncio.Task[None] | None:
        """Carries out orders. Returns what NodeNetwork.sync returns."""
        parts = self._parts
        parts.memory.schedule()
        sent, orders = orders, self._shared.unpack(orders)
        retagged = parts.images.follow_tags(orders)
        if retagged:
            # Containers that are waiting for one of these images try again at once.
            for worker in parts.registry.open():
                if not retagged.isdisjoint(images_of(worker.pod.spec)):
                    worker.retry_refused()
        for order in orders.orders:
            if order.object.HasField("node_resources"):
                parts.allocatable.set_extended(order.object.node_resources.extended)
                parts.disks.follow(order.object.node_resources.folders)
        settling = await parts.orders.handle(orders)
        if orders.synced:
            parts.store.delete_other_pods(parts.registry.uids())
        settling = parts.edge.handle(orders, settling)
        self._shared.end(sent)
        return settling

    def drained(self, uid: str) -> None:
        """Lets a pod stop that no agent routes to."""
        worker = self._parts.registry.get(uid)
        if worker is not None:
            worker.drained()

    def reboot(self, order: wire.Reboot) -> None:
        """Reboots the machine, if this agent may."""
        self._parts.rebooter.take(order)

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Measures the pods that autoscalers follow."""
        self._loads.follow(uids)

    def ask_loads(self, query: wire.LoadQuery) -> None:
        """Reports what followed pods use."""
        self._loads.answer(query)

    @cached_property
    def _loads(self) -> "LoadReporter":
        from orchestra_agent.server.autoscaling.reporter import LoadReporter
        from orchestra_agent.server.autoscaling.sampler import NodeSampler, running_in

        parts = self._parts
        sampler = NodeSampler(parts.runtime, partial(running_in, parts.registry, parts.clock), parts.clock)
        reporter = LoadReporter(sampler, parts.clock, parts.session.outbox.report_loads)
        parts.supervisor.start("loads", reporter.run)
        return reporter

    def ask_idle(self, query: wire.IdleQuery) -> None:
        """Reports for how long Services whose pods may sleep have been unused."""
        self._parts.sleep.handle_idle_query(query)

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Dials the stream of a command, log or port-forward, or sends the pods' usage."""
        parts = self._parts
        if order.HasField("measure"):
            parts.pod_meter.answer(order.measure, stub, parts.context, parts.registry)
        else:
            parts.streams.handle(order, stub)
