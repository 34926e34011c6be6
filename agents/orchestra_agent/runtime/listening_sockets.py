"""The interface through which the node agent gets the listening sockets for NodePort Services.

The agent has a userspace proxy, in the role of kube-proxy. It accepts connections on these sockets, and
forwards them to the Services' pods.

`LocalRuntime`, the agent's container runtime, implements the interface. It has the sockets opened by the
spawner, the separate process that starts the containers, which passes their file descriptors to the agent and
keeps copies. So the ports stay open while the agent restarts. `OwnSockets` works without a spawner.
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
