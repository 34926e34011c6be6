"""A handler lets its peer's process pause, as a master does for an agent with a slow disk."""

import asyncio
import os
import socket

import pytest

from orchestra.aio.rpc.native.channel import Http2Channel
from scripts.harness.packet_loss import drop_all_packets
from tests.integration.rpc.test_strangers import PATH, serving
from tests.integration.rpc.test_tcp_keepalive import HOUR_MS, NEVER, socket_of
from tests.waiting import until


@pytest.mark.parametrize("loses_power", [False, True])
async def test_a_paused_client_stays_until_the_limit_or_until_its_machine_dies(loses_power):
    origins = []

    async def allow_pauses(request, context):
        origin = context.origin()
        origin.pause_ms_max = HOUR_MS
        origin.keepalive = NEVER._replace(interval_ms=20, timeout_ms=20)
        origins.append(origin)
        try:
            await asyncio.Event().wait()
        finally:
            origins.clear()

    async with (
        serving(allow_pauses, NEVER._replace(interval_ms=20)) as (_, port),
        Http2Channel(f"127.0.0.1:{port}", keepalive=NEVER) as channel,
    ):
        channel.unary_unary(PATH)(b"")
        await until(lambda: origins)
        connection = await channel.get_connection()
        connection.transport.pause_reading()
        with socket.socket(fileno=os.dup(socket_of(connection).fileno())) as unread:
            # Without the allowance, the first unanswered ping would be the last.
            await until(
                lambda: unread.recv(4096, socket.MSG_PEEK).count(b"orchstra") >= 3, retry_on=BlockingIOError
            )
        if loses_power:
            drop_all_packets(socket_of(connection))
        else:
            origins[0].pause_ms_max = 1
        await until(lambda: not origins)
