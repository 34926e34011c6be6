"""Sends commands about faults from the leader to agents and masters."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from typing import Final

from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.pod_streams import open_stream
from orchestra.base.errors import ApiError, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra.pb import streams_v1_pb2 as streams

log = get_logger("faults")

_HOLDERS: Final = pb.DESCRIPTOR.services_by_name["FaultHolders"]
_ANSWER_SECONDS: Final = 15.0
# An agent that a fault has just let go, or that follows a new leader, is back within this time.
_RECONNECT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05


class Daemons:
    """`execute_here` answers an encoded command in this master. All methods may raise ApiError."""

    def __init__(
        self, hub: AgentHub, forwarding: Forwarding, execute_here: Callable[[bytes], Awaitable[bytes]]
    ) -> None:
        self._hub = hub
        self._forwarding = forwarding
        self._execute_here = execute_here

    async def await_agent(self, node: str) -> None:
        """Gives an agent without a session some time to connect."""
        deadline = asyncio.get_running_loop().time() + _RECONNECT_SECONDS
        while self._hub.session(node) is None and asyncio.get_running_loop().time() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)

    async def tell_agent(self, node: str, command: pb.Command) -> pb.Daemon:
        session = self._hub.session(node)
        if session is None:
            raise PreconditionFailed(f'the agent of node "{node}" is not connected, so it can take no fault')

        def open_message(stream_id: str) -> agent.MasterMessage:
            request = agent.OpenStream(id=stream_id, fault=command.SerializeToString())
            return agent.MasterMessage(open_stream=request)

        try:
            async with (
                asyncio.timeout(_ANSWER_SECONDS),
                aclosing(open_stream(self._hub, session, "answer", open_message)) as outputs,
            ):
                return pb.Daemon.FromString(streams.StreamOutput.FromString(await anext(outputs, b"")).data)
        except TimeoutError:
            raise PreconditionFailed(f'the agent of node "{node}" does not answer') from None

    async def tell_master(
        self, address: str | None, command: pb.Command, seconds: float = _ANSWER_SECONDS
    ) -> pb.Daemon:
        """An `address` of None is this master."""
        if address is None:
            return pb.Daemon.FromString(await self._execute_here(command.SerializeToString()))
        try:
            answer = await self._forwarding.ask_master(address, _HOLDERS, "Execute", command, seconds)
        except TimeoutError:
            raise PreconditionFailed(f"the master at {address} does not answer") from None
        return pb.Daemon.FromString(answer)


async def or_error(answer: Awaitable[pb.Daemon]) -> pb.Daemon | ApiError:
    try:
        return await answer
    except ApiError as error:
        log.debug("a daemon does not describe itself", why=error)
        return error
