"""The gRPC service BackupLedger. The leader answers, in `master/backups/reporting.py`."""

from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.store.informer import Informers

BACKUP_LEDGER: Final = pb.DESCRIPTOR.services_by_name["BackupLedger"]


class Reporter(Protocol):
    """The leader's side of the service."""

    async def report(self, request: pb.ReportRequest, informers: Informers) -> pb.Report: ...

    async def back_up(self, request: pb.BackUpRequest) -> pb.BackUpResponse: ...


class BackupLedgerService:
    """Answers on the leader, and forwards to it elsewhere."""

    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        self._agents = agents
        self._forwarding = forwarding
        # Set when the control plane is assembled.
        self.reporter: Callable[[], Awaitable[Reporter]] | None = None

    async def _forward(self, method: str, request: Message, context: Context) -> bytes:
        path = f"/{BACKUP_LEDGER.full_name}/{method}"
        return await self._forwarding.unary(path, request.SerializeToString(), context)

    async def GetReport(self, request: pb.ReportRequest, context: Context) -> pb.Report | bytes:
        hub = self._agents.hub
        if hub is None or self.reporter is None:
            return await self._forward("GetReport", request, context)
        return await (await self.reporter()).report(request, hub.informers)

    async def BackUp(self, request: pb.BackUpRequest, context: Context) -> pb.BackUpResponse | bytes:
        if self._agents.hub is None or self.reporter is None:
            return await self._forward("BackUp", request, context)
        return await (await self.reporter()).back_up(request)
