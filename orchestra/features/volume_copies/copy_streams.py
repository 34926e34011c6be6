"""Runs commands that copy a PersistentVolume's data (CopyCommands) on agents. Only the leader can send them.

For a copy between two nodes, the leader passes the data from one agent's stream to the other's, so the nodes
need not reach each other. Only a few chunks are in its memory at a time.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from orchestra.api.requests.pod_streams import open_stream, session_of_node
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.base.versions import release_of
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import DATA_FOLDER
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

# The most chunks that are buffered in each direction between two nodes.
_CHUNKS_MAX: Final = 4


async def run_commands(hub: "AgentHub", commands: Sequence[tuple[str, CopyCommand]]) -> CopyResult:
    """Runs one command, or two commands that exchange data. Returns the result of the first command.

    `commands` has pairs of a node's name and its command. With two, each one's output is the other's input.
    Raises: BadRequest with an agent's own error message; Unavailable, TooManyRequests.
    """
    queues: list[asyncio.Queue[bytes]] = [asyncio.Queue(_CHUNKS_MAX) for _ in range(2)]
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(_run_with_queues(hub, node, command, queues[index], queues[1 - index]))
                for index, (node, command) in enumerate(commands)
            ]
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return tasks[0].result()


async def current_node(hub: "AgentHub", objects: ObjectStore, name: str) -> str:
    """Returns the name of a connected node that knows the commands of 0.8.0. Raises: ApiError."""
    session_of_node(hub, name)
    if release_of((await objects.get(NODE, "", name)).status.nodeInfo.kubeletVersion) < (0, 8):
        raise BadRequest(f'the agent of node "{name}" is too old for this: upgrade it')
    return name


async def run_with_claims_limit(
    hub: "AgentHub", objects: ObjectStore, commands: Sequence[tuple[str, CopyCommand]]
) -> CopyResult:
    """Works like `run_commands`, and pauses pods for no longer than their claim allows."""
    from orchestra.objects.volumes.backups import settings_of
    from orchestra.objects.volumes.pauses import max_pause_seconds

    for _, command in commands:
        if command.source != DATA_FOLDER or not command.target:
            continue
        # A volume without a claim has no pods.
        with suppress(NotFound):
            reference = (await objects.get(PERSISTENT_VOLUME, "", command.volume)).spec.claimRef
            if reference.name:
                claim = await objects.get(PERSISTENT_VOLUME_CLAIM, reference.namespace, reference.name)
                command.MergeFrom(
                    CopyCommand(max_pause_seconds=max_pause_seconds(settings_of(claim.metadata)))
                )
    return await run_commands(hub, commands)


async def _run_with_queues(
    hub: "AgentHub",
    node: str,
    command: CopyCommand,
    inbox: asyncio.Queue[bytes],
    outbox: asyncio.Queue[bytes],
) -> CopyResult:
    async def data() -> AsyncIterator[bytes]:
        while True:
            yield await inbox.get()

    async with aclosing(stream_command(hub, node, command, data())) as outputs:
        output = await anext(outputs)
        while isinstance(output, bytes):
            await outbox.put(output)
            output = await anext(outputs)
    return output


async def stream_command(
    hub: "AgentHub", node: str, command: CopyCommand, data: AsyncIterator[bytes] | None = None
) -> AsyncGenerator[bytes | CopyResult, None]:
    """Runs a command on a node, with `data` as its input. Yields the output's chunks, and then the result.

    It raises like `run_commands`.
    """
    session = hub.session(node)
    if session is None:
        raise Unavailable(f'the agent of node "{node}" is not connected')

    def make_open_message(stream_id: str) -> agent.MasterMessage:
        return agent.MasterMessage(
            open_stream=agent.OpenStream(id=stream_id, copy=command.SerializeToString())
        )

    async def inputs() -> AsyncIterator[bytes]:
        if data is not None:
            async for each in data:
                yield streams.StreamInput(data=each).SerializeToString()
        yield streams.StreamInput(end=True).SerializeToString()

    outputs = open_stream(
        hub, session, description="volume's data", make_open_message=make_open_message, inputs=inputs()
    )
    try:
        async with aclosing(outputs):
            async for encoded in outputs:
                output = streams.StreamOutput.FromString(encoded)
                if output.HasField("result"):
                    yield CopyResult.FromString(output.result)
                    return
                yield output.data
    except BadRequest as error:
        raise BadRequest(f'node "{node}": {error.message}') from None
    raise Unavailable(f'the agent of node "{node}" has sent no result')
