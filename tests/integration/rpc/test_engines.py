"""What a call is to its handler and its caller, with each engine at each end."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
from google.protobuf.wrappers_pb2 import StringValue

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import EOF, CallError, Channel, Code, Method
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2, new_channel, new_server
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE
from orchestra.base.errors import UsageError
from tests.waiting import DEADLINE_SECONDS

ENGINES = (GRPCIO, HTTP2)
PAIRS = [(caller, server) for caller in ENGINES for server in ENGINES]


class Rig:
    """A server with one method for each kind of call, whose handlers tests define."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, caller: str, server: str) -> None:
        self._choose = lambda name: monkeypatch.setenv(ENGINE_VARIABLE, name)
        self._caller, self._server = caller, server

    @asynccontextmanager
    async def serving(
        self, behave: Callable[..., Any], kind: str = "unary_unary", *, called: str = "/t.T/Call"
    ) -> AsyncIterator[Any]:
        """What begins calls of the method."""
        requests, responses = (part == "stream" for part in kind.split("_"))
        codec = StringValue.FromString, StringValue.SerializeToString
        method = Method("/t.T/Call", behave, *codec, requests, responses)
        self._choose(self._server)
        server = new_server(
            {method.path: method},
            keepalive=CLIENT_KEEPALIVE,
            calls_max=100,
            request_bytes_max=1 << 20,
            response_bytes_max=1 << 20,
        )
        port = await server.start("127.0.0.1:0")
        try:
            async with self.channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(DEADLINE_SECONDS):
                yield getattr(channel, kind)(called, codec[1], codec[0])
        finally:
            await server.stop(0)

    def channel(self, target: str) -> Channel:
        self._choose(self._caller)
        return new_channel(target, keepalive=CLIENT_KEEPALIVE, request_bytes_max=1 << 20)


@pytest.fixture(params=PAIRS, ids="-to-".join)
def rig(monkeypatch: pytest.MonkeyPatch, request: Any) -> Rig:
    return Rig(monkeypatch, *request.param)


def text(value: str) -> StringValue:
    return StringValue(value=value)


async def never(request: Any, context: Any) -> StringValue:
    await asyncio.Event().wait()
    return text("")


async def test_a_unary_call_with_metadata_both_ways(rig: Rig) -> None:
    async def greet(request: StringValue, context: Any) -> StringValue:
        sent = dict(context.invocation_metadata())
        # grpcio rounds it up.
        assert 5 < context.time_remaining() < 21
        assert context.peer().startswith("127.0.0.1:")
        await context.send_initial_metadata((("early", "é".encode().hex()),))
        context.set_trailing_metadata((("late-bin", sent["raw-bin"]), ("late", sent["plain"])))
        return text(f"hello {request.value}")

    async with rig.serving(greet) as begin:
        call = begin(text("you"), timeout=20, metadata=(("raw-bin", b"\0\xff"), ("plain", "x")))
        assert await call == text("hello you")
        assert dict(await call.initial_metadata())["early"] == "c3a9"
        assert dict(await call.trailing_metadata()) == {"late-bin": b"\0\xff", "late": "x"}
        assert await call.code() is Code.OK
        assert call.done()
        assert not call.cancel()


async def test_a_call_without_a_deadline(rig: Rig) -> None:
    async def left(request: StringValue, context: Any) -> StringValue:
        return text(repr(context.time_remaining()))

    async with rig.serving(left) as begin:
        assert await begin(text("")) == text("None")


async def test_encoded_messages_are_sent_as_they_are(rig: Rig) -> None:
    async def encoded(request: StringValue, context: Any) -> bytes:
        return request.SerializeToString()

    async with rig.serving(encoded) as begin:
        assert await begin(text("as it is")) == text("as it is")


async def test_an_aborted_call_has_a_status(rig: Rig) -> None:
    async def refuse(request: StringValue, context: Any) -> None:
        await context.abort(Code.FAILED_PRECONDITION, "größer: 100 %", (("why-bin", b"\1"),))

    async with rig.serving(refuse) as begin:
        with pytest.raises(CallError) as caught:
            await begin(text(""))
    error = caught.value
    assert (error.code, error.details, error.sent) == (Code.FAILED_PRECONDITION, "größer: 100 %", True)
    assert dict(error.trailing_metadata) == {"why-bin": b"\1"}


async def test_a_stream_of_responses_then_an_error(rig: Rig) -> None:
    async def count(request: StringValue, context: Any) -> None:
        for number in range(3):
            await context.write(text(str(number)))
        if request.value:
            await context.abort(Code.DATA_LOSS, request.value)

    async with rig.serving(count, "unary_stream") as begin:
        assert [message.value async for message in begin(text(""))] == ["0", "1", "2"]
        call = begin(text("the rest is gone"))
        assert [(await call.read()).value for _ in range(3)] == ["0", "1", "2"]
        for _ in range(2):
            with pytest.raises(CallError, match="the rest is gone") as caught:
                await call.read()
            assert caught.value.code is Code.DATA_LOSS


