"""The Streams service: exec, attach and port-forward, between a caller and the pod's agent."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Any, Final

from google.protobuf.message import DecodeError

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.services import encoded
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.forwarding import Forwarding
from orchestra.api.grpc.pod_streams import choose_container, find_pod, open_pod_stream
from orchestra.base.errors import BadRequest
from orchestra.control.agents.hub import AgentHub
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectStore

_OPEN: Final = f"/{streams.DESCRIPTOR.services_by_name['Streams'].full_name}/Open"
_SUBRESOURCES: Final = {"exec": "exec", "attach": "attach", "port": "portforward"}
_PORT_MAX: Final = 65535


class StreamsService:
    """Answered by the leading master, which has the agents' sessions; others forward to it."""

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    @encoded
    async def Open(self, requests: Any, context: Context) -> AsyncGenerator[Any, None]:
        first = await anext(requests, b"")
        request = _request_in(first)
        subresource = _SUBRESOURCES[str(request.WhichOneof("what"))]
        await CALLER.get().require(
            Attributes("create", "", "pods", request.namespace, request.pod, subresource)
        )
        hub = self._agents.hub
        if hub is None:
            outputs = self._forwarding.both(_OPEN, _after(first, requests), context)
        else:
            outputs = self._open(hub, request, requests)
        async with aclosing(outputs) as open_outputs:
            async for message in open_outputs:
                yield message

    async def _open(
        self, hub: AgentHub, request: streams.StreamRequest, inputs: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        pod = await find_pod(self._objects, request.namespace, request.pod)
        what = _complete(request, pod)

        def order(id_: str) -> agent.MasterMessage:
            return agent.MasterMessage(
                open_stream=agent.OpenStream(id=id_, uid=pod.metadata.uid, request=request)
            )

        async with aclosing(open_pod_stream(hub, pod, what, order, inputs)) as outputs:
            async for message in outputs:
                yield message


async def _after(first: bytes, others: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for message in others:
        yield message


def _request_in(message: bytes) -> streams.StreamRequest:
    try:
        first = streams.StreamInput.FromString(message)
    except DecodeError:
        raise BadRequest("the first message is no StreamInput") from None
    if not first.HasField("open") or first.open.WhichOneof("what") is None:
        raise BadRequest("the first message has to say what to open: exec, attach or port")
    return first.open


def _complete(request: streams.StreamRequest, pod: ApiObject) -> str:
    """Checks the request and fills in the container. Returns what to call the stream in errors.

    Raises: BadRequest.
    """
    name = pod.metadata.name
    if request.HasField("port"):
        port = request.port.port
        if not 0 < port <= _PORT_MAX:
            raise BadRequest(f"{port} is no port: 1 to {_PORT_MAX}")
        return f'port {port} of pod "{name}"'
    if pod.status.phase in FINISHED and not request.attach.from_start:
        raise BadRequest(
            f"cannot exec into a container in a completed pod; current phase is {pod.status.phase}",
            kind="pods",
            name=name,
        )
    request.container = choose_container(pod, request.container)
    if request.HasField("exec") and not request.exec.command:
        raise BadRequest("the request has no command to run")
    return f'output of pod "{name}"'
