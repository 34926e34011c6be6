"""What a session needs of the agent behind it."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from orchestra.pb import agent_v1_pb2 as wire

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub


class SessionHandler(Protocol):
    """The agent behind a session: describes itself and carries out orders."""

    def register(self) -> wire.Register:
        """The first message of a stream, with the status of every pod."""
        ...

    def heartbeat(self) -> wire.Heartbeat:
        """The node's resource usage now."""
        ...

    async def orders(self, orders: wire.Orders) -> "asyncio.Task[None] | None":
        """Carries out orders. New connections follow the new routes when this returns.

        The returned task, if any, ends when no connection is left to endpoints that lost their routes.
        """
        ...

    def drained(self, uid: str) -> None:
        """No agent routes new connections to this pod."""
        ...

    def reboot(self, order: wire.Reboot) -> None:
        """The node is drained, and its machine is to reboot."""
        ...

    def follow_loads(self, uids: Sequence[str]) -> None:
        """Autoscalers follow these pods, and no others. Reports about them go to the outbox."""
        ...

    def ask_loads(self, query: wire.LoadQuery) -> None:
        """The leader asks what followed pods use. The answer goes to the outbox."""
        ...

    def ask_idle(self, query: wire.IdleQuery) -> None:
        """The leader asks for how long Services have been unused. The answer goes to the outbox."""
        ...

    def open_stream(self, order: wire.MasterMessage, stub: "AgentsAsyncStub") -> None:
        """Dials the stream that an OpenLog or OpenStream asks for; ends one for a CloseStream."""
        ...
