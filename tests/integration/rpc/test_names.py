"""Resolution of host names."""

import socket

import pytest

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.native.sockets import bind
from orchestra.aio.rpc.server import RpcServer


@pytest.mark.parametrize("engine", [GRPCIO, HTTP2])
async def test_host_names_are_resolved_by_the_system(engine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENGINE_VARIABLE, engine)
    server = RpcServer()
    port = await server.start("127.0.0.1:0")
    # Only the system's resolver accepts this form of 127.0.0.1; gRPC's own would query a name server.
    async with open_channel(f"127.1:{port}") as channel:
        await channel.connected()
    await server.stop(0)


async def test_a_name_of_which_no_address_answers_has_one_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_to(monkeypatch, ("127.0.0.1", 1), ("127.0.0.2", 1))
    async with Http2Channel("twofold:1") as channel:
        with pytest.raises(ConnectionRefusedError, match="twofold:1: connection refused"):
            await channel.connected()


def resolve_to(monkeypatch: pytest.MonkeyPatch, *addresses: tuple[str, int]) -> None:
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in addresses]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)


async def test_a_silent_address_does_not_hide_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    server = RpcServer()
    port = await server.start("127.0.0.1:0")
    # The kernel does not answer for a listener whose queue is full.
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        resolve_to(monkeypatch, full.getsockname(), ("127.0.0.1", port))
        async with Http2Channel("twofold:1") as channel:
            await channel.connected()
            assert channel.is_connected
    await server.stop(0)


async def test_a_server_skips_addresses_of_other_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_to(monkeypatch, ("198.51.100.77", 0), ("127.0.0.1", 0))
    (bound,) = await bind("twofold", 0)
    with bound:
        assert bound.getsockname()[0] == "127.0.0.1"


@pytest.mark.parametrize("target", ["a..b:1", f"{'long' * 20}:1", "127.0.0.1:99999", "\0:1"])
async def test_a_call_to_an_impossible_address_fails_at_once(target: str) -> None:
    async with Http2Channel(target) as channel:
        with pytest.raises(CallError, match="unknown host name") as refused:
            await channel.unary_unary("/t.T/Call")(b"")
        assert not refused.value.sent
