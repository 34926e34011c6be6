"""Elects the node whose nftables rules serve the connections from the machine's own programs to cluster IPs.

Each node of a machine has its own agent, nftables rules, and routes to the Service CIDRs. The rules of a node
whose agent has died become stale, so the connections must use the rules of a node whose agent is alive. The
agents therefore compete for a lock, which is an abstract Unix socket. The winner adds routes with a lower
metric, which the kernel prefers to those of the other nodes. The other agents connect to the socket, in order
to notice when the winner exits.
"""

import asyncio
import contextlib
import errno
import socket

# The pause between attempts. A connection fails at once if the winner has bound but does not listen yet.
_RETRY_SECONDS = 0.05


async def acquire_host_route_lock(cluster: str) -> socket.socket:
    """Waits until this agent has the lock, which it holds until the returned socket is closed.

    `cluster` distinguishes the clusters on this machine, each of which has its own lock.
    """
    name = f"\0orchestra-host-{cluster}"
    while True:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as sock:
            try:
                sock.bind(name)
                sock.listen(socket.SOMAXCONN)
                # The `with` closes the original.
                return sock.dup()
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            with contextlib.suppress(ConnectionError, BlockingIOError):
                sock.connect(name)
                # The winner never accepts or sends, so this read ends only when its socket is closed.
                await asyncio.get_running_loop().sock_recv(sock, 1)
        await asyncio.sleep(_RETRY_SECONDS)
