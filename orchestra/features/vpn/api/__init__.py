"""The gRPC service of the VPN for laptops and phones, which `vpn_v1.proto` documents.

Every master registers `VpnService`, which imports the implementation at its first call.
"""

from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver import ObjectStore
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra.security.access.filters.gate import Gate

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.features.vpn.api.handlers import VpnHandlers

VPN: Final = pb.DESCRIPTOR.services_by_name["Vpn"]


class VpnService:
    """Passes each call on to `VpnHandlers`, whose arguments it takes."""

    def __init__(
        self, gate: Gate, objects: ObjectStore, hub: Callable[[], "AgentHub | None"], forwarding: Forwarding
    ) -> None:
        self._arguments = gate, objects, hub, forwarding

    @cached_property
    def _handlers(self) -> "VpnHandlers":
        from orchestra.features.vpn.api.handlers import VpnHandlers

        return VpnHandlers(*self._arguments)

    async def AddClient(self, request: pb.AddClientRequest, context: Context) -> pb.ClientResponse:
        return await self._handlers.add_client(request)

    async def RenewClient(self, request: pb.RenewClientRequest, context: Context) -> pb.ClientResponse:
        return await self._handlers.renew_client(request)

    async def RemoveClient(
        self, request: pb.RemoveClientRequest, context: Context
    ) -> pb.RemoveClientResponse:
        return await self._handlers.remove_client(request)

    async def ListClients(self, request: pb.ListClientsRequest, context: Context) -> pb.ListClientsResponse:
        return await self._handlers.list_clients()

    async def GetGateway(self, request: pb.GetGatewayRequest, context: Context) -> pb.GatewayStatus:
        return await self._handlers.get_gateway()

    async def SetGateway(self, request: pb.SetGatewayRequest, context: Context) -> pb.GatewayStatus:
        return await self._handlers.set_gateway(request)

    async def QueryGateway(self, request: pb.QueryGatewayRequest, context: Context) -> pb.GatewayState:
        return await self._handlers.query_gateway(request.node, context)
