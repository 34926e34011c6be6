"""The client's calls to the service of the VPN for laptops and phones, which `vpn_v1.proto` documents.

It is imported at the first use of `Client.vpn`, which keeps `Client` fast to import.
"""

from typing import TYPE_CHECKING, cast

from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import vpn_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.vpn_v1_pb2_grpc import VpnAsyncStub

# A change waits for the gateway's agent, for which the usual timeout is too short.
_CHANGE_SECONDS = 60.0


def _vpn(endpoint: Endpoint) -> "VpnAsyncStub":
    service = pb.DESCRIPTOR.services_by_name["Vpn"]
    return cast("VpnAsyncStub", stub(endpoint.channel, service, endpoint.metadata))


class VpnCalls:
    """Manages the VPN's clients and its gateway. Every method may raise ApiError."""

    def __init__(self, connection: Connection) -> None:
        self._unary = connection.unary

    async def add(self, name: str, public_key: bytes, ownership: pb.Ownership) -> pb.ClientResponse:
        """Adds a client with this WireGuard public key, and returns the values for its configuration."""
        request = pb.AddClientRequest(name=name, public_key=public_key, ownership=ownership)
        return await self._unary(lambda at: _vpn(at).AddClient, request, write=True, timeout=_CHANGE_SECONDS)

    async def renew(self, name: str, ownership: pb.Ownership) -> pb.ClientResponse:
        """Stores a client's expiry and its owner's groups again."""
        request = pb.RenewClientRequest(name=name, ownership=ownership)
        return await self._unary(
            lambda at: _vpn(at).RenewClient, request, write=True, timeout=_CHANGE_SECONDS
        )

    async def remove(self, name: str, owner: str = "") -> pb.RemoveClientResponse:
        """Removes a client. An empty `owner` stands for the caller."""
        request = pb.RemoveClientRequest(name=name, owner=owner)
        return await self._unary(
            lambda at: _vpn(at).RemoveClient, request, write=True, timeout=_CHANGE_SECONDS
        )

    async def list(self) -> pb.ListClientsResponse:
        """Returns the clients that the caller may see."""
        return await self._unary(lambda at: _vpn(at).ListClients, pb.ListClientsRequest(), write=False)

    async def gateway(self) -> pb.GatewayStatus:
        """Returns the gateway's settings and state."""
        return await self._unary(lambda at: _vpn(at).GetGateway, pb.GetGatewayRequest(), write=False)

    async def set_gateway(self, request: pb.SetGatewayRequest) -> pb.GatewayStatus:
        """Changes the settings of the gateway that are set in the request."""
        return await self._unary(lambda at: _vpn(at).SetGateway, request, write=True, timeout=_CHANGE_SECONDS)
