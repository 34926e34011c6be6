"""The client's calls about scheduled backups, which `ledger_v1.proto` documents."""

from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.rpc.services import stub
from orchestra.client.calls.recovery import RecoveryCalls
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import ledger_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.ledger_v1_pb2_grpc import BackupLedgerAsyncStub

# The leader asks all masters, and tries out the destination.
_ENABLE_SECONDS: Final = 120.0
# The nodes count files.
_PREVIEW_SECONDS: Final = 60.0


def _ledger(endpoint: Endpoint) -> "BackupLedgerAsyncStub":
    service = pb.DESCRIPTOR.services_by_name["BackupLedger"]
    return cast("BackupLedgerAsyncStub", stub(endpoint.channel, service, endpoint.metadata))


class BackupLedgerCalls(RecoveryCalls):
    """Every method may raise ApiError."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._unary = connection.unary

    async def report(self, *, with_sources: bool = False) -> pb.Report:
        """Returns the state of the backups, optionally with a list of all persistent data."""
        request = pb.ReportRequest(with_sources=with_sources)
        return await self._unary(lambda at: _ledger(at).GetReport, request, write=False, timeout=None)

    async def back_up(self, request: pb.BackUpRequest) -> pb.BackUpResponse:
        """Asks for a backup. It has ended once a report's `answered_ticket` reaches the response's ticket."""
        return await self._unary(lambda at: _ledger(at).BackUp, request, write=True, timeout=None)

    async def enable(self, setting: pb.BackupSetting | None = None) -> pb.EnableResponse:
        """Stores a setting, or resumes the stored one, and asks for a backup as `back_up` does."""
        request = pb.EnableRequest(setting=setting)
        return await self._unary(lambda at: _ledger(at).Enable, request, write=True, timeout=_ENABLE_SECONDS)

    async def change_password(self, request: pb.ChangePasswordRequest) -> pb.EnableResponse:
        """Begins to change the password of all stored backups, and asks for a backup as `back_up` does."""
        return await self._unary(
            lambda at: _ledger(at).ChangePassword, request, write=True, timeout=_ENABLE_SECONDS
        )

    async def disable(self) -> pb.DisableResponse:
        """Removes the setting, and leaves the stored backups."""
        request = pb.DisableRequest()
        return await self._unary(lambda at: _ledger(at).Disable, request, write=True, timeout=None)

    async def preview(self) -> pb.Preview:
        """Lists the data that backups would save, with its present size. It needs masters of 0.8.0."""
        request = pb.PreviewRequest()
        return await self._unary(
            lambda at: _ledger(at).GetPreview, request, write=False, timeout=_PREVIEW_SECONDS
        )

    async def choose(self, request: pb.ChooseRequest) -> pb.ChooseResponse:
        """Includes data in backups, or excludes it. It needs masters of 0.8.0."""
        return await self._unary(lambda at: _ledger(at).Choose, request, write=True, timeout=None)
