"""The Images service: passes each call on to the node's agent."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.pod_streams import open_stream
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import images_v1_pb2 as pb
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

IMAGES = pb.DESCRIPTOR.services_by_name["Images"]
# An order that is too large for the agent would end its session.
_REQUEST_BYTES_MAX = 1 << 20


class ImagesService:
    """Lists, pulls, removes and prunes the images of a node.

    Only the leading master has the agents' sessions, so the other masters forward each call to it.
    """

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    async def List(self, request: pb.ListRequest, context: Context) -> Any:
        return await self._unary("List", request, agent.ImageCommand(list=request), context)

    async def Remove(self, request: pb.RemoveRequest, context: Context) -> Any:
        return await self._unary("Remove", request, agent.ImageCommand(remove=request), context)

    async def Prune(self, request: pb.PruneRequest, context: Context) -> Any:
        return await self._unary("Prune", request, agent.ImageCommand(prune=request), context)

    async def Pull(self, request: pb.PullRequest, context: Context) -> AsyncGenerator[Any, None]:
        if (hub := self._agents.hub) is None:
            answers = self._forwarding.stream(
                f"/{IMAGES.full_name}/Pull", request.SerializeToString(), context
            )
        else:
            answers = self._ask(hub, request.node, agent.ImageCommand(pull=request))
        async with aclosing(answers):
            async for answer in answers:
                yield answer

    async def _unary(self, method: str, request: Any, command: agent.ImageCommand, context: Context) -> bytes:
        if (hub := self._agents.hub) is None:
            path = f"/{IMAGES.full_name}/{method}"
            return await self._forwarding.unary(path, request.SerializeToString(), context)
        async with aclosing(self._ask(hub, request.node, command)) as answers:
            return await anext(answers, b"")

    async def _ask(
        self, hub: "AgentHub", node: str, command: agent.ImageCommand
    ) -> AsyncGenerator[bytes, None]:
        if not node:
            raise BadRequest("the request names no node", kind="nodes")
        if command.ByteSize() > _REQUEST_BYTES_MAX:
            raise BadRequest("the image's name and secrets are larger than 1 MiB")
        session = hub.session(node)
        if session is None:
            await self._objects.get(NODE, "", node)
            why = f'the agent of node "{node}" is not connected'
            raise Unavailable(why, kind="nodes", name=node, not_done=hub.is_awaiting_new_leader(node))
        if not session.has_images:
            raise BadRequest(f'the agent of node "{node}" is too old for images (0.3.0): upgrade it')

        def order(id_: str) -> agent.MasterMessage:
            return agent.MasterMessage(open_stream=agent.OpenStream(id=id_, images=command))

        async with aclosing(open_stream(hub, session, "answer", order)) as outputs:
            async for output in outputs:
                yield streams.StreamOutput.FromString(output).data
