"""The Images gRPC service, which manages the container images on one node.

Each call is passed on as an ImageCommand, through the agent's session.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader, streams_on_leader
from orchestra.api.requests.objects import list_bounded_page
from orchestra.api.requests.pod_streams import open_stream
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import images_v1_pb2 as pb
from orchestra.pb import streams_v1_pb2 as streams

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

IMAGES = pb.DESCRIPTOR.services_by_name["Images"]
# A message that exceeds the agent's size limit would end its whole session.
_REQUEST_BYTES_MAX = 1 << 20
# In a larger cluster, the master chooses among the first nodes.
_NODES_MAX = 500
_NODES_BYTES_MAX = 8 << 20


class ImagesService(LeaderService["AgentHub"]):
    """Lists, pulls, removes and prunes the images of a node."""

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        super().__init__(IMAGES, forwarding)
        self._objects = objects
        self._agents = agents

    def leading(self) -> "AgentHub | None":
        return self._agents.hub

    @on_leader
    async def List(self, hub: "AgentHub", request: pb.ListRequest) -> pb.ImageList:
        return pb.ImageList.FromString(await self._ask(hub, request.node, agent.ImageCommand(list=request)))

    @on_leader
    async def Remove(self, hub: "AgentHub", request: pb.RemoveRequest) -> pb.RemoveResponse:
        return pb.RemoveResponse.FromString(
            await self._ask(hub, request.node, agent.ImageCommand(remove=request))
        )

    @on_leader
    async def Prune(self, hub: "AgentHub", request: pb.PruneRequest) -> pb.ImageList:
        return pb.ImageList.FromString(await self._ask(hub, request.node, agent.ImageCommand(prune=request)))

    @streams_on_leader
    async def Pull(self, hub: "AgentHub", request: pb.PullRequest) -> AsyncGenerator[bytes, None]:
        if request.policy not in ("", "Always", "IfNotPresent", "Never"):
            raise BadRequest("the policy must be Always, IfNotPresent or Never")
        if request.namespace and not request.node:
            answers = self._pull_on_any_node(hub, request)
        else:
            answers = self._run_on_agent(hub, request.node, agent.ImageCommand(pull=request))
        async with aclosing(answers):
            async for answer in answers:
                yield answer

    async def _pull_on_any_node(
        self, hub: "AgentHub", request: pb.PullRequest
    ) -> AsyncGenerator[bytes, None]:
        await import_in_thread("orchestra.control.agents.pull_attempts")
        from orchestra.control.agents.pull_attempts import plan_pull_attempts

        page = await list_bounded_page(self._objects, NODE, "", _NODES_MAX, _NODES_BYTES_MAX)
        attempts = plan_pull_attempts(request, [NODE.message.FromString(each) for each in page.items])
        failures = {}
        for attempt in attempts:
            answers = self._run_on_agent(hub, attempt.node, agent.ImageCommand(pull=attempt))
            try:
                async with aclosing(answers):
                    async for answer in answers:
                        yield answer
                return
            except (BadRequest, Unavailable) as error:
                if attempt.policy == request.policy:
                    failures[attempt.node] = error.message
        if not failures:
            raise Unavailable("no node of the cluster is ready")
        raise BadRequest("; ".join(f"node {node}: {message}" for node, message in failures.items()))

    async def _ask(self, hub: "AgentHub", node: str, command: agent.ImageCommand) -> bytes:
        async with aclosing(self._run_on_agent(hub, node, command)) as answers:
            return await anext(answers, b"")

    async def _run_on_agent(
        self, hub: "AgentHub", node: str, command: agent.ImageCommand
    ) -> AsyncGenerator[bytes, None]:
        """Runs a command on the node's agent, and yields the agent's encoded responses."""
        if not node:
            raise BadRequest("the request names no node", kind="nodes")
        if command.ByteSize() > _REQUEST_BYTES_MAX:
            raise BadRequest("the image's name and secrets are larger than 1 MiB")
        session = hub.session(node)
        if session is None:
            # Raises NotFound, which is the better error if the node does not exist.
            await self._objects.get(NODE, "", node)
            why = f'the agent of node "{node}" is not connected'
            # While the leading master changes, even the agent of a Ready node has no session.
            is_reconnecting = hub.is_awaiting_new_leader(node)
            raise Unavailable(why, kind="nodes", name=node, not_done=is_reconnecting)

        def open_message(stream_id: str) -> agent.MasterMessage:
            return agent.MasterMessage(open_stream=agent.OpenStream(id=stream_id, images=command))

        stream = open_stream(hub, session, description="answer", make_open_message=open_message)
        async with aclosing(stream) as outputs:
            async for output in outputs:
                yield streams.StreamOutput.FromString(output).data
