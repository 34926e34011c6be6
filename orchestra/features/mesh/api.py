"""The gRPC service Sites, which shows and administers the WireGuard mesh between a cluster's sites.

Followers forward each call to the leader. The implementation is imported at the first call, because most
clusters have no mesh.
"""

from typing import TYPE_CHECKING

from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader
from orchestra.pb import sites_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.features.mesh.control.assigner import SiteAssigner
    from orchestra.pb.mesh_v1_pb2 import Mesh

SITES = pb.DESCRIPTOR.services_by_name["Sites"]


def _assigner(hub: "AgentHub") -> "SiteAssigner":
    from orchestra.features.mesh.control.assigner import assigner_of

    return assigner_of(hub)


class SitesService(LeaderService["AgentHub"]):
    def __init__(self, agents: AgentsService, forwarding: Forwarding) -> None:
        super().__init__(SITES, forwarding)
        self._agents = agents

    def leading(self) -> "AgentHub | None":
        return self._agents.hub

    @on_leader
    async def Status(self, hub: "AgentHub", request: pb.StatusRequest) -> pb.MeshStatus:
        from orchestra.features.mesh.control.administration import status

        return await status(_assigner(hub), hub.usage_queries)

    @on_leader
    async def SetEncryption(
        self, hub: "AgentHub", request: pb.SetEncryptionRequest
    ) -> pb.SetEncryptionResponse:
        from orchestra.features.mesh.control.administration import set_encryption

        return await set_encryption(_assigner(hub), request)

    @on_leader
    async def RotateKeys(self, hub: "AgentHub", request: pb.RotateKeysRequest) -> pb.RotateKeysResponse:
        from orchestra.features.mesh.control.administration import rotate_keys

        return await rotate_keys(_assigner(hub))

    @on_leader
    async def Invite(self, hub: "AgentHub", request: pb.InviteRequest) -> "Mesh":
        from orchestra.features.mesh.control.administration import invite

        return await invite(_assigner(hub), request)

    @on_leader
    async def RevokeInvitation(
        self, hub: "AgentHub", request: pb.RevokeInvitationRequest
    ) -> pb.RevokeInvitationResponse:
        from orchestra.features.mesh.control.administration import revoke_invitation

        await revoke_invitation(_assigner(hub), request.name)
        return pb.RevokeInvitationResponse()
