"""Streams that the server ends while a message is being sent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any

import pytest
from google.protobuf.wrappers_pb2 import StringValue

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.server import RpcServer, end_call
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error
from orchestra.base.errors import BadRequest, Unavailable
from tests.integration.rpc.services import service
from tests.waiting import DEADLINE_SECONDS

ENDS = service("orchestra.test.Ends", download="Download", both="Both")


@pytest.fixture(autouse=True, params=[GRPCIO, HTTP2])
def engine(request: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENGINE_VARIABLE, request.param)


@asynccontextmanager
async def serving(handler: Any) -> AsyncIterator[Any]:
    """A stub of a server whose methods are both this one."""
    server = RpcServer()
    server.add(ENDS, SimpleNamespace(Download=handler, Both=handler))
    port = await server.start("127.0.0.1:0")
    try:
        async with open_channel(f"127.0.0.1:{port}") as channel:
            yield stub(channel, ENDS)
    finally:
        await server.stop(0)


@pytest.mark.parametrize("messages", [1, 2])
async def test_a_call_ended_during_a_write_gets_a_status(messages: int) -> None:
    """Also during the first message, with which grpcio would send the headers."""

    async def stream(request: StringValue, context: Any) -> AsyncIterator[StringValue]:
        task = asyncio.current_task()
        assert task is not None
        for number in range(1, messages + 1):
            if number == messages:
                # Runs after the message was passed to the engine, and before that reports that it was sent.
                asyncio.get_running_loop().call_soon(end_call, task)
            yield StringValue(value=str(number))
        await asyncio.Event().wait()

    async with serving(stream) as ends, asyncio.timeout(DEADLINE_SECONDS):
        with pytest.raises(CallError, match="dial again"):
            async for _ in ends.Download(StringValue()):
                pass


async def test_a_call_refused_during_a_clients_write_gets_an_api_error() -> None:
    async def refuse(requests: AsyncIterator[StringValue], context: Any) -> AsyncIterator[StringValue]:
        await anext(requests)
        raise BadRequest("enough")
        yield

    async with serving(refuse) as ends:
        call = ends.Both()
        with suppress(CallError):
            while True:
                await call.write(StringValue(value="x" * 100_000))
        with pytest.raises(CallError) as caught:
            await call.read()
        # With grpcio it depends on which one the C core processes first.
        assert isinstance(from_call_error(caught.value), BadRequest | Unavailable)
