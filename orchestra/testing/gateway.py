"""Serves a test cluster the image cache, and connects its isolated machines to the outside.

It relays TCP connections and DNS queries in user space, so the host needs no device, route or NAT rule. The
gateway's own address stands for the host's localhost.
"""

import asyncio
import contextlib
import resource
import socket
import struct
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import spawn, spawn_restarting
from orchestra.testing.splicing import accept_forever, splice

if TYPE_CHECKING:
    from orchestra.images.cache.store import ImageCache

# Source: linux/netfilter_ipv4.h.
_SO_ORIGINAL_DST: Final = 80
_DNS_PORT: Final = 53
_DNS_SECONDS: Final = 3.0
_DNS_QUERIES_MAX: Final = 256
_CONNECT_SECONDS: Final = 30.0


def _resolvers() -> list[str]:
    """Returns the host's name servers."""
    from orchestra_agent.pod_model.spec.etc_files import parse_resolv_conf

    try:
        text = Path("/etc/resolv.conf").read_text(errors="replace")
    except FileNotFoundError:
        text = ""
    return parse_resolv_conf(text).servers or ["127.0.0.1"]


def _family_of(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


class Gateway:
    """Without `internet`, the machines reach only the host's localhost and the image cache."""

    def __init__(self, cache_secret: str, *, internet: bool) -> None:
        self._cache_secret = cache_secret
        self._internet = internet
        self._cache: ImageCache | None = None

    @contextlib.asynccontextmanager
    async def serving(
        self, cache: socket.socket | None, outbound: socket.socket | None, dns: socket.socket | None
    ) -> AsyncIterator[None]:
        """Serves the image cache, the redirected TCP connections and DNS at these sockets."""
        from orchestra.base.system.open_files_limit import raise_open_files_limit
        from orchestra_agent.runtime.spawner.linux import process_tags

        raise_open_files_limit()
        limits = resource.getrlimit(process_tags.RLIMIT_LOCKS)
        # A real master on the host must not take the test's pods for its own Unix user.
        process_tags.tag_as_relay(True)
        servers: list[tuple[socket.socket | None, Callable[[socket.socket], Coroutine[None, None, None]]]] = [
            (cache, lambda listener: accept_forever(listener, self._serve_cache)),
            (outbound, lambda listener: accept_forever(listener, self._relay)),
            (dns, self._serve_dns),
        ]
        tasks = [
            spawn_restarting(partial(serve, each), "gateway") for each, serve in servers if each is not None
        ]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            if self._cache is not None:
                await self._cache.close()
            resource.setrlimit(process_tags.RLIMIT_LOCKS, limits)

    def image_cache(self) -> "ImageCache":
        from orchestra.images.cache.store import ImageCache

        self._cache = self._cache or ImageCache()
        return self._cache

    async def _serve_cache(self, connection: socket.socket) -> None:
        from orchestra.images.cache.server import serve_connection

        await serve_connection(self.image_cache(), connection, self._cache_secret)

    async def _relay(self, connection: socket.socket) -> None:
        port, packed = struct.unpack_from(
            "!2xH4s", connection.getsockopt(socket.SOL_IP, _SO_ORIGINAL_DST, 16)
        )
        host = socket.inet_ntoa(packed)
        if host == connection.getsockname()[0]:
            host = _resolvers()[0] if port == _DNS_PORT else "127.0.0.1"
        if not self._internet and host != "127.0.0.1":
            raise ConnectionRefusedError
        with socket.socket(_family_of(host)) as upstream:
            upstream.setblocking(False)
            async with asyncio.timeout(_CONNECT_SECONDS):
                await asyncio.get_running_loop().sock_connect(upstream, (host, port))
            await splice(connection, upstream)

    async def _serve_dns(self, server: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        server.setblocking(False)
        queries: set[asyncio.Task[None]] = set()
        while True:
            query, client = await loop.sock_recvfrom(server, 65536)
            if len(queries) < _DNS_QUERIES_MAX and len(query) >= 12:
                spawn(self._answer(server, query, client), "dns query", group=queries)

    async def _answer(self, server: socket.socket, query: bytes, client: tuple[str, int]) -> None:
        loop = asyncio.get_running_loop()
        # The query with the flags of a response with the code SERVFAIL. Source: RFC 1035, 4.1.1.
        answer = query[:2] + bytes((query[2] | 0x80, 0x82)) + query[4:]
        resolvers = _resolvers() if self._internet else []
        for resolver in resolvers:
            # TimeoutError is an OSError too.
            with (
                contextlib.suppress(OSError),
                socket.socket(_family_of(resolver), socket.SOCK_DGRAM) as upstream,
            ):
                upstream.setblocking(False)
                async with asyncio.timeout(_DNS_SECONDS):
                    await loop.sock_connect(upstream, (resolver, _DNS_PORT))
                    await loop.sock_sendall(upstream, query)
                    answer = await loop.sock_recv(upstream, 65536)
                break
        # The client's machine may be off by now.
        with contextlib.suppress(OSError):
            server.sendto(answer, client)
