"""Waits until a woken pod listens. A pod without a readiness probe is ready before it does."""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Callable, Collection
from typing import Final

from orchestra_agent.network.kernel import netns

# The shortest and the longest pause between two tries of a pod that does not listen yet.
_HASTE_S = 0.002
_PAUSE_S = 0.1
_CONNECT_S: Final = 0.3


async def until_listening(
    endpoints: Callable[[], Collection[tuple[str, int]]],
    sources: Collection[str] = (),
    *,
    connect_s: float = _CONNECT_S,
) -> None:
    """Tries the endpoints in turn, from one of `sources`, until one does not refuse or none is left."""
    now = asyncio.get_running_loop().time
    begun = now()
    tries = 0
    while (found := sorted(endpoints())) and await _refuses(*found[tries % len(found)], sources, connect_s):
        tries += 1
        await asyncio.sleep(min(max((now() - begun) / 20, _HASTE_S), _PAUSE_S))


async def _refuses(host: str, port: int, sources: Collection[str], connect_s: float) -> bool:
    """Returns whether nothing listens at an endpoint. Any other trouble is left to the connection itself."""
    try:
        with netns.socket_towards(host, socket.SOCK_STREAM) as probe:
            for source in sources:
                if (":" in source) == (":" in host) and not host.startswith("127.") and host != "::1":
                    probe.bind((source, 0))
            if (result := probe.connect_ex((host, port))) == errno.EINPROGRESS:
                await _writable(probe, connect_s)
                # A busy agent may notice the time-out before an answer that came in time.
                result = probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    except (OSError, OverflowError):
        return False
    return result == errno.ECONNREFUSED


async def _writable(probe: socket.socket, seconds: float) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    loop.add_writer(probe.fileno(), ready.set)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await ready.wait()
    finally:
        loop.remove_writer(probe.fileno())
