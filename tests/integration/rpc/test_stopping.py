"""A server that stops while clients connect."""

import asyncio
import contextlib
import gc
import socket

import pytest

from orchestra.aio.rpc.native.server import Http2Server


@pytest.mark.parametrize("turns", range(6))
async def test_a_connection_is_closed_however_far_it_was_accepted(turns: int) -> None:
    server = Http2Server({})
    port = await server.start("127.0.0.1:0")
    with socket.create_connection(("127.0.0.1", port), timeout=60) as client:
        for _ in range(turns):
            await asyncio.sleep(0)
        await server.stop(0)
        with contextlib.suppress(ConnectionResetError):
            while await asyncio.to_thread(client.recv, 1024):
                pass
    # A socket that was left open warns when it is collected, which fails the test.
    gc.collect()
