"""Gives the agent a client of the cluster's API, with the node's own credentials.

The agent gets its pods and Services through its session. Storage drivers, device plugins and the kubelet's
port also need a few API calls that a kubelet makes, such as updating the CSINode object. The Node authorizer
limits those calls to the node's own objects. The client and its messages are imported at the first call.
"""

from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Tls
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.master_session import MasterSession

if TYPE_CHECKING:
    from orchestra.client import Client

_API_SECONDS = 10


class NodeApi:
    """Holds the node's API client, and replaces it when the credentials or the masters change."""

    def __init__(self, identity: NodeIdentity, session: MasterSession) -> None:
        self._identity = identity
        self._session = session
        self._client: Client | None = None
        # The addresses and the credentials with which `_client` was created.
        self._made_with: tuple[frozenset[str], Tls | None] | None = None

    async def runtime_handler(self, class_name: str) -> str:
        """Returns the handler of a RuntimeClass. Raises: ApiError."""
        client = await self.client()
        from orchestra.objects.kinds import RUNTIME_CLASS

        return (await client.get(RUNTIME_CLASS, "", class_name, timeout=_API_SECONDS)).handler

    async def client(self) -> "Client":
        """Returns the current client. Do not keep it: ask again for each call.

        Its calls raise ApiError, such as Unavailable while no master answers.
        """
        await import_in_thread("orchestra.client.client")
        from orchestra.client.client import Client
        from orchestra.client.credentials import Credentials

        tls = self._identity.tls
        # The master of the session comes first, because the node is known to reach it.
        addresses = dict.fromkeys(filter(None, (self._session.registration.master, *self._session.masters)))
        if self._client is not None and self._made_with == (frozenset(addresses), tls):
            return self._client
        credentials = Credentials() if tls is None else Credentials(tls.authorities, tls.certificate, tls.key)
        outdated = self._client
        client = Client(",".join(addresses), credentials=credentials, field_manager="kubelet")
        self._client = client
        self._made_with = frozenset(addresses), tls
        if outdated is not None:
            await outdated.close()
        return client

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()
