"""A master's own calls to webhooks and aggregated servers, by URL or by Service.

`resolver.py` finds where a Service leads, `dialer.py` connects there, `http_connection.py` speaks TLS and
HTTP/1.1, and `pools.py` keeps the connections. They load with the first call.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Tls
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.extension_client import ExtensionResponse, ExtensionServer, Headers

if TYPE_CHECKING:
    from orchestra.api.requests.outbound.pools import Pools


class Outbound:
    """The Transport of a master. `leader_changed` returns when another master leads."""

    def __init__(
        self,
        objects: ObjectStore,
        pod_streams: PodStreams,
        leader_changed: Callable[[], Awaitable[None]] | None,
    ) -> None:
        self._parts = objects, pod_streams, leader_changed
        self._pools: Pools | None = None
        # Returns the certificate for aggregated servers. A master with keys sets it before it serves.
        self.front_proxy: Callable[[], Tls | None] = lambda: None

    async def pools(self) -> "Pools":
        """Returns the master's connections."""
        if self._pools is None:
            module = await import_in_thread("orchestra.api.requests.outbound.pools")
            self._pools = self._pools or module.Pools(*self._parts, self.front_proxy)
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
        """Sends a request and returns its whole answer, as Transport.send says."""
        return await (await self.pools()).send(server, method, target, headers, body, seconds, limit)

    async def lines(
        self, server: ExtensionServer, target: str, headers: Headers, *, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Yields the lines of a streamed answer, as Transport.lines says."""
        async with aclosing((await self.pools()).lines(server, target, headers, seconds)) as lines:
            async for line in lines:
                yield line

    async def close(self) -> None:
        """Ends all connections."""
        if self._pools is not None:
            await self._pools.close()
