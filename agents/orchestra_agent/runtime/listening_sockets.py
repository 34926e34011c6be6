"""The interface through which the agent's proxy for NodePort Services gets its listening sockets.

`LocalRuntime`, the agent's container runtime, implements it with sockets of the spawner, the process that
starts the containers. The spawner outlives the agent, so its sockets stay open while the agent restarts.
`OwnSockets` is the fallback, whose sockets belong to the agent itself.
"""

import socket
from collections.abc import Collection
from typing import Protocol

BACKLOG = 1024


class SocketProvider(Protocol):
    """Creates listening sockets."""

    async def listen(self, host: str, port: int) -> socket.socket:
        """Returns a listening socket, which the caller closes. Raises: OSError."""
        ...

    async def close_others(self, places: Collection[tuple[str, int]]) -> None:
        """Stops listening everywhere but at `places`, each of which is a host and a port."""
        ...


class OwnSockets:
    """A SocketProvider whose sockets end with this process."""

    async def listen(self, host: str, port: int) -> socket.socket:
        """Opens a listening socket in this process."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family, backlog=BACKLOG)

    async def close_others(self, places: Collection[tuple[str, int]]) -> None:
        """Does nothing: the caller holds the only descriptors, and has closed them."""
