"""The gRPC service Sites, which shows and administers the WireGuard mesh between a cluster's sites.

Followers forward each call to the leader. The implementation is imported at the first call, because most
clusters have no mesh. `context` is None if the dashboard calls a method.
"""

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.pb import sites_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

SITES = pb.DESCRIPTOR.services_by_name["Sites"]
# The right to read the status, which has the nodes' names and addresses.
READ_MESH = Attributes("list", "", "nodes")


class SitesService:
    """Implements the service. Each method returns its encoded response."""

    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        self._agents = agents
        self._forwarding = forwarding

    async def _forward(self, method: str, request: Message, context: Context | None) -> bytes:
        return await self._forwarding.unary(
            f"/{SITES.full_name}/{method}", request.SerializeToString(), context
        )

    async def Status(self, request: pb.StatusRequest, context: Context | None) -> bytes:
        if (hub := self._agents.hub) is None:
            return await self._forward("Status", request, context)
        from orchestra.control.agents.mesh.administration import status

        return (await status(hub.sites, hub.usage_queries)).SerializeToString()

    async def SetEncryption(self, request: pb.SetEncryptionRequest, context: Context) -> bytes:
        if (hub := self._agents.hub) is None:
            return await self._forward("SetEncryption", request, context)
        from orchestra.control.agents.mesh.administration import set_encryption

        return (await set_encryption(hub.sites, request)).SerializeToString()

    async def RotateKeys(self, request: pb.RotateKeysRequest, context: Context) -> bytes:
        if (hub := self._agents.hub) is None:
            return await self._forward("RotateKeys", request, context)
        from orchestra.control.agents.mesh.administration import rotate_keys

        return (await rotate_keys(hub.sites)).SerializeToString()

    async def Invite(self, request: pb.InviteRequest, context: Context) -> bytes:
        if (hub := self._agents.hub) is None:
            return await self._forward("Invite", request, context)
        from orchestra.control.agents.mesh.administration import invite

        return (await invite(hub.sites, request)).SerializeToString()

    async def RevokeInvitation(self, request: pb.RevokeInvitationRequest, context: Context) -> bytes:
        if (hub := self._agents.hub) is None:
            return await self._forward("RevokeInvitation", request, context)
        from orchestra.control.agents.mesh.administration import revoke_invitation

        await revoke_invitation(hub.sites, request.name)
        return pb.RevokeInvitationResponse().SerializeToString()
