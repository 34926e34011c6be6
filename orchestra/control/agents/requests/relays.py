"""Connects API clients to agents, for logs, exec and port forwarding.

Masters never connect to agents, which may be behind NAT. So the handler of the client's request (the
*caller*) opens a *relay*, and sends the relay's id over the agent's session. The agent *dials back*: it makes
a new gRPC call with that id. Then each side reads the other's encoded messages. Nothing is buffered, so a
side that does not read slows the other down.
"""

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import BadRequest, NotFound, TooManyRequests, Unavailable
from orchestra.pb import streams_v1_pb2 as streams

# How long a caller waits for the agent to dial back.
DIAL_SECONDS: Final = 5.0
# The limit of open relays for users.
RELAYS_MAX: Final = 1024
# The separate limit for relays through which a master itself calls webhooks and aggregated APIs in pods.
MASTERS_RELAYS_MAX: Final = 4096
# The first byte of an agent's last message: the protobuf tag of its field `end` (2 is the wire type of a
# sub-message). Agents send StreamOutput or LogChunk messages. `end` has the same field number in both, so the
# last message of either type can be parsed as a StreamOutput.
_END_TAG: Final = bytes([streams.StreamOutput.END_FIELD_NUMBER << 3 | 2])


class StreamRelay:
    """One connection between a caller and an agent.

    `description` names the requested stream in error messages. `inputs` are the caller's messages, or None if
    the caller only reads.
    """

    def __init__(self, id_: str, node: str, description: str, inputs: AsyncIterator[bytes] | None) -> None:
        self.id = id_
        self.node = node
        self._description = description
        self._inputs = inputs
        # The agent's stream, once it has dialled.
        self._outputs: asyncio.Future[AsyncIterator[bytes]] = asyncio.get_running_loop().create_future()

    @property
    def waiting(self) -> bool:
        """Whether the agent has yet to dial back."""
        return not self._outputs.done()

    async def outputs(self) -> AsyncGenerator[bytes, None]:
        """Yields the agent's messages, for the caller.

        Raises: Unavailable when the agent does not dial within DIAL_SECONDS or is lost; BadRequest with the
        agent's own error.
        """
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                outputs = await self._outputs
        except TimeoutError:
            raise Unavailable(
                f'the agent of node "{self.node}" did not send {self._description} within {DIAL_SECONDS:g} s'
            ) from None
        try:
            async for message in outputs:
                if message.startswith(_END_TAG):
                    error = streams.StreamOutput.FromString(message).end.error
                    if error:
                        raise BadRequest(error)
                    return
                yield message
        except CallError:
            # The agent's gRPC call was aborted, because this master is stopping or is no longer the leader.
            pass
        raise Unavailable(f'the agent of node "{self.node}" was lost while it sent {self._description}')

    async def inputs(self, outputs: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        """Attaches the agent's messages (`outputs`), and yields the caller's messages for the agent.

        After the caller's last message it waits until it is cancelled, because returning would end the
        agent's gRPC call while the agent may still have output to send.
        """
        self._outputs.set_result(outputs)
        if self._inputs is not None:
            try:
                async for message in self._inputs:
                    yield message
            except CallError:
                # The API client's gRPC call has ended. The handler of that call tells the agent to stop.
                pass
        await asyncio.Event().wait()

    def fail(self, error: Unavailable) -> None:
        """Raises `error` in the caller, if that still waits for the agent to dial back."""
        if self.waiting:
            self._outputs.set_exception(error)

    def close(self) -> None:
        """Stops waiting for the agent, because the caller has finished or disconnected."""
        if not self._outputs.cancel() and not self._outputs.cancelled():
            # Marks an exception from fail() as retrieved, so that asyncio does not log it.
            self._outputs.exception()


class StreamRelays:
    """All open relays of this master, by id."""

    def __init__(self) -> None:
        self._relays: dict[str, StreamRelay] = {}
        # The subset that counts against MASTERS_RELAYS_MAX.
        self._master_relays: set[StreamRelay] = set()

    def __len__(self) -> int:
        return len(self._relays)

    def open(
        self,
        node: str,
        description: str,
        inputs: AsyncIterator[bytes] | None = None,
        *,
        for_master: bool = False,
    ) -> StreamRelay:
        """Returns a new relay that waits for the node's agent. Close it with close().

        `for_master` marks a master's own connection to a pod, as opposed to a user's.
        Raises: TooManyRequests.
        """
        if for_master and len(self._master_relays) >= MASTERS_RELAYS_MAX:
            raise TooManyRequests(
                f"the masters already have {MASTERS_RELAYS_MAX} connections to pods", retry_after_ms=1000
            )
        if not for_master and len(self._relays) - len(self._master_relays) >= RELAYS_MAX:
            raise TooManyRequests(
                f"this master already passes on {RELAYS_MAX} logs, commands and connections: close some",
                retry_after_ms=1000,
            )
        relay = StreamRelay(secrets.token_hex(16), node, description, inputs)
        self._relays[relay.id] = relay
        if for_master:
            self._master_relays.add(relay)
        return relay

    def close(self, relay: StreamRelay) -> None:
        """Removes a relay whose caller has finished or disconnected."""
        self._relays.pop(relay.id, None)
        self._master_relays.discard(relay)
        relay.close()

    def fail_node(self, node: str) -> None:
        """Fails the relays that still wait for a node's agent, which has disconnected."""
        for relay in tuple(self._relays.values()):
            if relay.node == node:
                relay.fail(Unavailable(f'the agent of node "{node}" is gone'))

    def accept(self, id_: str, outputs: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        """Attaches the stream of an agent that has dialled back, and returns the caller's messages.

        Raises: NotFound when no caller waits.
        """
        relay = self._relays.get(id_)
        if relay is None or not relay.waiting:
            raise NotFound("no caller waits for this stream")
        return relay.inputs(outputs)