async def test_a_stream_of_requests_from_an_iterator(rig: Rig) -> None:
    async def join(requests: AsyncIterator[StringValue], context: Any) -> StringValue:
        return text("".join([request.value async for request in requests]))

    async def letters() -> AsyncIterator[StringValue]:
        for letter in "abc":
            yield text(letter)

    async with rig.serving(join, "stream_unary") as begin:
        assert await begin(letters()) == text("abc")
        assert await begin(iter((text("d"), text("e")))) == text("de")


async def test_both_ends_read_and_write(rig: Rig) -> None:
    async def echo(requests: Any, context: Any) -> None:
        while (request := await context.read()) is not EOF:
            await context.write(request)

    async with rig.serving(echo, "stream_stream") as begin:
        call = begin()
        for word in ("one", "two"):
            await call.write(text(word))
            assert await call.read() == text(word)
        await call.done_writing()
        assert await call.read() is EOF
        with pytest.raises(CallError) as caught:
            await call.write(text("too late"))
        assert caught.value.code is Code.OK


async def test_done_writing_may_be_called_twice_and_allows_no_write(rig: Rig) -> None:
    tried = asyncio.Event()

    async def count(requests: Any, context: Any) -> StringValue:
        await tried.wait()
        return text(str(len([request async for request in requests])))

    async with rig.serving(count, "stream_unary") as begin:
        call = begin()
        await call.write(text("x"))
        await call.done_writing()
        await call.done_writing()
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(text("too late"))
        tried.set()
        assert await call == text("1")


async def test_a_write_to_a_refused_call_raises_its_error(rig: Rig) -> None:
    async def refuse(requests: Any, context: Any) -> None:
        await context.abort(Code.NOT_FOUND, "no such thing")

    async with rig.serving(refuse, "stream_stream") as begin:
        call = begin()
        assert await call.code() is Code.NOT_FOUND
        with pytest.raises(CallError, match="no such thing"):
            await call.write(text("x"))


async def test_cancelling_ends_the_handler_and_the_reader(rig: Rig) -> None:
    running, ended = asyncio.Event(), asyncio.Event()

    async def wait(request: Any, context: Any) -> None:
        try:
            await context.write(text("first"))
            running.set()
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with rig.serving(wait, "unary_stream") as begin:
        call, told = begin(text("")), asyncio.Event()
        call.add_done_callback(lambda _: told.set())
        await call.read()
        await running.wait()
        reading = asyncio.ensure_future(call.read())
        await asyncio.sleep(0)
        assert call.cancel()
        with pytest.raises(CallError) as caught:
            await reading
        assert caught.value.code is Code.CANCELLED
        await told.wait()
        await ended.wait()


async def test_a_task_that_is_cancelled_cancels_its_call(rig: Rig) -> None:
    async with rig.serving(never) as begin:
        call = begin(text(""))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await call
        assert await call.code() is Code.CANCELLED


async def test_the_deadline_ends_a_call(rig: Rig) -> None:
    async with rig.serving(never) as begin:
        with pytest.raises(CallError) as caught:
            await begin(text(""), timeout=0.05)
        assert caught.value.code is Code.DEADLINE_EXCEEDED


async def test_closing_the_channel_ends_its_calls(rig: Rig) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        channel = rig.channel(f"127.0.0.1:{silent.getsockname()[1]}")
        call = channel.stream_stream("/t.T/Call", StringValue.SerializeToString, StringValue.FromString)()
        waiting = [asyncio.ensure_future(each) for each in (call.write(text("x")), call.read())]
        await asyncio.sleep(0)
        await channel.close()
        for each in waiting:
            with pytest.raises(CallError) as caught:
                await asyncio.wait_for(each, DEADLINE_SECONDS)
            assert caught.value.code is Code.CANCELLED


async def test_a_call_to_nobody_was_not_sent(rig: Rig) -> None:
    async with rig.channel("127.0.0.1:1") as channel:
        assert not channel.is_connected
        with pytest.raises(CallError) as caught:
            await channel.unary_unary("/t.T/Call")(b"", timeout=DEADLINE_SECONDS)
        assert (caught.value.code, caught.value.details) == (Code.UNAVAILABLE, causes.REFUSED)
        assert not caught.value.sent
        with pytest.raises(ConnectionRefusedError):
            await channel.connected()


async def test_an_unknown_method(rig: Rig) -> None:
    async with rig.serving(never, called="/t.T/Missing") as begin:
        with pytest.raises(CallError) as caught:
            await begin(text(""))
        assert caught.value.code is Code.UNIMPLEMENTED


async def test_a_taken_port(rig: Rig) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        rig._choose(rig._server)
        server = new_server(
            {}, keepalive=CLIENT_KEEPALIVE, calls_max=1, request_bytes_max=1, response_bytes_max=1
        )
        with pytest.raises(OSError):
            await server.start(f"127.0.0.1:{taken.getsockname()[1]}")


def test_an_unknown_engine_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENGINE_VARIABLE, "http3")
    with pytest.raises(UsageError, match="it can be grpcio or http2"):
        new_channel("127.0.0.1:1", keepalive=CLIENT_KEEPALIVE, request_bytes_max=1)
