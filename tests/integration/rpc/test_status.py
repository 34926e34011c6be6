"""ApiErrors over a real connection, and the explanation of gRPC's errors."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio
import pytest
from google.protobuf.wrappers_pb2 import BytesValue, StringValue
from google.rpc import error_details_pb2

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.channel import check_address, open_channel
from orchestra.aio.rpc.contract import CallError, Channel
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.grpcio.errors import plain_cause
from orchestra.aio.rpc.limits import REQUEST_BYTES_MAX
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.server import ListenError, RpcServer
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error, to_status
from orchestra.base.errors import (
    API_ERRORS,
    ApiError,
    BadRequest,
    Conflict,
    DeadlineExceeded,
    InternalError,
    Invalid,
    NotSupported,
    OrchestraError,
    TooManyRequests,
    Unavailable,
    UsageError,
    Violation,
    invalid,
)
from tests.integration.rpc.services import service
from tests.waiting import DEADLINE_SECONDS

SERVICE = service("orchestra.test.T", unary="Call", download="Stream")
UPLOADS = service("orchestra.test.U", upload="Upload")
VIOLATIONS = (
    Violation("spec.replicas", "must be at least 0, not -1"),
    Violation("spec.selector", "is required", "FieldValueRequired"),
    Violation("", "größer als erlaubt", "FieldValueTooLong"),
)


@pytest.fixture(autouse=True, params=[GRPCIO, HTTP2])
def engine(request: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENGINE_VARIABLE, request.param)


class StoreTrouble(OrchestraError):
    """An exception that is no ApiError."""


class Service:
    """A service with a unary and a streaming method, which tests define."""

    def __init__(self, behave: Callable[[], Any]) -> None:
        self.behave = behave
        self.opened = asyncio.Event()
        self.closed = asyncio.Event()

    async def Call(self, request: StringValue, context: Any) -> StringValue:
        return StringValue(value=await self.behave())

    async def Stream(self, request: StringValue, context: Any) -> AsyncIterator[StringValue]:
        try:
            yield StringValue(value="first")
            self.opened.set()
            yield StringValue(value=await self.behave())
        finally:
            self.closed.set()


class Caller:
    """A client of the service that returns ApiErrors."""

    def __init__(self, channel: Channel, target: str) -> None:
        made = stub(channel, SERVICE)
        self.call_raw, self.stream_raw = made.Call, made.Stream
        self.missing_raw = channel.unary_unary("/orchestra.test.T/Missing", StringValue.SerializeToString)
        self.target = target

    async def error(self, raw: Any, request: Any = None, timeout: float = 10) -> ApiError:
        with pytest.raises(CallError) as caught:
            await raw(request or StringValue(), timeout=timeout)
        return from_call_error(caught.value, self.target)


@asynccontextmanager
async def serving(behave: Callable[[], Any]) -> AsyncIterator[tuple[Service, Caller, RpcServer]]:
    server, service = (
        RpcServer(translate={StoreTrouble: lambda error: Unavailable(str(error))}),
        Service(behave),
    )
    server.add(SERVICE, service)
    port = await server.start("127.0.0.1:0")
    target = f"127.0.0.1:{port}"
    try:
        async with open_channel(target) as channel:
            yield service, Caller(channel, target), server
    finally:
        await server.stop(0)


def raising(error: BaseException) -> Callable[[], Any]:
    async def behave() -> str:
        raise error

    return behave


async def waiting() -> str:
    await asyncio.Event().wait()
    return ""


@pytest.mark.parametrize("cls", API_ERRORS, ids=lambda cls: cls.reason)
async def test_every_api_error_survives_the_wire(cls: type[ApiError]) -> None:
    sent = cls("pods “web” 100 % broken", kind="pods", name="web", violations=VIOLATIONS, retry_after_ms=1500)
    async with serving(raising(sent)) as (_, caller, _):
        got = await caller.error(caller.call_raw)
    assert type(got) is cls
    assert (got.message, got.kind, got.name, got.violations, got.retry_after_ms) == (
        sent.message, sent.kind, sent.name, sent.violations, sent.retry_after_ms,
    )  # fmt: skip


async def test_an_error_after_the_first_message_of_a_stream() -> None:
    async with serving(raising(invalid("Pod", "web", VIOLATIONS[:1]))) as (service, caller, _):
        call = caller.stream_raw(StringValue())
        assert (await call.read()).value == "first"
        with pytest.raises(CallError) as caught:
            await call.read()
        assert isinstance(from_call_error(caught.value), Invalid)
        await asyncio.wait_for(service.closed.wait(), DEADLINE_SECONDS)


def test_the_details_are_google_rpc_messages() -> None:
    status = to_status(Invalid("bad", kind="Pod", name="web", violations=VIOLATIONS, retry_after_ms=2500))
    info, bad, retry = (
        error_details_pb2.ErrorInfo(),
        error_details_pb2.BadRequest(),
        error_details_pb2.RetryInfo(),
    )
    for packed in status.details:
        for part in (info, bad, retry):
            packed.Unpack(part)
    assert (info.reason, info.domain, dict(info.metadata)) == (
        "Invalid",
        "orchestra",
        {"kind": "Pod", "name": "web"},
    )
    assert [(v.field, v.description, v.reason) for v in bad.field_violations] == [
        (v.path, v.message, v.reason) for v in VIOLATIONS
    ]
    assert retry.retry_delay.ToMilliseconds() == 2500


async def test_hundreds_of_violations_all_arrive() -> None:
    many = [
        Violation(f"spec.containers[{n}].comand", 'unknown field, did you mean "command"?')
        for n in range(700)
    ]
    sent = invalid("Pod", "web", many)
    async with serving(raising(sent)) as (_, caller, _):
        got = await caller.error(caller.call_raw)
    assert got.violations == tuple(many)
    assert got.message == sent.message


@pytest.mark.parametrize("character", ["x", "\N{ROCKET}"], ids=["one byte", "four bytes"])
async def test_violations_beyond_the_limit_are_left_out(character: str) -> None:
    many = [Violation(f"field{n}", character * 500) for n in range(2000)]
    async with serving(raising(invalid("Pod", "web", many))) as (_, caller, _):
        got = await caller.error(caller.call_raw)
    assert isinstance(got, Invalid)
    assert 50 < len(got.violations) < 2000


async def test_an_internal_error_does_not_reveal_its_cause(caplog: pytest.LogCaptureFixture) -> None:
    async with serving(raising(KeyError("secret"))) as (_, caller, _):
        got = await caller.error(caller.call_raw)
    assert isinstance(got, InternalError)
    assert "secret" not in got.message
    assert "see the master's log" in got.message
    assert any(record.exc_info for record in caplog.records)


async def test_other_exceptions_are_translated() -> None:
    async with serving(raising(StoreTrouble("the store is starting"))) as (_, caller, _):
        got = await caller.error(caller.call_raw)
    assert isinstance(got, Unavailable)
    assert got.message == "the store is starting"


async def test_the_callers_deadline_is_kept() -> None:
    async with serving(waiting) as (_, caller, _):
        got = await caller.error(caller.call_raw, timeout=0.05)
    assert isinstance(got, DeadlineExceeded)
    assert "may or may not" in got.message


async def test_a_cancelled_stream_is_closed_on_the_server() -> None:
    async with serving(waiting) as (service, caller, _):
        call = caller.stream_raw(StringValue())
        await call.read()
        await asyncio.wait_for(service.opened.wait(), DEADLINE_SECONDS)
        call.cancel()
        await asyncio.wait_for(service.closed.wait(), DEADLINE_SECONDS)


async def test_stopping_ends_streams_with_unavailable() -> None:
    async with serving(waiting) as (service, caller, server):
        call = caller.stream_raw(StringValue())
        await call.read()
        await asyncio.wait_for(service.opened.wait(), DEADLINE_SECONDS)
        await asyncio.wait_for(server.stop(grace_seconds=1000), DEADLINE_SECONDS)
        with pytest.raises(CallError) as caught:
            await call.read()
        got = from_call_error(caught.value)
        assert isinstance(got, Unavailable)
        assert "stopping" in got.message
        assert service.closed.is_set()


async def test_the_error_without_a_server_names_the_address() -> None:
    target = "127.0.0.1:1"
    async with open_channel(target) as channel:
        caller = Caller(channel, target)
        with pytest.raises(CallError) as caught:
            await caller.call_raw(StringValue(), timeout=DEADLINE_SECONDS)
    assert not caught.value.sent
    got = from_call_error(caught.value, target)
    assert isinstance(got, Unavailable)
    assert got.message == "cannot reach the master at 127.0.0.1:1: is it running?"


async def test_the_error_without_any_server_names_all_addresses() -> None:
    async with open_channel("127.0.0.1:1") as channel:
        with pytest.raises(CallError) as caught:
            await Caller(channel, "127.0.0.1:1").call_raw(StringValue(), timeout=DEADLINE_SECONDS)
    got = from_call_error(caught.value, "127.0.0.1:1,127.0.0.1:2")
    assert got.message == "cannot reach any master at 127.0.0.1:1,127.0.0.1:2: do they run?"
    assert caught.value.details == causes.REFUSED


@pytest.mark.parametrize(
    ("said", "words"),
    [
        ("Stream removed (Socket closed)", "connection closed"),
        ("Stream removed (recvmsg:Connection reset by peer (104))", "connection closed"),
        ("ping timeout", "it does not answer any more"),
        ("failed to connect to all addresses; last error: UNKNOWN: ipv4:10.0.0.1:1: No route to host",
         "no route to host"),
        ("errors resolving m1.lan:7070: [field:hostname lookup error:Address lookup failed for m1.lan:7070]",
         "unknown host name"),
        ("something else", "something else"),
        ("etcdserver: request timed out", "etcdserver: request timed out"),
    ],
)  # fmt: skip
def test_the_c_cores_messages_are_shortened(said: str, words: str) -> None:
    assert plain_cause(said) == words


async def test_an_error_from_the_server_was_sent() -> None:
    async with serving(raising(Unavailable("the store is full"))) as (_, caller, _):
        with pytest.raises(CallError) as caught:
            await caller.call_raw(StringValue())
    assert caught.value.sent


async def test_an_unknown_method_is_not_supported() -> None:
    async with serving(waiting) as (_, caller, _):
        got = await caller.error(caller.missing_raw)
    assert isinstance(got, NotSupported)


async def test_an_oversize_request_is_refused_by_the_client() -> None:
    async with serving(waiting) as (_, caller, _):
        got = await caller.error(caller.call_raw, StringValue(value="x" * (REQUEST_BYTES_MAX + 1)))
    assert isinstance(got, BadRequest)
    assert "larger than the limit" in got.message


async def test_an_oversize_request_is_refused_by_the_server() -> None:
    async with serving(waiting) as (_, caller, _), grpc.aio.insecure_channel(caller.target) as careless:
        raw = careless.unary_unary(
            "/orchestra.test.T/Call",
            request_serializer=BytesValue.SerializeToString,
            response_deserializer=StringValue.FromString,
        )
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await raw(BytesValue(value=b"x" * (REQUEST_BYTES_MAX + 1)), timeout=DEADLINE_SECONDS)
    assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_calls_beyond_the_limit_are_refused() -> None:
    server, service = RpcServer(calls_max=1), Service(waiting)
    server.add(SERVICE, service)
    port = await server.start("127.0.0.1:0")
    try:
        async with open_channel(f"127.0.0.1:{port}") as channel:
            caller = Caller(channel, f"127.0.0.1:{port}")
            call = caller.stream_raw(StringValue())
            await call.read()
            assert isinstance(await caller.error(caller.call_raw), TooManyRequests)
    finally:
        await server.stop(0)


async def test_a_taken_port_raises_listen_error() -> None:
    async with serving(waiting) as (_, caller, _):
        with pytest.raises(ListenError, match=f"cannot listen on {caller.target}"):
            await RpcServer().start(caller.target)


@pytest.mark.parametrize("address", ["", "host", ":1", "host:", "host:port", "host:70000", "http://host:1"])
def test_invalid_addresses(address: str) -> None:
    with pytest.raises(UsageError, match="HOST:PORT"):
        check_address(address)


@pytest.mark.parametrize("address", ["host:1", "127.0.0.1:7600", "[::1]:7600", "unix:/tmp/x"])
def test_valid_addresses(address: str) -> None:
    assert check_address(address) == address


@pytest.mark.parametrize("not_done", [True, False])
async def test_not_done_survives_the_wire(not_done: bool) -> None:
    async with serving(raising(Unavailable("no leader", not_done=not_done))) as (_, caller, _):
        assert (await caller.error(caller.call_raw)).not_done is not_done


async def test_an_error_about_a_huge_name_arrives() -> None:
    async with serving(raising(Conflict("changed", kind="Pod", name="x" * 300_000))) as (_, caller, _):
        assert isinstance(await caller.error(caller.call_raw), Conflict)


async def test_a_successful_client_streaming_call_is_counted() -> None:
    class Uploads:
        async def Upload(self, requests: AsyncIterator[StringValue], context: Any) -> StringValue:
            return StringValue(value="".join([each.value async for each in requests]))

    server = RpcServer()
    server.add(UPLOADS, Uploads())
    port = await server.start("127.0.0.1:0")
    try:
        async with open_channel(f"127.0.0.1:{port}") as channel:
            call = stub(channel, UPLOADS).Upload()
            await call.write(StringValue(value="a"))
            await call.done_writing()
            assert (await call).value == "a"
    finally:
        await server.stop(0)
    assert server.handled == {("orchestra.test.U", "Upload", "OK"): 1}


async def test_a_closed_channel_does_not_connect() -> None:
    async with serving(raising(InternalError("unused"))) as (_, caller, _):
        channel = Http2Channel(caller.target)
        await channel.close()
        with pytest.raises(ConnectionRefusedError, match="closed"):
            await channel.connected()
