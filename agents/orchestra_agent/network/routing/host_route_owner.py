"""Chooses the node whose rules serve the machine's own connections to cluster IPs.

Several nodes may share a machine, and the rules of a node whose agent has died go stale. So the agents
compete for an abstract Unix socket, and the one that holds it routes the Service ranges to its device. The
others connect to that socket in order to learn when its holder ends.
"""

import asyncio
import contextlib
import errno
import socket

# The pause between attempts. The holder may have bound its socket without listening yet.
_RETRY_S = 0.05


async def acquire_host_route_lock(cluster: str) -> socket.socket:
    """Waits until this agent holds its cluster's claim, which lasts until the returned socket is closed."""
    name = f"\0orchestra-host-{cluster}"
    while True:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as claim:
            try:
                claim.bind(name)
                claim.listen(socket.SOMAXCONN)
                return claim.dup()
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            with contextlib.suppress(ConnectionError, BlockingIOError):
                claim.connect(name)
                await asyncio.get_running_loop().sock_recv(claim, 1)
        await asyncio.sleep(_RETRY_S)
