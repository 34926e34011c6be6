"""The interface through which the agent's userspace proxy gets the listening sockets for NodePort Services.

`LocalRuntime` has the sockets opened by the spawner, which keeps copies, so the ports stay open while the
agent restarts. `OwnSockets` works without a spawner.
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
        """Closes the provider's own copies of its sockets, except at the (host, port) pairs in `places`."""
        ...


class OwnSockets:
    """A SocketProvider whose sockets end with this process."""

    async def listen(self, host: str, port: int) -> socket.socket:
        """Opens a listening socket in this process."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family, backlog=BACKLOG)

    async def close_others(self, places: Collection[tuple[str, int]]) -> None:
        """Does nothing: this class keeps no copy of a socket, so listening ends when the caller closes it."""
