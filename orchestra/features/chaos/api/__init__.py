"""The gRPC services Faults and FaultHolders, whose code is imported at first use.

Followers forward the calls that need an agent to the leader. They answer the others themselves, because a
fault may have taken the leader away.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.members import Members
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import NotSupported
from orchestra.pb import faults_v1_holders_pb2 as holders_pb
from orchestra.pb import faults_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.features.chaos.api.holders import Holders
    from orchestra.features.chaos.api.probes import ProbeCalls
    from orchestra.objects.problems.problem import Problem

FAULTS: Final = pb.DESCRIPTOR.services_by_name["Faults"]
FAULT_HOLDERS: Final = holders_pb.DESCRIPTOR.services_by_name["FaultHolders"]


async def _refuse(command: bytes) -> bytes:
    raise NotSupported("this master cannot be the target of a fault")


class FaultsService(LeaderService["AgentHub"]):
    def __init__(
        self,
        objects: ObjectStore,
        agents: AgentsService,
        forwarding: Forwarding,
        info: MasterInfo,
        members: Members | None,
    ) -> None:
        super().__init__(FAULTS, forwarding)
        self._info = info
        self._members = members
        self._objects = objects
        self._agents = agents
        # Takes an encoded Command for this master, and returns the encoded Daemon.
        self.execute_here: Callable[[bytes], Awaitable[bytes]] = _refuse
        self._loaded: Holders | None = None

    def leading(self) -> "AgentHub | None":
        return self._agents.hub

    async def _holders(self) -> "Holders":
        await import_in_thread("orchestra.features.chaos.api.holders")
        from orchestra.features.chaos.api.holders import Holders

        if self._loaded is None:
            self._loaded = Holders(self._objects.store, self._info.cluster_id, self._objects.clock)
        return self._loaded

    async def Inject(self, request: pb.InjectRequest, context: Context) -> pb.Fault | bytes:
        store = (await self._holders()).store
        if (hub := self._agents.hub) is None:
            from orchestra.features.chaos.api.holders import audit_request

            audit_request(request.id, request)
            return await self.forwarding.unary(FAULTS, "Inject", request, context)
        await import_in_thread("orchestra.features.chaos.api.injection")
        from orchestra.features.chaos.api.daemons import Daemons
        from orchestra.features.chaos.api.injection import Injection

        daemons = Daemons(hub, self.forwarding, self.execute_here)
        via = str(dict(context.invocation_metadata()).get(FORWARDED_BY, ""))
        return await Injection(store, self._info, self._members, daemons, hub, via).run(request)

    async def Get(self, request: pb.GetRequest, context: Context) -> pb.Fault:
        return await (await self._holders()).get(request.id)

    async def Undo(self, request: pb.UndoRequest, context: Context) -> pb.Fault:
        return await (await self._holders()).undo(request.id)

    async def List(self, request: pb.ListRequest, context: Context) -> pb.ListResponse:
        return pb.ListResponse(faults=await (await self._holders()).all_faults())

    async def problems(self) -> "Sequence[Problem]":
        """Returns the active faults, for the overview."""
        return await (await self._holders()).problems()

    async def Execute(self, request: holders_pb.Command, context: Context) -> bytes:
        return await self.execute_here(request.SerializeToString())

    async def Report(self, request: holders_pb.HolderReport, context: Context) -> holders_pb.HolderReply:
        return await (await self._holders()).report(request)

    @on_leader
    async def StartProbe(self, hub: "AgentHub", request: pb.StartProbeRequest) -> pb.Probe:
        return await (await self._probes(hub)).start(request)

    @on_leader
    async def ReadProbe(self, hub: "AgentHub", request: pb.ReadProbeRequest) -> pb.ReadProbeResponse:
        return await (await self._probes(hub)).read(request)

    async def _probes(self, hub: "AgentHub") -> "ProbeCalls":
        await import_in_thread("orchestra.features.chaos.api.probes")
        from orchestra.features.chaos.api.probes import ProbeCalls

        return ProbeCalls(self._objects, hub)
