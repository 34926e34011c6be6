"""gRPC's public interoperability cases, in both directions against grpc-go and grpcio."""

import asyncio
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from orchestra.aio.rpc.contract import Channel, Code
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2, new_channel, new_server
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, REQUEST_BYTES_MAX
from tests.integration.cuttable import Cuttable
from tests.integration.installed_tools import program
from tests.integration.interop import (
    CASES,
    COMPRESSED_REQUESTS,
    COMPRESSED_RESPONSES,
    METHODS,
    Stub,
    error_of,
    pb,
)
from tests.waiting import DEADLINE_SECONDS

GRPC_GO = "grpc-go"
# Of a call whose messages are compressed, in one direction: tens of thousands of zeros.
COMPRESSED_BYTES_MAX = 10_000


@asynccontextmanager
async def serving(engine: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    """Runs the service; yields its address."""
    if engine == GRPC_GO:
        process = await asyncio.create_subprocess_exec(program("interop"), "serve", stdin=PIPE, stdout=PIPE)
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            yield f"127.0.0.1:{int(await process.stdout.readline())}"
        finally:
            process.stdin.close()
            await process.wait()
        return
    monkeypatch.setenv(ENGINE_VARIABLE, engine)
    server = new_server(
        METHODS,
        keepalive=CLIENT_KEEPALIVE,
        calls_max=100,
        request_bytes_max=REQUEST_BYTES_MAX,
        response_bytes_max=REQUEST_BYTES_MAX,
    )
    port = await server.start("127.0.0.1:0")
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(0)


@pytest.fixture(params=[(HTTP2, HTTP2), (HTTP2, GRPC_GO), (HTTP2, GRPCIO), (GRPCIO, HTTP2)], ids="-to-".join)
async def way(request: Any, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Channel, Cuttable]]:
    """A channel to a server of another engine, and what measures it."""
    caller, server = request.param
    async with serving(server, monkeypatch) as address, Cuttable(address) as between:
        monkeypatch.setenv(ENGINE_VARIABLE, caller)
        limits = {"keepalive": CLIENT_KEEPALIVE, "request_bytes_max": REQUEST_BYTES_MAX}
        async with new_channel(between.address, **limits) as channel, asyncio.timeout(DEADLINE_SECONDS):
            yield channel, between


async def test_all_cases(way: tuple[Channel, Cuttable]) -> None:
    channel, _ = way
    for case in CASES.values():
        await case(Stub(channel))
    unknown = channel.unary_unary(
        "/grpc.testing.UnimplementedService/UnimplementedCall",
        pb.Empty.SerializeToString,
        pb.Empty.FromString,
    )
    assert (await error_of(unknown(pb.Empty())))[0] is Code.UNIMPLEMENTED


async def test_compressed_messages(way: tuple[Channel, Cuttable]) -> None:
    channel, between = way
    for case in COMPRESSED_REQUESTS:
        before = between.sent
        await case(Stub(channel))
        assert between.sent - before < COMPRESSED_BYTES_MAX
    for case in COMPRESSED_RESPONSES:
        before = between.received
        await case(Stub(channel))
        assert between.received - before < COMPRESSED_BYTES_MAX


async def test_all_cases_from_grpc_go(monkeypatch: pytest.MonkeyPatch) -> None:
    names = [*CASES, "unimplemented_service", "client_compressed_unary", "client_compressed_streaming"]
    async with serving(HTTP2, monkeypatch) as address, asyncio.timeout(DEADLINE_SECONDS):
        process = await asyncio.create_subprocess_exec(
            program("interop"), "call", address, *names, stdout=PIPE, stderr=PIPE
        )
        passed, errors = await process.communicate()
    assert (passed.decode().split(), errors.decode()) == (names, "")
