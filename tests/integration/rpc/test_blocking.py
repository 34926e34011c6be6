"""Calls on a blocking socket, against gRPC's own server and against servers that misbehave."""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, contextmanager
from threading import Thread
from types import SimpleNamespace
from typing import Any

import pytest
from google.protobuf.wrappers_pb2 import StringValue

from orchestra.aio.http2 import frames
from orchestra.aio.rpc import blocking
from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.metadata import MASTER_TIME
from orchestra.aio.rpc.server import RpcServer
from orchestra.base.errors import NotFound
from tests.integration.rpc.services import service

SERVICE = service("orchestra.test.Blocking", unary="Call")


@asynccontextmanager
async def serving(answer: Any) -> AsyncIterator[str]:
    """The address of a server with one method, `Call`."""

    async def call(request: StringValue, context: Any) -> StringValue:
        return StringValue(value=answer(request.value))

    server = RpcServer(wall_ns=lambda: 7)
    server.add(SERVICE, SimpleNamespace(Call=call))
    port = await server.start("127.0.0.1:0")
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(0)


def calls(address: str, *texts: str) -> list[str]:
    """The answers to several calls on one connection."""
    channel = BlockingChannel(address)
    try:
        answers = []
        for text in texts:
            data, trailers = channel.unary(
                f"/{SERVICE.full_name}/Call", StringValue(value=text).SerializeToString()
            )
            assert dict(trailers)[MASTER_TIME] == "7"
            answers.append(StringValue.FromString(data).value)
        return answers
    finally:
        channel.close()


async def test_several_calls_on_one_connection() -> None:
    """Also with answers larger than a frame and than HTTP/2's initial window."""
    async with serving(lambda text: text * 300_000) as address:
        answers = await asyncio.to_thread(calls, address, "a", "bcdefghij" * 2, "")
        assert answers == ["a" * 300_000, "bcdefghij" * 600_000, ""]


async def test_an_error_is_left_to_the_real_channel() -> None:
    def refuse(text: str) -> str:
        raise NotFound(f"no {text}")

    async with serving(refuse) as address:
        with pytest.raises(BlockingCallError, match="no pod"):
            await asyncio.to_thread(calls, address, "pod")


async def test_a_request_larger_than_the_first_window() -> None:
    async with serving(lambda text: str(len(text))) as address:
        assert await asyncio.to_thread(calls, address, "a" * 300_000) == ["300000"]


@contextmanager
def listening(reply: bytes | None) -> Iterator[str]:
    """The address of a server that sends fixed bytes and closes; None: it sends nothing and stays."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(65_536)
                if reply is None:
                    connection.recv(1)
                else:
                    connection.sendall(reply)

        thread = Thread(target=serve)
        thread.start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        thread.join()


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n",
        # GOAWAY.
        b"\0\0\x08\x07\0\0\0\0\0" + bytes(8),
        # Trailers whose length field is longer than the block.
        b"\0\0\x03\x01\x05\0\0\0\x01" + b"\0\x7f\xff",
        # Status 404.
        b"\0\0\x01\x01\x05\0\0\0\x01" + b"\x8d",
        # Headers that refer to a table which this end does not keep.
        b"\0\0\x01\x01\x05\0\0\0\x01" + b"\xbe",
        # grpc-status 0 without a message.
        b"\0\0\x0f\x01\x05\0\0\0\x01" + b"\0\x0bgrpc-status\x010",
    ],
)
def test_an_answer_that_is_no_grpc(reply: bytes) -> None:
    with listening(reply) as address, pytest.raises(BlockingCallError):
        calls(address, "a")


def test_a_silent_server(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocking, "ANSWER_SECONDS", 0.05)
    with listening(None) as address, pytest.raises(BlockingCallError):
        calls(address, "a")


def test_nothing_listens() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    with pytest.raises(ConnectionRefusedError):
        BlockingChannel(f"127.0.0.1:{port}")


@pytest.mark.parametrize("address", ["unix:/run/master", "127.0.0.1", ":7070", "a:b", "127.0.0.1:99999999"])
def test_an_address_for_the_real_channel(address: str) -> None:
    with pytest.raises(BlockingCallError):
        BlockingChannel(address)


STREAMING = service("orchestra.test.BlockingStream", both="Talk")


def heard(address: str, into: list[str]) -> None:
    """Appends the responses of a streaming call."""
    with closing(BlockingChannel(address)) as channel:
        for data in channel.stream(
            f"/{STREAMING.full_name}/Talk", StringValue(value="a").SerializeToString()
        ):
            into.append(StringValue.FromString(data).value)


async def test_a_stream_outlasts_silence_and_windows_and_ends_with_its_error(monkeypatch) -> None:
    monkeypatch.setattr(blocking, "CLIENT_KEEPALIVE", Keepalive(5, 60_000, without_calls=False))

    async def talk(requests: AsyncIterator[StringValue], context: Any) -> AsyncIterator[StringValue]:
        text = (await anext(aiter(requests))).value
        await asyncio.sleep(0.05)
        for _ in range(100):
            yield StringValue(value=text * 100_000)
        raise NotFound("the pod has gone")

    server, answers = RpcServer(), []
    server.add(STREAMING, SimpleNamespace(Talk=talk))
    port = await server.start("127.0.0.1:0")
    try:
        with pytest.raises(BlockingCallError, match="the pod has gone"):
            await asyncio.to_thread(heard, f"127.0.0.1:{port}", answers)
    finally:
        await server.stop(0)
    assert answers == ["a" * 100_000] * 100


def test_a_stream_ends_when_its_server_answers_no_ping(monkeypatch) -> None:
    monkeypatch.setattr(blocking, "CLIENT_KEEPALIVE", Keepalive(5, 5, without_calls=False))
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as thread:
        hearing = thread.submit(heard, f"127.0.0.1:{server.getsockname()[1]}", [])
        # The server sends its settings, and reads nothing.
        with server.accept()[0] as connection:
            connection.sendall(frames.settings({}))
            with pytest.raises(BlockingCallError, match="does not answer"):
                hearing.result()
