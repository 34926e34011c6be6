"""Serves the gRPC service SignIn, whose JOSE and CEL code is imported only at the first call."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.pb import access_v1_pb2 as pb
from orchestra.security.access.filters.gate import Gate

if TYPE_CHECKING:
    from orchestra.features.sign_in.api.service import SignInService


async def provider_identity(gate: Gate) -> str:
    """Returns a text that identifies the provider with which browsers sign in, or ""."""
    provider = await gate.sign_in.default_provider()
    return "" if provider is None else f"{provider.settings.issuer} {provider.settings.client_id}"


class SignInLoader:
    """Passes each call to a `SignInService` with the same arguments."""

    def __init__(self, gate: Gate, addresses: Callable[[], Sequence[str]]) -> None:
        self._addresses = addresses
        self._gate = gate
        self._service: SignInService | None = None

    async def _load(self) -> "SignInService":
        await import_in_thread("orchestra.features.sign_in.api.service")
        from orchestra.features.sign_in.api.service import SignInService

        self._service = self._service or SignInService(self._gate, self._addresses)
        return self._service

    async def Enable(self, request: pb.EnableSignInRequest, context: Context) -> pb.SignInStatus:
        return await (await self._load()).Enable(request)

    async def Disable(self, request: pb.SignInStatusRequest, context: Context) -> pb.SignInStatus:
        return await (await self._load()).Disable(request)

    async def Status(self, request: pb.SignInStatusRequest, context: Context) -> pb.SignInStatus:
        return await (await self._load()).Status(request)

    async def BeginLogin(self, request: pb.BeginLoginRequest, context: Context) -> pb.LoginAttempt:
        return await (await self._load()).BeginLogin(request)

    async def FinishLogin(self, request: pb.FinishLoginRequest, context: Context) -> pb.LoginTokens:
        return await (await self._load()).FinishLogin(request)

    async def Refresh(self, request: pb.RefreshRequest, context: Context) -> pb.LoginTokens:
        return await (await self._load()).Refresh(request)

    async def Logout(self, request: pb.RefreshRequest, context: Context) -> pb.LogoutResponse:
        return await (await self._load()).Logout(request)
