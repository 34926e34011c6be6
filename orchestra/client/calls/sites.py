"""The methods of `Client` for the WireGuard mesh between a cluster's sites.

The messages of `sites_v1.proto` are imported in the methods, so that other commands start without them.
"""

from typing import TYPE_CHECKING, Final, TypeVar

from google.protobuf.message import Message

from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection

if TYPE_CHECKING:
    from orchestra.pb import agent_v1_pb2 as agent
    from orchestra.pb import mesh_v1_pb2 as mesh
    from orchestra.pb import sites_v1_pb2 as pb

T = TypeVar("T", bound=Message)

# A master waits up to 20 seconds for the members' keys.
_INVITE_SECONDS: Final = 60.0


class SiteCalls:
    """A base class of `Client`."""

    _connection: Connection

    async def _call_sites(
        self, method: str, request: Message, response: type[T], timeout: float | None, *, write: bool
    ) -> T:
        """Calls a method. With `write`, it is not repeated if it may have been executed."""
        from orchestra.pb import sites_v1_pb2 as pb

        service = pb.DESCRIPTOR.services_by_name["Sites"]
        answer = await self._connection.unary(
            lambda endpoint: getattr(stub(endpoint.channel, service, endpoint.metadata), method),
            request,
            write=write,
            timeout=timeout,
        )
        assert isinstance(answer, response)
        return answer

    async def mesh_status(self, *, timeout: float | None = None) -> "pb.MeshStatus":
        """Returns the encryption, the sites, the members of the mesh with their paths, and the problems."""
        from orchestra.pb import sites_v1_pb2 as pb

        return await self._call_sites("Status", pb.StatusRequest(), pb.MeshStatus, timeout, write=False)

    async def set_encryption(
        self, encryption: str, *, force: bool = False, timeout: float | None = None
    ) -> str:
        """Sets which traffic between nodes is encrypted: "off", "sites" or "all". Returns the former value.

        Raises: PreconditionFailed if nodes would lose their connections, unless `force` is set.
        """
        from orchestra.pb import sites_v1_pb2 as pb

        request = pb.SetEncryptionRequest(encryption=encryption, force=force)
        answer = await self._call_sites(
            "SetEncryption", request, pb.SetEncryptionResponse, timeout, write=True
        )
        return answer.previous

    async def rotate_mesh_keys(self, *, timeout: float | None = None) -> "pb.RotateKeysResponse":
        """Makes every member of the mesh switch to its next WireGuard key."""
        from orchestra.pb import sites_v1_pb2 as pb

        request = pb.RotateKeysRequest()
        return await self._call_sites("RotateKeys", request, pb.RotateKeysResponse, timeout, write=True)

    async def invite_to_mesh(
        self,
        name: str,
        uplink: "agent.Uplink",
        *,
        site: str = "",
        ttl_seconds: int = 0,
        timeout: float | None = None,
    ) -> "mesh.Mesh":
        """Adds a machine that can reach no master yet to the mesh, and returns the mesh. It may be repeated.

        `uplink` has the machine's address and public keys. By default the masters choose the site, and the
        invitation expires after a day unless the machine registers.
        """
        from orchestra.pb import mesh_v1_pb2 as mesh
        from orchestra.pb import sites_v1_pb2 as pb

        request = pb.InviteRequest(name=name, uplink=uplink, site=site, ttl_seconds=ttl_seconds)
        return await self._call_sites("Invite", request, mesh.Mesh, timeout or _INVITE_SECONDS, write=False)

    async def revoke_mesh_invitation(self, name: str, *, timeout: float | None = None) -> None:
        """Removes an invited machine that has not registered from the mesh. Raises: NotFound."""
        from orchestra.pb import sites_v1_pb2 as pb

        request = pb.RevokeInvitationRequest(name=name)
        await self._call_sites("RevokeInvitation", request, pb.RevokeInvitationResponse, timeout, write=True)
