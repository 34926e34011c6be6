"""The interface through which the session calls the agent.

A handler sends its answers by adding them to the session's outbox.
"""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from orchestra.pb import agent_v1_pb2 as wire

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub


class SessionHandler(Protocol):
    """Builds the messages that describe the node, and handles the messages that the leader sends."""

    def register(self) -> wire.Register:
        """Returns the first message of a stream, which describes the node and the status of every pod."""
        ...

    def heartbeat(self) -> wire.Heartbeat:
        """Returns a heartbeat with the node's current resource usage."""
        ...

    async def apply_updates(self, orders: wire.Orders) -> "asyncio.Task[None] | None":
        """Applies `orders`, a batch of changed pods, Services and other objects from the leader.

        If the node may still send traffic to Service endpoints that the batch removes, this returns a task
        that ends once it no longer does. The session awaits that task before it acknowledges the batch.
        Otherwise this returns None.
        """
        ...

    def handle_drained(self, uid: str) -> None:
        """Notes that no node routes new connections to this deleted pod any more, so it may be stopped."""
        ...

    def reboot(self, order: wire.Reboot) -> None:
        """Reboots the machine. The leader has already evicted the node's pods."""
        ...

    async def follow_loads(self, uids: Sequence[str]) -> None:
        """Sets the pods whose "load" (CPU and memory usage) HorizontalPodAutoscalers need.

        The node reports it when the leader asks, and also unasked, for example after a sharp rise.
        """
        ...

    async def handle_load_query(self, query: wire.LoadQuery) -> None:
        """Answers with the most recent usage samples of pods that were passed to `follow_loads`."""
        ...

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Reports how long Services have had no traffic."""
        ...

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Handles one of the messages OpenLog, OpenStream, Measure and CloseStream.

        For the first three, the agent starts a new gRPC call on `stub` to carry the data: a container's log
        (OpenLog), an exec, an attach or a connection to a port (OpenStream), or a measurement of the pods'
        resource usage (Measure). CloseStream ends such a call.
        """
        ...
