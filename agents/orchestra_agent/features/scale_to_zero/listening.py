"""Waits until a pod that was just scaled up from zero listens on its port.

A pod without a readiness probe is ready before it listens, and would refuse the held connections.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Collection
from typing import Final

from orchestra.aio.waiting import wait_until_set
from orchestra_agent.network.kernel import netns

# The shortest and the longest pause between two probes.
_PAUSE_MIN_S = 0.002
_PAUSE_MAX_S = 0.1
_CONNECT_TIMEOUT_S: Final = 0.3


async def until_listening(
    endpoints: Callable[[], Collection[tuple[str, int]]],
    sources: Collection[str] = (),
    *,
    connect_s: float = _CONNECT_TIMEOUT_S,
) -> None:
    """Probes the endpoints in rotation, until one does not refuse the connection or there are none.

    `endpoints` returns the current (host, port) pairs. A probe is a TCP connection, and `connect_s` is its
    timeout. With `sources`, the probes come from the same IP addresses as the ingress proxy's connections. It
    has at most one address for each IP family. For a family without one, the kernel chooses the source.
    """
    now = asyncio.get_running_loop().time
    started_at = now()
    tries = 0
    while current := sorted(endpoints()):
        host, port = current[tries % len(current)]
        if not await _refuses(host, port, sources, connect_s):
            return
        tries += 1
        # The pause grows with the wait: it is 5% of the time so far, within the two bounds.
        waited_s = now() - started_at
        await asyncio.sleep(min(max(waited_s / 20, _PAUSE_MIN_S), _PAUSE_MAX_S))


async def _refuses(host: str, port: int, sources: Collection[str], connect_s: float) -> bool:
    """Returns whether an endpoint refuses a connection. Any other error counts as no refusal."""
    try:
        with netns.socket_towards(host, socket.SOCK_STREAM) as probe:
            is_loopback = host.startswith("127.") or host == "::1"
            for source in sources:
                is_same_family = (":" in source) == (":" in host)
                if is_same_family and not is_loopback:
                    probe.bind((source, 0))
            result = probe.connect_ex((host, port))
            if result == errno.EINPROGRESS:
                await _wait_until_writable(probe, timeout_s=connect_s)
                # Read the result even after a timeout: a busy event loop may run the timer first, although
                # the answer came in time.
                result = probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    except (OSError, OverflowError):
        return False
    return result == errno.ECONNREFUSED


async def _wait_until_writable(probe: socket.socket, timeout_s: float) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_writer(probe.fileno(), ready.set)
    try:
        await wait_until_set(ready, timeout_s)
    finally:
        loop.remove_writer(probe.fileno())
