"""gRPC over the Unix sockets in the kubelet's folder: calls to a plugin, and services for plugins."""

import asyncio
import os
import socket
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from orchestra.aio.rpc.contract import Channel
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native.channel import Http2Channel

if TYPE_CHECKING:
    from google.protobuf.descriptor import ServiceDescriptor

    from orchestra.aio.rpc.server import RpcServer

# The longest path that fits into the address of a Unix socket. Source: unix(7).
_PATH_BYTES_MAX: Final = 107
_DAY_MS: Final = 86_400_000
# A gRPC server in Go closes a connection that pings it often. The kernel reports a dead local peer anyway.
NO_PINGS: Final = Keepalive(interval_ms=_DAY_MS, timeout_ms=_DAY_MS, without_calls=False, connect_ms=10_000)


class PluginConnection:
    """A channel to a plugin's socket. It connects at the first call, and again after the plugin's restart.

    Use it as `stub(connection.channel, SERVICE)`. Responses are limited to 16 MiB.
    Raises: OSError if the socket's folder is missing.
    """

    def __init__(self, path: Path) -> None:
        # A path that is too long is shortened to /proc/self/fd/N/NAME, with this descriptor of its folder.
        self._folder_fd: int | None = None
        address = str(path)
        if len(os.fsencode(path)) > _PATH_BYTES_MAX:
            self._folder_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            address = f"/proc/self/fd/{self._folder_fd}/{path.name}"
        self.channel: Channel = Http2Channel(f"unix:{address}", keepalive=NO_PINGS)

    async def close(self) -> None:
        """Cancels all calls. Safe to call twice."""
        await self.channel.close()
        if self._folder_fd is not None:
            os.close(self._folder_fd)
            self._folder_fd = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def new_server() -> "RpcServer":
    """Returns a server for plugins. Add its services, and then call `serve_on` with a listening socket."""
    from orchestra.aio.rpc.server import RpcServer

    return RpcServer(keepalive=NO_PINGS)


async def serve(listener: socket.socket, service: "ServiceDescriptor", servicer: object) -> None:
    """Serves one service on a listening socket, until it is cancelled."""
    server = new_server()
    server.add(service, servicer)
    await server.serve_on(listener)
    try:
        await asyncio.Event().wait()
    finally:
        await server.stop(0)
