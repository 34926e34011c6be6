"""The gRPC services BackupLedger and Recovery. The leader answers, in `control`."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader, streams_on_leader
from orchestra.base.errors import Unavailable
from orchestra.informers import Informers
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.pb import recovery_v1_pb2 as recovery

if TYPE_CHECKING:
    from orchestra.features.backups.control.coverage.service import Coverage
    from orchestra.features.backups.control.enabling.switch import BackupSwitch
    from orchestra.features.backups.control.recovery.runner import RecoveryRunner
    from orchestra.features.backups.control.reporting import BackupReporter

BACKUP_LEDGER: Final = pb.DESCRIPTOR.services_by_name["BackupLedger"]
RECOVERY: Final = recovery.DESCRIPTOR.services_by_name["Recovery"]


class LedgerParts(NamedTuple):
    """The parts that answer the service, each loaded at its first use."""

    reporter: Callable[[], Awaitable["BackupReporter"]]
    switch: Callable[[], Awaitable["BackupSwitch"]]
    chooser: Callable[[], Awaitable["Coverage"]]


class _Leader(NamedTuple):
    parts: LedgerParts
    informers: Informers


class BackupLedgerService(LeaderService[_Leader]):
    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        super().__init__(BACKUP_LEDGER, forwarding)
        self._agents = agents
        # Set when the control plane is assembled.
        self.parts: LedgerParts | None = None

    def leading(self) -> _Leader | None:
        hub = self._agents.hub
        return None if hub is None or self.parts is None else _Leader(self.parts, hub.informers)

    @on_leader
    async def GetReport(self, leader: _Leader, request: pb.ReportRequest) -> pb.Report:
        return await (await leader.parts.reporter()).report(request, leader.informers)

    @on_leader
    async def BackUp(self, leader: _Leader, request: pb.BackUpRequest) -> pb.BackUpResponse:
        return await (await leader.parts.reporter()).back_up(request)

    @on_leader
    async def Enable(self, leader: _Leader, request: pb.EnableRequest) -> pb.EnableResponse:
        return await (await leader.parts.switch()).enable(request, self._ask_master)

    @on_leader
    async def ChangePassword(self, leader: _Leader, request: pb.ChangePasswordRequest) -> pb.EnableResponse:
        return await (await leader.parts.switch()).change_password(request)

    @on_leader
    async def Disable(self, leader: _Leader, request: pb.DisableRequest) -> pb.DisableResponse:
        return await (await leader.parts.switch()).disable()

    @on_leader
    async def GetPreview(self, leader: _Leader, request: pb.PreviewRequest) -> pb.Preview:
        return await (await leader.parts.chooser()).preview()

    @on_leader
    async def Choose(self, leader: _Leader, request: pb.ChooseRequest) -> pb.ChooseResponse:
        return await (await leader.parts.chooser()).choose(request, leader.informers)

    async def CheckMaster(self, request: pb.CheckMasterRequest, context: Context) -> pb.MasterCheck:
        if self.parts is None:
            raise Unavailable("this master is starting: call again", not_done=True)
        return await (await self.parts.switch()).check_master()

    async def _ask_master(self, address: str, seconds: float) -> pb.MasterCheck:
        request = pb.CheckMasterRequest()
        try:
            answer = await self.forwarding.ask_master(address, BACKUP_LEDGER, "CheckMaster", request, seconds)
        except TimeoutError:
            raise Unavailable(f"{address} does not answer") from None
        return pb.MasterCheck.FromString(answer)


_LoadRecoverer = Callable[[], Awaitable["RecoveryRunner"]]


class RecoveryService(LeaderService[_LoadRecoverer]):
    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        super().__init__(RECOVERY, forwarding)
        self._agents = agents
        # Set when the control plane is assembled.
        self.recoverer: _LoadRecoverer | None = None

    def leading(self) -> _LoadRecoverer | None:
        return None if self._agents.hub is None else self.recoverer

    @on_leader
    async def List(self, recoverer: _LoadRecoverer, request: recovery.Selection) -> recovery.Listing:
        return await (await recoverer()).list(request)

    @streams_on_leader
    async def Read(
        self, recoverer: _LoadRecoverer, request: recovery.Selection
    ) -> AsyncGenerator[recovery.Chunk, None]:
        async with aclosing((await recoverer()).read(request)) as chunks:
            async for chunk in chunks:
                yield chunk

    @on_leader
    async def Restore(self, recoverer: _LoadRecoverer, request: recovery.RestoreRequest) -> recovery.Run:
        return await (await recoverer()).restore(request)

    @on_leader
    async def GetRun(self, recoverer: _LoadRecoverer, request: recovery.RunRequest) -> recovery.Run:
        return (await recoverer()).get_run(request)

    @on_leader
    async def CancelRun(self, recoverer: _LoadRecoverer, request: recovery.RunRequest) -> recovery.Run:
        return (await recoverer()).cancel_run(request)
