"""The kernel's TCP keep-alives detect a dead machine on a connection that is hardly ever pinged."""

import asyncio
import socket

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native.channel import Http2Channel
from scripts.harness.packet_loss import drop_all_packets
from tests.integration.rpc.test_strangers import PATH, Stranger, serving
from tests.waiting import until

HOUR_MS = 3_600_000
NEVER = Keepalive(HOUR_MS, HOUR_MS, without_calls=True, connect_ms=HOUR_MS)
BY_KERNEL = NEVER._replace(interval_ms=50, timeout_ms=1500, slow_ping_interval_ms=HOUR_MS)


def socket_of(connection):
    return connection.transport.get_extra_info("socket")


def has_tcp_keepalive(connection):
    return bool(socket_of(connection).getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))


async def test_a_server_drops_a_dead_client_and_keeps_an_idle_one():
    calls = []

    async def wait_forever(request, context):
        calls.append(request)
        try:
            await asyncio.Event().wait()
        finally:
            calls.remove(request)

    async with (
        serving(wait_forever, BY_KERNEL) as (_, port),
        Http2Channel(f"127.0.0.1:{port}", keepalive=NEVER) as idle,
        Http2Channel(f"127.0.0.1:{port}", keepalive=NEVER) as dead,
    ):
        idle.unary_unary(PATH)(b"idle")
        await until(lambda: calls == [b"idle"])
        dead.unary_unary(PATH)(b"dead")
        await until(lambda: calls == [b"idle", b"dead"])
        drop_all_packets(socket_of(await dead.get_connection()))
        await until(lambda: calls == [b"idle"])


async def test_a_server_drops_a_frozen_client_whose_kernel_answers():
    keepalive = BY_KERNEL._replace(timeout_ms=50, slow_ping_interval_ms=200)
    async with serving(keepalive=keepalive) as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        Stranger(reader, writer)
        assert b"orchstra" in await reader.read(), "the connection ends after an unanswered ping"
        writer.close()


async def lose_power(request, context):
    drop_all_packets(context.origin().socket)
    await asyncio.Event().wait()


async def test_a_client_says_that_a_dead_server_has_stopped_responding():
    async with (
        serving(lose_power, NEVER) as (_, port),
        Http2Channel(f"127.0.0.1:{port}", keepalive=BY_KERNEL) as channel,
    ):
        [error] = await asyncio.gather(channel.unary_unary(PATH)(b""), return_exceptions=True)
        assert error.details == causes.STOPPED_RESPONDING


async def test_a_client_can_replace_a_dead_server_before_the_connection_is_closed():
    keepalive = BY_KERNEL._replace(timeout_ms=HOUR_MS, probe_timeout_ms_max=1000)
    async with (
        serving(lose_power, NEVER) as (_, port),
        Http2Channel(f"127.0.0.1:{port}", keepalive=keepalive) as channel,
    ):
        connection = await channel.get_connection()
        unresponsive = asyncio.create_task(connection.wait_until_unresponsive())
        # The only ping of the next hour is answered before this call.
        await channel.unary_unary("/t.T/Unknown")(b"").code()
        channel.unary_unary(PATH)(b"")
        await unresponsive
        assert channel.is_connected


async def test_the_kernel_stops_probing_when_frequent_pings_return():
    keepalive = BY_KERNEL._replace(timeout_ms=HOUR_MS, slow_ping_interval_ms=100)
    async with (
        serving(keepalive=NEVER) as (_, port),
        Http2Channel(f"127.0.0.1:{port}", keepalive=keepalive) as channel,
    ):
        connection = await channel.get_connection()
        await until(lambda: has_tcp_keepalive(connection))
        channel.set_keepalive(keepalive._replace(slow_ping_interval_ms=0))
        await until(lambda: not has_tcp_keepalive(connection))
