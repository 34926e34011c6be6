"""The gRPC services BackupLedger and Recovery. The leader answers, in `master/backups`."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Final, Protocol

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import Unavailable
from orchestra.pb import ledger_v1_pb2 as pb
from orchestra.pb import recovery_v1_pb2 as recovery
from orchestra.store.informer import Informers

BACKUP_LEDGER: Final = pb.DESCRIPTOR.services_by_name["BackupLedger"]
RECOVERY: Final = recovery.DESCRIPTOR.services_by_name["Recovery"]

# Calls CheckMaster at an API address, with a timeout in seconds. Raises: ApiError.
AskMaster = Callable[[str, float], Awaitable[pb.MasterCheck]]


class Reporter(Protocol):
    """The leader's side of the service."""

    async def report(self, request: pb.ReportRequest, informers: Informers) -> pb.Report: ...

    async def back_up(self, request: pb.BackUpRequest) -> pb.BackUpResponse: ...


class Switch(Protocol):
    """Turns backups on and off."""

    async def enable(self, request: pb.EnableRequest, ask: AskMaster) -> pb.EnableResponse: ...

    async def change_password(self, request: pb.ChangePasswordRequest) -> pb.EnableResponse: ...

    async def disable(self) -> pb.DisableResponse: ...

    async def check_master(self) -> pb.MasterCheck: ...


class Chooser(Protocol):
    """Shows and changes what backups cover."""

    async def preview(self) -> pb.Preview: ...

    async def choose(self, request: pb.ChooseRequest, informers: Informers) -> pb.ChooseResponse: ...


class BackupLedgerService:
    """Answers on the leader, and forwards to it elsewhere."""

    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        self._agents = agents
        self._forwarding = forwarding
        # Set when the control plane is assembled.
        self.reporter: Callable[[], Awaitable[Reporter]] | None = None
        self.switch: Callable[[], Awaitable[Switch]] | None = None
        self.chooser: Callable[[], Awaitable[Chooser]] | None = None

    async def _forward(self, method: str, request: Message, context: Context | None) -> bytes:
        path = f"/{BACKUP_LEDGER.full_name}/{method}"
        return await self._forwarding.unary(path, request.SerializeToString(), context)

    async def GetReport(self, request: pb.ReportRequest, context: Context | None) -> pb.Report | bytes:
        hub = self._agents.hub
        if hub is None or self.reporter is None:
            return await self._forward("GetReport", request, context)
        return await (await self.reporter()).report(request, hub.informers)

    async def BackUp(self, request: pb.BackUpRequest, context: Context) -> pb.BackUpResponse | bytes:
        if self._agents.hub is None or self.reporter is None:
            return await self._forward("BackUp", request, context)
        return await (await self.reporter()).back_up(request)

    async def Enable(self, request: pb.EnableRequest, context: Context) -> pb.EnableResponse | bytes:
        if self._agents.hub is None or self.switch is None:
            return await self._forward("Enable", request, context)
        return await (await self.switch()).enable(request, self._ask_master)

    async def ChangePassword(
        self, request: pb.ChangePasswordRequest, context: Context
    ) -> pb.EnableResponse | bytes:
        if self._agents.hub is None or self.switch is None:
            return await self._forward("ChangePassword", request, context)
        return await (await self.switch()).change_password(request)

    async def Disable(self, request: pb.DisableRequest, context: Context) -> pb.DisableResponse | bytes:
        if self._agents.hub is None or self.switch is None:
            return await self._forward("Disable", request, context)
        return await (await self.switch()).disable()

    async def GetPreview(self, request: pb.PreviewRequest, context: Context) -> pb.Preview | bytes:
        if self._agents.hub is None or self.chooser is None:
            return await self._forward("GetPreview", request, context)
        return await (await self.chooser()).preview()

    async def Choose(self, request: pb.ChooseRequest, context: Context) -> pb.ChooseResponse | bytes:
        hub = self._agents.hub
        if hub is None or self.chooser is None:
            return await self._forward("Choose", request, context)
        return await (await self.chooser()).choose(request, hub.informers)

    async def CheckMaster(self, request: pb.CheckMasterRequest, context: Context) -> pb.MasterCheck:
        if self.switch is None:
            raise Unavailable("this master is starting: call again", not_done=True)
        return await (await self.switch()).check_master()

    async def _ask_master(self, address: str, seconds: float) -> pb.MasterCheck:
        peer = self._forwarding.to_address(address)
        try:
            async with asyncio.timeout(seconds):
                answer = await peer.unary(f"/{BACKUP_LEDGER.full_name}/CheckMaster", b"", context=None)
        except TimeoutError:
            raise Unavailable(f"{address} does not answer") from None
        finally:
            await peer.close()
        return pb.MasterCheck.FromString(answer)


class Recoverer(Protocol):
    """The leader's side of the service Recovery."""

    async def list(self, selection: recovery.Selection) -> recovery.Listing: ...

    def read(self, selection: recovery.Selection) -> AsyncGenerator[recovery.Chunk, None]: ...

    async def restore(self, request: recovery.RestoreRequest) -> recovery.Run: ...

    def get_run(self, request: recovery.RunRequest) -> recovery.Run: ...

    def cancel_run(self, request: recovery.RunRequest) -> recovery.Run: ...


class RecoveryService:
    """Answers on the leader, and forwards to it elsewhere. A REST request has no `context`."""

    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        self._agents = agents
        self._forwarding = forwarding
        # Set when the control plane is assembled.
        self.recoverer: Callable[[], Awaitable[Recoverer]] | None = None

    async def _if_leading(self) -> Recoverer | None:
        return None if self._agents.hub is None or self.recoverer is None else await self.recoverer()

    async def _forward(self, method: str, request: Message, context: Context | None) -> bytes:
        path = f"/{RECOVERY.full_name}/{method}"
        return await self._forwarding.unary(path, request.SerializeToString(), context)

    async def List(self, request: recovery.Selection, context: Context | None) -> recovery.Listing | bytes:
        leader = await self._if_leading()
        return await (leader.list(request) if leader else self._forward("List", request, context))

    async def Read(
        self, request: recovery.Selection, context: Context
    ) -> AsyncGenerator[recovery.Chunk | bytes, None]:
        chunks: AsyncGenerator[recovery.Chunk | bytes, None]
        if leader := await self._if_leading():
            chunks = leader.read(request)
        else:
            chunks = self._forwarding.stream(
                f"/{RECOVERY.full_name}/Read", request.SerializeToString(), context
            )
        async with aclosing(chunks):
            async for chunk in chunks:
                yield chunk

    async def Restore(
        self, request: recovery.RestoreRequest, context: Context | None
    ) -> recovery.Run | bytes:
        leader = await self._if_leading()
        return await (leader.restore(request) if leader else self._forward("Restore", request, context))

    async def GetRun(self, request: recovery.RunRequest, context: Context | None) -> recovery.Run | bytes:
        leader = await self._if_leading()
        return leader.get_run(request) if leader else await self._forward("GetRun", request, context)

    async def CancelRun(self, request: recovery.RunRequest, context: Context | None) -> recovery.Run | bytes:
        leader = await self._if_leading()
        return leader.cancel_run(request) if leader else await self._forward("CancelRun", request, context)
