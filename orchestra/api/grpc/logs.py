"""The Logs service: asks the pod's agent for a log and passes it on to the caller."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.forwarding import Forwarding
from orchestra.api.grpc.pod_streams import choose_container, find_pod, open_pod_stream
from orchestra.base.errors import BadRequest
from orchestra.control.agents.hub import AgentHub
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.objects import ObjectStore

_READ = f"/{api.DESCRIPTOR.services_by_name['Logs'].full_name}/Read"


class LogsService:
    """Answered by the leading master, which has the agents' sessions; others forward to it."""

    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    async def Read(self, request: api.LogRequest, context: Context) -> AsyncGenerator[Any, None]:
        hub = self._agents.hub
        chunks = (
            self._forwarding.stream(_READ, request.SerializeToString(), context)
            if hub is None
            else self._read(hub, request)
        )
        async with aclosing(chunks) as open_chunks:
            async for chunk in open_chunks:
                yield chunk

    async def _read(self, hub: AgentHub, request: api.LogRequest) -> AsyncGenerator[Any, None]:
        pod = await find_pod(self._objects, request.namespace, request.pod)
        options = api.LogOptions()
        options.CopyFrom(request.options)
        options.container = choose_container(pod, options.container)
        _check(options)
        if (session := hub.session(pod.spec.nodeName)) is not None:
            # The node's clock stamps the log's lines.
            session.clock.translate_to_send(options)

        def order(id_: str) -> agent.MasterMessage:
            return agent.MasterMessage(
                open_log=agent.OpenLog(
                    id=id_,
                    namespace=request.namespace,
                    pod=request.pod,
                    uid=pod.metadata.uid,
                    options=options,
                )
            )

        async with aclosing(open_pod_stream(hub, pod, f'log of pod "{request.pod}"', order)) as chunks:
            async for chunk in chunks:
                yield chunk


def _check(options: api.LogOptions) -> None:
    for field in ("tail_lines", "since_seconds", "limit_bytes"):
        if options.HasField(field) and getattr(options, field) < 0:
            raise BadRequest(f"{field} must not be negative: {getattr(options, field)}")
    if options.HasField("since_seconds") and options.HasField("since_time"):
        raise BadRequest("at most one of since_seconds and since_time may be given")
