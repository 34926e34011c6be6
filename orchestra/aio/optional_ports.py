"""Opens and closes servers as they become wanted and unwanted, and retries those whose port is taken.

These servers offer the metrics of Kubernetes' components. Their ports are open only while a monitoring stack
is installed, and a failure to open one must not stop anything.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("metrics")

# Given HOST:PORT, returns a context during which a server listens there. Entering it raises OrchestraError if
# the server cannot listen.
OpenServer = Callable[[str], AbstractAsyncContextManager[object]]

_RETRY_MIN_MS: Final = 200
_RETRY_MAX_MS: Final = 15_000


async def serve_wanted(wanted: Callable[[], Mapping[str, OpenServer]], changed: asyncio.Event) -> None:
    """Runs the servers that `wanted` returns, by their HOST:PORT, until it is cancelled.

    The caller sets `changed` when the result of `wanted` may have changed.
    """
    servers: dict[str, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as tasks:
        while True:
            changed.clear()
            current = wanted()
            for address in servers.keys() - current.keys():
                servers.pop(address).cancel()
            for address in current.keys() - servers.keys():
                servers[address] = tasks.create_task(_serve(address, current[address]))
            await changed.wait()


async def _serve(address: str, open_server: OpenServer) -> None:
    backoff = Backoff(_RETRY_MIN_MS, _RETRY_MAX_MS)
    has_warned = False
    while True:
        try:
            async with open_server(address):
                log.info("serving metrics for a monitoring stack", listen=address)
                await asyncio.Event().wait()
        except OrchestraError as error:
            if not has_warned:
                has_warned = True
                log.warning("cannot serve metrics for a monitoring stack yet", listen=address, why=error)
        await asyncio.sleep(backoff.next_ms() / 1000)
