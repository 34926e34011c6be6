"""A master's HTTPS client for webhooks and aggregated API servers, which are addressed by URL or by Service.

Its modules are not imported until the first request is sent, because many clusters have no webhooks or
aggregated servers.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Tls
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import ExtensionResponse, ExtensionServer, Headers

if TYPE_CHECKING:
    from orchestra.api.requests.outbound.pools import ConnectionPools


class Outbound:
    """Sends a master's requests to webhooks and aggregated servers, which are both "extension servers".

    pod_streams: opens tunnels to pods through the nodes' agents. Each tunnel also passes through the leader.
    leader_changed: a function that waits until another master becomes the leader. The tunnels are closed when
        it returns. Pass None to not watch for that.
    """

    def __init__(
        self,
        objects: ObjectStore,
        pod_streams: PodStreams,
        leader_changed: Callable[[], Awaitable[None]] | None,
    ) -> None:
        self._pool_arguments = objects, pod_streams, leader_changed
        self._pools: ConnectionPools | None = None
        # Returns the client certificate for aggregated servers (Kubernetes' front-proxy certificate), or None
        # if there is none. The real function is assigned at startup.
        self.front_proxy: Callable[[], Tls | None] = lambda: None

    async def pools(self) -> "ConnectionPools":
        """Returns the connection pools, and creates them at the first call."""
        if self._pools is None:
            await import_in_thread("orchestra.api.requests.outbound.pools")
            from orchestra.api.requests.outbound.pools import ConnectionPools

            self._pools = self._pools or ConnectionPools(*self._pool_arguments, self.front_proxy)
        return self._pools

    async def send(
        self,
        server: ExtensionServer,
        method: str,
        target: str,
        headers: Headers,
        body: bytes,
        *,
        seconds: float,
        limit: int,
    ) -> ExtensionResponse:
        """Sends a request for `target`, a path with a query, and returns its whole response.

        Raises: RemoteError, also after `seconds` and for a body of more than `limit` bytes.
        """
        return await (await self.pools()).send(server, method, target, headers, body, seconds, limit)

    async def lines(
        self, server: ExtensionServer, target: str, headers: Headers, *, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Makes a GET, and yields the body's lines as they arrive, for at most `seconds`.

        Raises: RemoteError.
        """
        async with aclosing((await self.pools()).lines(server, target, headers, seconds)) as lines:
            async for line in lines:
                yield line

    async def close(self) -> None:
        if self._pools is not None:
            await self._pools.close()
