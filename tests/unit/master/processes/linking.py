"""Both ends of a link in the test's own process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.linked_store import REVISION_BYTES, LinkedStore, SharedRevision, StoreService
from orchestra.store.kv.contract import Store
from tests.contract.apis.memory_sockets import unix_sockets_in_memory


@asynccontextmanager
async def linked(service: object = None) -> AsyncIterator[tuple[ProcessLink, ProcessLink]]:
    """Yields the calling end, and the end with the service."""
    loop, near, far = asyncio.get_running_loop(), ProcessLink(), ProcessLink(service)
    with unix_sockets_in_memory():
        await loop.create_unix_server(lambda: far, "link", backlog=1)
        await loop.create_unix_connection(lambda: near, "link")
    try:
        yield near, far
    finally:
        near.close()
        await far.lost.wait()
        await asyncio.sleep(0)


@asynccontextmanager
async def linked_to(store: Store) -> AsyncIterator[LinkedStore]:
    """Yields the store as another process of its master has it."""
    revision = SharedRevision(bytearray(REVISION_BYTES))
    async with linked() as (near, far):
        far.service = StoreService(store, far, revision)
        yield LinkedStore(near, revision)
