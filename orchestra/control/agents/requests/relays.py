"""Connects callers to agents for logs, commands and ports.

The caller's side opens a relay and orders the agent to dial back with the relay's id. Then each side reads
what the other sends, as encoded messages. Nothing is buffered: a side that does not read slows the other
down.
"""

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import BadRequest, NotFound, TooManyRequests, Unavailable
from orchestra.pb import streams_v1_pb2 as streams

DIAL_SECONDS: Final = 5.0
RELAYS_MAX: Final = 1024
# The masters' own connections to webhooks and aggregated servers count apart from those of users.
MASTERS_RELAYS_MAX: Final = 4096
# The first byte of an agent's last message: the tag of StreamOutput.end and LogChunk.end.
_END: Final = bytes([streams.StreamOutput.END_FIELD_NUMBER << 3 | 2])


class Relay:
    """One connection. inputs: what the caller sends; None when it only reads. what: names it in errors."""

    def __init__(self, id_: str, node: str, what: str, inputs: AsyncIterator[bytes] | None) -> None:
        self.id = id_
        self.node = node
        self._what = what
        self._inputs = inputs
        # The agent's stream, once it has dialled.
        self._outputs: asyncio.Future[AsyncIterator[bytes]] = asyncio.get_running_loop().create_future()

    @property
    def waiting(self) -> bool:
        """Whether the agent has not dialled yet."""
        return not self._outputs.done()

    async def outputs(self) -> AsyncGenerator[bytes, None]:
        """For the caller: what the agent sends.

        Raises: Unavailable when the agent does not dial within DIAL_SECONDS or is lost; BadRequest with the
        agent's own error.
        """
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                outputs = await self._outputs
        except TimeoutError:
            raise Unavailable(
                f'the agent of node "{self.node}" did not send {self._what} within {DIAL_SECONDS:g} s'
            ) from None
        try:
            async for message in outputs:
                if message.startswith(_END):
                    error = streams.StreamOutput.FromString(message).end.error
                    if error:
                        raise BadRequest(error)
                    return
                yield message
        except CallError:
            # This master ended the agent's call: it is stopping, or has lost the leadership.
            pass
        raise Unavailable(f'the agent of node "{self.node}" was lost while it sent {self._what}')

    async def inputs(self, outputs: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        """For the agent, which has dialled with `outputs`: what the caller sends. The agent ends the call."""
        self._outputs.set_result(outputs)
        if self._inputs is not None:
            try:
                async for message in self._inputs:
                    yield message
            except CallError:
                # The caller's call has ended; the agent gets CloseStream.
                pass
        await asyncio.Event().wait()

    def fail(self, error: Unavailable) -> None:
        """The agent will not dial."""
        if self.waiting:
            self._outputs.set_exception(error)

    def close(self) -> None:
        """The caller has finished or disconnected."""
        if not self._outputs.cancel() and not self._outputs.cancelled():
            # Marks an exception that fail() has set as retrieved.
            self._outputs.exception()


class Relays:
    """All open relays. Bound: RELAYS_MAX and MASTERS_RELAYS_MAX."""

    def __init__(self) -> None:
        self._relays: dict[str, Relay] = {}
        self._of_masters: set[Relay] = set()

    def __len__(self) -> int:
        return len(self._relays)

    def open(
        self, node: str, what: str, inputs: AsyncIterator[bytes] | None = None, *, for_master: bool = False
    ) -> Relay:
        """A relay that waits for the node's agent. Close it with close(). Raises: TooManyRequests."""
        if for_master and len(self._of_masters) >= MASTERS_RELAYS_MAX:
            raise TooManyRequests(
                f"the masters already have {MASTERS_RELAYS_MAX} connections to pods", retry_after_ms=1000
            )
        if not for_master and len(self._relays) - len(self._of_masters) >= RELAYS_MAX:
            raise TooManyRequests(
                f"this master already passes on {RELAYS_MAX} logs, commands and connections: close some",
                retry_after_ms=1000,
            )
        relay = Relay(secrets.token_hex(16), node, what, inputs)
        self._relays[relay.id] = relay
        if for_master:
            self._of_masters.add(relay)
        return relay

    def close(self, relay: Relay) -> None:
        """The caller has finished or disconnected."""
        self._relays.pop(relay.id, None)
        self._of_masters.discard(relay)
        relay.close()

    def fail_node(self, node: str) -> None:
        """The node's agent has disconnected: fails the relays that wait for it to dial."""
        for relay in tuple(self._relays.values()):
            if relay.node == node:
                relay.fail(Unavailable(f'the agent of node "{node}" is gone'))

    def accept(self, id_: str, outputs: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        """Connects an agent's stream; returns what the caller sends.

        Raises: NotFound when no caller waits.
        """
        relay = self._relays.get(id_)
        if relay is None or not relay.waiting:
            raise NotFound("no caller waits for this stream")
        return relay.inputs(outputs)
