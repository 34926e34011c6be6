"""The server of Orchestra's own gRPC implementation.

It implements `rpc.contract.EngineServer`. An `Acceptor` runs the TLS handshakes, and until its handshake is
done, a connection is a `PendingConnection`. Then a `ServerConnection` serves it if it is HTTP/2. If it is
HTTP/1, an `Http1Handover` passes it to aiohttp. All connections share one `ServerState`.
"""

import asyncio
import contextlib
import os
import socket
import stat
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.rpc.contract import LocalAccess, Method, Tls
from orchestra.aio.rpc.limits import (
    CALLS_MAX,
    METADATA_BYTES_MAX,
    REQUEST_BYTES_MAX,
    RESPONSE_BYTES_MAX,
    SESSION_KEEPALIVE,
    STREAMS_PER_CONNECTION_MAX,
    Keepalive,
)
from orchestra.aio.rpc.local_socket import Offer
from orchestra.aio.rpc.native.accepting import Acceptor
from orchestra.aio.rpc.native.http1.handover import Http1Handover
from orchestra.aio.rpc.native.http2.server_connection import ServerConnection
from orchestra.aio.rpc.native.server_state import ServerState
from orchestra.aio.rpc.native.sockets import bind, connections_max
from orchestra.aio.rpc.web import HttpHandler
from orchestra.base.addresses import host_and_port

_BACKLOG: Final = 1024
# The delay for acknowledging a ping that closely follows another. Some gRPC clients ping after each response,
# and immediate acknowledgments would double the system calls. It is far below any keep-alive timeout.
_PING_DELAY_SECONDS: Final = 0.1


class Http2Server:
    """Serves gRPC methods, and optionally plain HTTP requests, on one port.

    methods: the gRPC methods, by path.
    keepalive: how often to ping clients, and when to give up on them. The default is tuned for node agents.
    calls_max: the limit of concurrent calls on all connections together.
    tls: None for plain text only.
    is_guarded: whether callers must authenticate. If so, and the connection limit is reached, the server
        closes its oldest unauthenticated connection to make room for a new one.
    web: answers the requests that are not gRPC calls. Without it, the port accepts only HTTP/2.
    Raises: UsageError for certificates that cannot be used.
    """

    def __init__(
        self,
        methods: Mapping[str, Method],
        *,
        keepalive: Keepalive = SESSION_KEEPALIVE,
        calls_max: int = CALLS_MAX,
        request_bytes_max: int = REQUEST_BYTES_MAX,
        response_bytes_max: int = RESPONSE_BYTES_MAX,
        tls: Tls | None = None,
        is_guarded: bool = False,
        web: HttpHandler | None = None,
        local_access: LocalAccess | None = None,
    ) -> None:
        self._state = ServerState(
            methods,
            Http2Limits(
                streams_max=STREAMS_PER_CONNECTION_MAX,
                header_list_bytes_max=METADATA_BYTES_MAX,
                header_block_bytes_max=METADATA_BYTES_MAX,
                ping_delay_seconds=_PING_DELAY_SECONDS,
            ),
            keepalive,
            calls_max,
            request_bytes_max,
            response_bytes_max,
            web,
        )
        self._acceptor = Acceptor(
            partial(ServerConnection, self._state),
            tls,
            self._state.connections,
            connections_max=connections_max(),
            make_room=self._state.close_oldest_unauthenticated if is_guarded else None,
            make_http1=partial(Http1Handover, self._state, web) if web else None,
        )
        self._servers: list[asyncio.Server] = []
        self._local_access = local_access
        self._offer = Offer(
            int.from_bytes(os.urandom(4)), os.geteuid(), is_required=is_guarded or tls is not None
        )

    @property
    def accepted(self) -> int:
        return self._acceptor.accepted

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Listens on HOST:PORT or unix:PATH, and on the same port of `further_hosts`. Returns the port.

        Port 0 selects a free port. Raises: OSError.
        """
        loop = asyncio.get_running_loop()
        accept: Callable[[], asyncio.Protocol] = self._acceptor.accept
        if listen.startswith("unix:"):
            path = listen.removeprefix("unix:")
            with contextlib.suppress(FileNotFoundError):
                if stat.S_ISSOCK(os.stat(path).st_mode):
                    os.unlink(path)
            await self._listen_locally(port=0)
            self._servers.append(await loop.create_unix_server(accept, path, backlog=_BACKLOG))
            return 0
        sockets = await bind(*host_and_port(listen))
        port = int(sockets[0].getsockname()[1])
        await self._listen_locally(port)
        for each in sockets:
            await self.listen_on(each)
        for host in further_hosts:
            for each in await bind(host, port):
                await self.listen_on(each)
        return port

    async def _listen_locally(self, port: int) -> None:
        """Opens the local socket, if the server is to have one, and offers it from now on."""
        if self._local_access is None:
            return
        names = [self._offer.name_for_port(port)]
        if self._local_access.advertised:
            names.append(self._offer.name_for_address(self._local_access.advertised))
        sockets = [socket.socket(socket.AF_UNIX) for _ in names]
        # The first shows the random part in /proc/net/unix, so the second follows at once.
        for each, name in zip(sockets, names, strict=True):
            each.bind(name)
        loop = asyncio.get_running_loop()
        for each in sockets:
            self._servers.append(
                await loop.create_unix_server(self._acceptor.accept_local, sock=each, backlog=_BACKLOG)
            )
        self._state.offered_settings = self._offer.settings()

    async def listen_on(self, bound: socket.socket) -> None:
        """Accepts connections on an additional bound socket, which the server closes when it stops."""
        # uvloop accepts only one connection per iteration, which is too slow on a busy server. So `accept_at`
        # also schedules a callback that accepts further connections that wait at `bound`.
        accept = partial(self._acceptor.accept_at, bound)
        self._servers.append(
            await asyncio.get_running_loop().create_server(accept, sock=bound, backlog=_BACKLOG)
        )

    def renew_tls(self, tls: Tls) -> None:
        """Changes the certificates and TLS settings for new connections. Open connections continue.

        Raises: UsageError, and then keeps the old settings.
        """
        self._acceptor.renew(tls)
        if self._state.offered_settings:
            self._state.offered_settings = self._offer._replace(is_required=True).settings()

    async def stop(self, grace_seconds: float) -> None:
        """Refuses new calls, and ends the calls that still run after `grace_seconds`."""
        try:
            # asyncio creates the transport of an accepted connection one event loop iteration later, and
            # leaks the socket if the server has closed in between. This sleep lets that step finish first.
            # `sleep(0)` would not do: the loop could accept another connection just before this task resumes.
            await asyncio.sleep(0.001)
        finally:
            for server in self._servers:
                server.close()
            self._acceptor.close()
        await self._state.stop(grace_seconds)
