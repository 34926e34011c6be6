"""The Images gRPC service, which manages the container images on one node.

Each call is passed on as an ImageCommand, through the agent's session. The agent's encoded responses are
returned unchanged.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.objects import list_bounded_page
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
# A message that exceeds the agent's size limit would end its whole session.
_REQUEST_BYTES_MAX = 1 << 20
# In a larger cluster, the master chooses among the first nodes.
_NODES_MAX = 500
_NODES_BYTES_MAX = 8 << 20


class ImagesService:
    """Lists, pulls, removes and prunes the images of a node.

    Followers forward each call to the leader. `context` is None if the REST API calls a method.
    """

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    async def List(self, request: pb.ListRequest, context: Context | None) -> bytes:
        return await self._unary("List", request, agent.ImageCommand(list=request), context)

    async def Remove(self, request: pb.RemoveRequest, context: Context) -> bytes:
        return await self._unary("Remove", request, agent.ImageCommand(remove=request), context)

    async def Prune(self, request: pb.PruneRequest, context: Context) -> bytes:
        return await self._unary("Prune", request, agent.ImageCommand(prune=request), context)

    async def Pull(self, request: pb.PullRequest, context: Context | None) -> AsyncGenerator[bytes, None]:
        if request.policy not in ("", "Always", "IfNotPresent", "Never"):
            raise BadRequest("the policy must be Always, IfNotPresent or Never")
        if (hub := self._agents.hub) is None:
            answers = self._forwarding.stream(
                f"/{IMAGES.full_name}/Pull", request.SerializeToString(), context
            )
        elif request.namespace and not request.node:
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

    async def _unary(
        self,
        method: str,
        request: pb.ListRequest | pb.RemoveRequest | pb.PruneRequest,
        command: agent.ImageCommand,
        context: Context | None,
    ) -> bytes:
        if (hub := self._agents.hub) is None:
            path = f"/{IMAGES.full_name}/{method}"
            return await self._forwarding.unary(path, request.SerializeToString(), context)
        async with aclosing(self._run_on_agent(hub, request.node, command)) as answers:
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
