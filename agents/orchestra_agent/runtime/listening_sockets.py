"""The interface through which the agent's userspace proxy gets the listening sockets for NodePort Services.

`LocalRuntime` has the sockets opened by the spawner, which keeps copies, so each new netd gets the same
sockets. `OwnSockets` works without a spawner.
"""

import socket
from collections.abc import Collection
from typing import Protocol

from orchestra_agent.runtime.spawner.server import node_port_sockets

BACKLOG = node_port_sockets.BACKLOG


class SocketProvider(Protocol):
    """Creates listening sockets."""

    async def listen(self, host: str, port: int, protocol: str) -> socket.socket:
        """Returns a listening TCP socket or a bound UDP socket, which the caller closes. Raises: OSError."""
        ...

    async def close_others(self, places: Collection[tuple[str, int, str]]) -> None:
        """Closes the provider's own copies of its sockets, except those with these arguments of `listen`."""
        ...


class OwnSockets:
    """A SocketProvider whose sockets end with this process."""

    def __init__(self, *, reuse_port: bool = False) -> None:
        self._reuse_port = reuse_port

    async def listen(self, host: str, port: int, protocol: str) -> socket.socket:
        return socket.socket(fileno=node_port_sockets.bind(host, port, protocol, reuse_port=self._reuse_port))

    async def close_others(self, places: Collection[tuple[str, int, str]]) -> None:
        """Does nothing: this class keeps no copy of a socket, so listening ends when the caller closes it."""
