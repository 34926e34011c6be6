"""A server whose callers mean no good, beside one who does."""

import asyncio
import gc
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from google.protobuf.wrappers_pb2 import StringValue

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc import headers
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.stream import DATA, GOING_AWAY, HEADERS, PONG, READY
from orchestra.aio.rpc.contract import CallError, Method
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, Keepalive
from orchestra.aio.rpc.native import sockets
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.native.http2 import server_connection
from orchestra.aio.rpc.native.server import Http2Server

PATH = "/t.T/Call"
HEAD = headers.fixed_request_block(PATH, "h", b"http", "stranger")


async def echo(request: bytes, context: Any) -> bytes:
    return request


@asynccontextmanager
async def serving(
    behave: Any = echo, keepalive: Keepalive = CLIENT_KEEPALIVE, decode: Any = None
) -> AsyncIterator[tuple[Http2Server, int]]:
    server = Http2Server({PATH: Method(PATH, behave, decode, None)}, keepalive=keepalive, calls_max=100)
    port = await server.start("127.0.0.1:0")
    try:
        async with asyncio.timeout(60):
            yield server, port
    finally:
        await server.stop(0)


class Stranger:
    """A client that sends any bytes, and understands the answers."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self.end = Http2Connection(client=True)
        self._events: list[Any] = []
        self.send(self.end.sender.take_output())

    def send(self, data: bytes) -> None:
        self._writer.write(data)

    async def flood(self, data: bytes) -> None:
        """Sends it again and again, as fast as the server reads."""
        while True:
            self.send(data)
            await self._writer.drain()

    async def hears(self, kind: int) -> Any:
        """The value of the next event of a kind; None if the server disconnects first."""
        while True:
            while self._events:
                found, _, value, _ = self._events.pop(0)
                if found == kind:
                    return value
            self.send(self.end.sender.take_output())
            data = await self._reader.read(1 << 16)
            if not data:
                return None
            self._events = self.end.receive(data, 0.0)


@asynccontextmanager
async def connected(port: int) -> AsyncIterator[Stranger]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield Stranger(reader, writer)
    finally:
        writer.close()


@pytest.mark.parametrize(
    "flood",
    [
        frames.frame(frames.PING, 0, 0, bytes(8)) * 10_000,
        frames.frame(0x42, 0, 0) * 10_000,
    ],
    ids=["pings", "unknown frames"],
)
async def test_who_floods_is_disconnected_and_nobody_else(flood: bytes) -> None:
    async with (
        serving() as (_, port),
        Http2Channel(f"127.0.0.1:{port}") as channel,
        connected(port) as stranger,
    ):
        call = channel.unary_unary(PATH)
        sending = asyncio.create_task(stranger.flood(flood))
        listening = asyncio.create_task(stranger.hears(GOING_AWAY))
        while not listening.done():
            assert await call(b"meanwhile") == b"meanwhile"
        sending.cancel()
        # The kernel may drop the server's last words when it disconnects.
        _, told = await asyncio.gather(sending, listening, return_exceptions=True)
        assert told is None or isinstance(told, OSError) or told[1] is ErrorCode.ENHANCE_YOUR_CALM
        assert await call(b"after") == b"after"


async def test_requests_without_end_leave_room_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_connection, "UNARY_SECONDS_MAX", 0.05)
    often = Keepalive(interval_ms=20, timeout_ms=20_000, without_calls=True)
    async with (
        serving(keepalive=often) as (_, port),
        Http2Channel(f"127.0.0.1:{port}") as channel,
        connected(port) as stranger,
    ):
        for _ in range(200):
            stranger.end.sender.send_headers(stranger.end.sender.open(), HEAD)
        codes = {await status(stranger) for _ in range(200)}
        assert codes == {Code.RESOURCE_EXHAUSTED, Code.DEADLINE_EXCEEDED}
        assert await channel.unary_unary(PATH)(b"hello") == b"hello"


async def status(stranger: Stranger) -> Code:
    """How the next call without a response ends."""
    return headers.Trailers((await stranger.hears(HEADERS)).fields, first=True).code


async def test_a_server_that_stops_answers_what_was_on_its_way() -> None:
    async with serving() as (server, port), connected(port) as stranger:
        await stranger.hears(READY)
        stream = stranger.end.sender.open()
        stranger.end.sender.send_headers(stream, HEAD)
        stranger.end.sender.send_data(stream, b"\0\0\0\0\x02hi", end=True)
        request = stranger.end.sender.take_output()
        stopping = asyncio.create_task(server.stop(20))
        last, code, _ = await stranger.hears(GOING_AWAY)
        assert (last, code) == (frames.STREAM_ID_MAX, ErrorCode.NO_ERROR)
        stranger.send(request)
        assert await stranger.hears(DATA) == b"\0\0\0\0\x02hi"
        await stopping


async def test_a_burst_of_requests_is_served_in_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("orchestra.aio.rpc.native.http2.base_connection._READ_BUDGET_SECONDS", 0)
    async with serving() as (_, port), connected(port) as stranger:
        sender = stranger.end.sender
        for _ in range(2000):
            stream = sender.open()
            sender.send_headers(stream, HEAD)
            sender.send_data(stream, bytes(5), end=True)
        # Read in one turn, all but 100 of them would be refused as too many calls.
        codes = []
        while len(codes) < 2000:
            fields = dict((await stranger.hears(HEADERS)).fields)
            codes += fields.get(b"grpc-status", b"").split()
        assert set(codes) == {b"0"}


async def test_connections_beyond_the_limit_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sockets, "CONNECTIONS_MAX", 1)
    async with serving() as (_, port), Http2Channel(f"127.0.0.1:{port}") as first:
        await first.connected()
        async with Http2Channel(f"127.0.0.1:{port}") as second:
            with pytest.raises(ConnectionRefusedError):
                await second.connected()
        assert await first.unary_unary(PATH)(b"still") == b"still"


async def test_a_request_that_is_no_message_gets_a_status() -> None:
    async with (
        serving(decode=StringValue.FromString) as (_, port),
        Http2Channel(f"127.0.0.1:{port}") as channel,
    ):
        with pytest.raises(CallError, match="INTERNAL: a message cannot be decoded"):
            await channel.unary_unary(PATH)(b"\xff")


async def test_a_response_that_is_no_message_fails_its_call() -> None:
    async with serving() as (_, port), Http2Channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary(PATH, None, StringValue.FromString)(b"\xff")
        for _ in range(2):
            with pytest.raises(CallError, match="INTERNAL: a message cannot be decoded"):
                await call


async def test_a_thousand_calls_that_wait_for_a_stream_end_with_their_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("orchestra.aio.rpc.native.server.STREAMS_PER_CONNECTION_MAX", 1)
    async with (
        serving(lambda *_: asyncio.Event().wait()) as (server, port),
        Http2Channel(f"127.0.0.1:{port}") as channel,
    ):
        await channel.connected()
        calls = [channel.unary_unary(PATH)(b"") for _ in range(1000)]
        await server.stop(0)
        assert {await call.code() for call in calls} == {Code.UNAVAILABLE}


async def test_each_of_several_pings_in_a_row_is_answered() -> None:
    async with serving() as (_, port), connected(port) as stranger:
        for payload in (b"1" * 8, b"2" * 8, b"3" * 8):
            stranger.end.control.ping(payload)
            assert await stranger.hears(PONG) == payload


@pytest.mark.parametrize(
    ("without_calls", "expected"), [(False, Code.OK), (True, Code.UNAVAILABLE)], ids=["a program", "an agent"]
)
async def test_only_a_program_keeps_its_call_while_it_blocks_its_event_loop(
    without_calls: bool, expected: Code
) -> None:
    begun, resumed = threading.Event(), threading.Event()

    async def slow(request: bytes, context: Any) -> bytes:
        begun.set()
        try:
            # Many times the keep-alive's timeout.
            for _ in range(50):
                await asyncio.sleep(0.02)
            return request
        finally:
            resumed.set()

    async def blocked(port: int) -> Code:
        async with Http2Channel(
            f"127.0.0.1:{port}", keepalive=Keepalive(60_000, 60_000, without_calls)
        ) as channel:
            call = channel.unary_unary(PATH)(b"")
            call.add_done_callback(lambda _: (begun.set(), resumed.set()))
            await asyncio.to_thread(begun.wait, 60)
            assert resumed.wait(60)
            return await call.code()

    async with serving(slow, Keepalive(interval_ms=50, timeout_ms=50, without_calls=True)) as (_, port):
        assert await asyncio.to_thread(asyncio.run, blocked(port)) is expected


async def test_a_channel_that_is_dropped_disconnects() -> None:
    async with serving() as (_, port):
        channel = Http2Channel(f"127.0.0.1:{port}")
        link = await channel.get_connection()
        del channel
        gc.collect()
        await asyncio.sleep(0)
        assert link.transport is None
