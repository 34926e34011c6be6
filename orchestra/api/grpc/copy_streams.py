"""Takes CopyCommands to agents, and passes a copy's bytes from one agent's call to another's.

The bytes are in the leader's memory only, a few pieces at a time. Nodes need not reach each other.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from orchestra.api.requests.pod_streams import open_stream
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

_PIECES_MAX: Final = 4


async def run_commands(hub: "AgentHub", commands: Sequence[tuple[str, CopyCommand]]) -> CopyResult:
    """Runs one command on a node, or two commands whose nodes exchange data. Returns the first result.

    Raises: BadRequest with an agent's own error; Unavailable, TooManyRequests.
    """
    queues: list[asyncio.Queue[bytes]] = [asyncio.Queue(_PIECES_MAX) for _ in range(2)]
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(_run(hub, node, command, queues[at], queues[1 - at]))
                for at, (node, command) in enumerate(commands)
            ]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return tasks[0].result()


async def _run(
    hub: "AgentHub",
    node: str,
    command: CopyCommand,
    inbox: asyncio.Queue[bytes],
    outbox: asyncio.Queue[bytes],
) -> CopyResult:
    async def data() -> AsyncIterator[bytes]:
        while True:
            yield await inbox.get()

    async with aclosing(converse(hub, node, command, data())) as outputs:
        while isinstance(output := await anext(outputs), bytes):
            await outbox.put(output)
    return output


async def converse(
    hub: "AgentHub", node: str, command: CopyCommand, data: AsyncIterator[bytes] | None = None
) -> AsyncGenerator[bytes | CopyResult, None]:
    """Runs a command on a node with `data` as its input. Yields what it sends, and last its result.

    Raises: as `run_commands`.
    """
    session = hub.session(node)
    if session is None:
        raise Unavailable(f'the agent of node "{node}" is not connected')
    if not session.has_images:
        raise BadRequest(f'the agent of node "{node}" is too old for volumes (0.3.0): upgrade it')

    def order(id_: str) -> agent.MasterMessage:
        return agent.MasterMessage(open_stream=agent.OpenStream(id=id_, copy=command.SerializeToString()))

    async def inputs() -> AsyncIterator[bytes]:
        if data is not None:
            async for each in data:
                yield streams.StreamInput(data=each).SerializeToString()
        yield streams.StreamInput(end=True).SerializeToString()

    try:
        async with aclosing(open_stream(hub, session, "volume's data", order, inputs())) as outputs:
            async for encoded in outputs:
                output = streams.StreamOutput.FromString(encoded)
                if output.HasField("result"):
                    yield CopyResult.FromString(output.result)
                    return
                yield output.data
    except BadRequest as error:
        raise BadRequest(f'node "{node}": {error.message}') from None
    raise Unavailable(f'the agent of node "{node}" has sent no result')
