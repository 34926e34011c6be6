"""Dispatches each message from the leading master to the component of the agent that handles it.

The agent is the daemon on each node, like the kubelet. The leading master (or "leader") is the control-plane
process that runs the controllers. The session (`masters/session`, the agent's gRPC stream to that master)
calls `MasterHandler`. The messages are defined in `agent_v1.proto`, where an `Order` is one changed object
and `Orders` is a batch of them.

The components are the attributes of `AgentParts`. These are the main ones:

- `registry` has a *worker* for each of the node's pods, which starts and stops that pod's containers.
- `updates` starts and stops pods, and passes Services on to the node's network.
- `ingress` configures the node's HTTP proxy for Ingresses and Gateways.
- `scale_to_zero` handles the Services whose workloads are scaled to zero replicas while they are unused.
- `status` builds the node's registration message and its heartbeats.
- `supervisor` runs the agent's background tasks.
- `context` has the dependencies that all workers share.
"""

import asyncio
from collections.abc import Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.server.autoscaling.reporter import LoadReporter


class MasterHandler:
    """Implements the `SessionHandler` protocol. Simulated agents have an implementation of their own."""

    def __init__(self, parts: AgentParts) -> None:
        self._parts = parts
        # Decodes the updates that the master compresses once for all nodes: Services, EndpointSlices, and the
        # nodes' IPs and pod CIDRs.
        self._shared = SharedUpdateDecoder()

    def register(self) -> wire.Register:
        """Prepares the components for a new session's snapshot of objects, and returns its first message."""
        parts = self._parts
        parts.updates.start_session()
        parts.ingress.start_session()
        parts.scale_to_zero.start_session()
        # `instance` identifies this run of the agent, and `reports()` has the current status of each pod.
        register = parts.status.register(parts.instance, parts.registry.reports())
        register.has_vpn_config = parts.vpn.has_config
        register.volumes_in_use.CopyFrom(parts.csi.start_session())
        # Even an empty list tells the master that this agent mounts CSI volumes.
        register.volumes_in_use.SetInParent()
        # A bookmark is an opaque value from the master, like a resourceVersion. Sending back the last one
        # lets the master send only the Services and EndpointSlices that have changed since.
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
        # Applying a batch allocates memory. This sets a timer that returns the process's free memory to the
        # operating system.
        parts.memory_trimmer.schedule()
        received = orders
        orders = self._shared.unpack(received)
        # Orchestra has a built-in image registry. These are its tags that now point to another image.
        retagged = parts.images.apply_tag_updates(orders)
        if retagged:
            from orchestra.objects.pods.images import images_of

            # Containers that are waiting for one of these images retry at once.
            for worker in parts.registry.active_workers():
                if not retagged.isdisjoint(images_of(worker.pod.spec)):
                    worker.retry_blocked_starts()
        for order in orders.orders:
            if order.object.HasField("node_resources"):
                # `extended` has the extended resources that users or controllers set in the Node's status.
                parts.allocatable.set_extended(order.object.node_resources.extended)
                # In Orchestra, a StorageClass can have a parameter `folder`: the directory on the nodes in
                # which its volumes are created. The node reports the free space of these directories.
                parts.disks.set_folders(order.object.node_resources.folders)
                parts.disk_monitor.set_volume_folders(order.object.node_resources.folders)
        services_caught_up = await parts.updates.handle(orders)
        parts.vpn.handle(orders)
        # `synced` marks the last batch of a session's initial snapshot.
        if orders.synced:
            # `store` is the on-disk copy of the node's objects. Delete the pods that have no worker from it.
            parts.store.delete_other_pods(parts.registry.uids())
            await parts.devices.release_others()
            parts.csi.release_others(parts.registry.uids())
            if (archiver := parts.context.log_archiver()) is not None:
                archiver.check_due.set()
        # The resulting task waits for the `pending` task, and also for the ingress proxy.
        all_caught_up = parts.ingress.handle(orders, pending=services_caught_up)
        # `end` stores the batch's bookmark, now that the whole batch has been applied.
        self._shared.end(received)
        return all_caught_up

    def handle_drained(self, uid: str) -> None:
        """Lets a deleted pod stop, now that no node routes new connections to it."""
        worker = self._parts.registry.get(uid)
        if worker is not None:
            worker.drained()

    def reboot(self, order: wire.Reboot) -> None:
        """Passes on the master's request to reboot the machine. The agent's settings may forbid it."""
        self._parts.rebooter.take(order)

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Replaces the set of pods whose CPU and memory usage the node reports for autoscalers."""
        self._loads.follow(uids)

    def handle_load_query(self, query: wire.LoadQuery) -> None:
        """Reports the current usage of the pods that were passed to `follow_loads`."""
        self._loads.answer(query)

    @cached_property
    def _loads(self) -> "LoadReporter":
        """The reporter of usage for autoscalers, which is imported and started at its first use."""
        from orchestra_agent.server.autoscaling.reporter import LoadReporter
        from orchestra_agent.server.autoscaling.sampler import NodeSampler, running_containers

        parts = self._parts
        sampler = NodeSampler(
            parts.runtime, partial(running_containers, parts.registry, parts.clock), parts.clock
        )
        send_to_master = parts.session.outbox.report_loads
        reporter = LoadReporter(sampler, parts.clock, send_to_master)
        parts.supervisor.start("loads", reporter.run)
        return reporter

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Reports for how long Services have been unused, so that the leader can scale them to zero."""
        self._parts.scale_to_zero.handle_idle_query(query)

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Opens or closes a stream for logs, exec, attach or port forwarding.

        A message with the field `measure` asks instead for the pods' resource usage, which `pod_meter`
        measures and sends. `stub` is the gRPC client for calls to the master.
        """
        parts = self._parts
        if order.HasField("measure"):
            parts.pod_meter.answer(order.measure, stub)
        else:
            parts.streams.handle(order, stub)
