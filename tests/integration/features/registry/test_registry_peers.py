"""A master that stops in the middle of a transfer between masters."""

import asyncio
import gc
import itertools

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from orchestra.base.errors import Unavailable
from orchestra.features.registry.api.disk import RegistryDisk
from orchestra.features.registry.api.peers import MASTER_NAME_HEADER, PeerTransfer
from orchestra.images.oci.digests import digest_of


async def test_a_transfer_closes_its_sessions_whenever_it_is_cancelled(tmp_path):
    async def greet(request):
        # All addresses lead to the asking master itself, so the transfer ends after the greetings.
        return web.Response(headers={MASTER_NAME_HEADER: "m1"})

    async with RawTestServer(greet) as server:
        for turns in itertools.count():
            peers = PeerTransfer(
                RegistryDisk(tmp_path), "m1", [f"127.0.0.1:{server.port}"] * 3, lambda _: None
            )
            fetch = asyncio.create_task(peers.fetch(digest_of(b""), 0))
            for _ in range(turns):
                await asyncio.sleep(0)
            fetch.cancel()
            await asyncio.wait([fetch])
            if not fetch.cancelled():
                break
    assert isinstance(fetch.exception(), Unavailable)
    # A session that was left open warns when it is collected, which fails the test.
    gc.collect()
