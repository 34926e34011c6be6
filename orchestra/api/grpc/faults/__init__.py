"""The gRPC service Faults. Followers forward each call to the leader, which imports its code at first use."""

from typing import Final

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import NotSupported
from orchestra.pb import faults_v1_pb2 as pb
from orchestra.store.objects import ObjectStore

FAULTS: Final = pb.DESCRIPTOR.services_by_name["Faults"]


class FaultsService:
    def __init__(self, objects: ObjectStore, agents: AgentsService, forwarding: Forwarding) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding

    async def _forward(self, method: str, request: Message, context: Context) -> bytes:
        path = f"/{FAULTS.full_name}/{method}"
        return await self._forwarding.unary(path, request.SerializeToString(), context)

    async def Inject(self, request: pb.InjectRequest, context: Context) -> pb.Fault | bytes:
        if self._agents.hub is None:
            return await self._forward("Inject", request, context)
        raise NotSupported("this master cannot inject faults")

    async def Undo(self, request: pb.UndoRequest, context: Context) -> pb.Fault | bytes:
        if self._agents.hub is None:
            return await self._forward("Undo", request, context)
        raise NotSupported("this master cannot undo faults")

    async def List(self, request: pb.ListRequest, context: Context) -> pb.ListResponse | bytes:
        if self._agents.hub is None:
            return await self._forward("List", request, context)
        return pb.ListResponse()

    async def StartProbe(self, request: pb.StartProbeRequest, context: Context) -> pb.Probe | bytes:
        if self._agents.hub is None:
            return await self._forward("StartProbe", request, context)
        raise NotSupported("this master cannot start probes")

    async def ReadProbe(self, request: pb.ReadProbeRequest, context: Context) -> pb.ReadProbeResponse | bytes:
        if self._agents.hub is None:
            return await self._forward("ReadProbe", request, context)
        raise NotSupported("this master cannot read probes")
