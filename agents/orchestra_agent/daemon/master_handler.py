"""Dispatches each message from the leader to the component of the agent that handles it."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub


class MasterHandler:
    """Implements the `SessionHandler` protocol. Simulated agents have an implementation of their own."""

    def __init__(self, parts: AgentParts) -> None:
        self._parts = parts
        # Decodes the updates that the master compresses once for all nodes: Services, EndpointSlices, and the
        # nodes' IPs and pod CIDRs.
        self._shared = SharedUpdateDecoder()
        # Whether a session's snapshot is arriving, and the ingress proxy's manager has not been told so.
        self._must_start_route_list = False

    def register(self) -> wire.Register:
        """Prepares the components for a new session's snapshot of objects, and returns its first message."""
        parts = self._parts
        parts.updates.start_session()
        self._must_start_route_list = parts.ingress.actor is None
        if parts.ingress.actor is not None:
            parts.ingress.actor.route_entries.start_list()
        parts.waker.start_session()
        register = parts.status.register(parts.instance, parts.registry.reports())
        register.has_vpn_config = parts.vpn.actor is not None and parts.vpn.actor.has_config
        if parts.csi.actor is not None:
            register.volumes_in_use.CopyFrom(parts.csi.actor.start_session())
        # Even an empty list tells the master that this agent mounts CSI volumes.
        register.volumes_in_use.SetInParent()
        # Sending back the last bookmark lets the master send only the Services and EndpointSlices that have
        # changed since.
        register.bookmark = self._shared.start_session()
        return register

    def heartbeat(self) -> wire.Heartbeat:
        """Measures the node's resource usage."""
        heartbeat = self._parts.status.heartbeat(len(self._parts.registry))
        self._parts.pod_meter.node_cpu_millis = heartbeat.cpu_millis
        return heartbeat

    async def apply_updates(self, orders: wire.Orders) -> asyncio.Task[None] | None:
        """Applies a batch of changed objects.

        Returns a task that ends when the node's Services and ingress proxy have caught up with the batch, or
        None if they already have.
        """
        parts = self._parts
        parts.memory_trimmer.schedule()
        received = orders
        orders = self._shared.unpack(received)
        retagged = parts.images.apply_tag_updates(orders)
        if retagged:
            from orchestra.objects.pods.images import images_of

            # Containers that are waiting for a retagged image retry at once.
            for worker in parts.registry.active_workers():
                if not retagged.isdisjoint(images_of(worker.pod.spec)):
                    worker.retry_blocked_starts()
        for order in orders.orders:
            if order.object.HasField("node_resources"):
                parts.allocatable.set_extended(order.object.node_resources.extended)
                parts.disks.set_folders(order.object.node_resources.folders)
                parts.disk_monitor.set_volume_folders(order.object.node_resources.folders)
        services_caught_up = await parts.updates.handle(orders)
        for order in orders.orders:
            if order.object.HasField("vpn"):
                (await parts.vpn.get()).configure(None if order.removed else order.object.vpn)
        # `synced` marks the last batch of a session's initial snapshot.
        if orders.synced:
            parts.store.delete_other_pods(parts.registry.uids())
            await parts.devices.release_others()
            if parts.csi.actor is not None:
                parts.csi.actor.release_others(parts.registry.uids())
            if parts.kept_logs.actor is not None:
                parts.kept_logs.actor.check_due.set()
        all_caught_up = await self._apply_routes(orders, services_caught_up)
        # `end` stores the batch's bookmark, now that the whole batch has been applied.
        self._shared.end(received)
        return all_caught_up

    async def _apply_routes(
        self, orders: wire.Orders, pending: asyncio.Task[None] | None
    ) -> asyncio.Task[None] | None:
        """Returns a task that waits for `pending`, and until the ingress proxy has applied the batch."""
        ingress = self._parts.ingress.actor
        if ingress is None and any(order.object.HasField("route") for order in orders.orders):
            ingress = await self._parts.ingress.get()
        if ingress is None:
            self._must_start_route_list &= not orders.synced
            return pending
        if self._must_start_route_list:
            self._must_start_route_list = False
            ingress.route_entries.start_list()
        return ingress.handle(orders, pending)

    def handle_drained(self, uid: str) -> None:
        """Lets a deleted pod stop, now that no node routes new connections to it."""
        worker = self._parts.registry.get(uid)
        if worker is not None:
            worker.drained()

    def reboot(self, order: wire.Reboot) -> None:
        """Passes on the master's request to reboot the machine. The agent's settings may forbid it."""
        self._parts.rebooter.take(order)

    async def follow_loads(self, uids: Sequence[str]) -> None:
        """Replaces the set of pods whose CPU and memory usage the node reports for autoscalers."""
        if uids or self._parts.loads.actor is not None:
            (await self._parts.loads.get()).follow(uids)

    async def handle_load_query(self, query: wire.LoadQuery) -> None:
        """Reports the current usage of the pods that were passed to `follow_loads`."""
        (await self._parts.loads.get()).answer(query)

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Reports for how long Services have been unused, so that the leader can scale them to zero."""
        self._parts.waker.handle_idle_query(query)

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Opens or closes a stream for logs, exec, attach or port forwarding.

        A message with the field `measure` asks instead for the pods' resource usage, which `usage_reporter`
        measures and sends.
        """
        parts = self._parts
        if order.HasField("measure"):
            parts.usage_reporter.answer(order.measure, stub, self._ask_features)
        else:
            parts.streams.handle(order, stub)

    async def _ask_features(self, request: wire.Measure, report: wire.UsageReport) -> bool:
        parts = self._parts
        if request.HasField("probe"):
            report.probe.CopyFrom(await (await parts.traffic_probes.get()).answer(request.probe))
        elif request.vpn:
            report.vpn = (await (await parts.vpn.get()).state()).SerializeToString()
        elif request.mesh:
            mesh = parts.mesh.node.actor
            report.mesh = b"" if mesh is None else await mesh.state(parts.network.routes.find_silent)
        elif request.HasField("routes"):
            report.routes.SetInParent()
            if (ingress := parts.ingress.actor) is not None:
                report.routes.CopyFrom(ingress.monitor.report(request.routes))
        else:
            return False
        return True
