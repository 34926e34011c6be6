"""A master keeps the streams of a user's program that pauses, and still finds dead peers, on both engines."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.http2.grpc.headers import fixed_request_block
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO, HTTP2
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, USER_KEEPALIVE
from orchestra.linux.socket_filter import RETURN, attach_filter
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from tests.integration.api_master import serving
from tests.waiting import until

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
END_STREAM, END_HEADERS, ACK = 1, 4, 1


def stopped_caller(port: int, path: str, request: bytes | None) -> socket.socket:
    """Opens a call and then reads nothing, like a program that is stopped. Its kernel still acknowledges."""
    caller = socket.create_connection(("127.0.0.1", port))
    sent = PREFACE + frames.frame(frames.SETTINGS, 0, 0, b"") + frames.frame(frames.SETTINGS, ACK, 0, b"")
    sent += frames.frame(frames.HEADERS, END_HEADERS, 1, fixed_request_block(path, "master", b"http", "test"))
    if request is not None:
        sent += frames.frame(frames.DATA, END_STREAM, 1, b"\0" + len(request).to_bytes(4) + request)
    caller.sendall(sent)
    return caller


def is_connected(caller: socket.socket) -> bool:
    """Whether the state of the TCP connection is ESTABLISHED."""
    return caller.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == b"\x01"


@pytest.mark.parametrize("engine", [HTTP2, GRPCIO])
async def test_only_agents_and_dead_machines_are_disconnected(engine, monkeypatch):
    monkeypatch.setenv(ENGINE_VARIABLE, engine)
    # A user's timeout is the shorter one here, so that it has passed by the time the agent is disconnected.
    for_users = USER_KEEPALIVE._replace(interval_ms=50, timeout_ms=100)
    for_agents = SESSION_KEEPALIVE._replace(interval_ms=100, timeout_ms=600)
    monkeypatch.setattr("orchestra.api.grpc.server.USER_KEEPALIVE", for_users)
    watch = "/orchestra.api.v1.Objects/Watch", api.WatchRequest(kind=api.CONFIG_MAP).SerializeToString()
    async with serving(keepalive=for_agents) as master:
        with ExitStack() as stack:
            paused = stack.enter_context(stopped_caller(master.port, *watch))
            dead = stack.enter_context(stopped_caller(master.port, *watch))
            await until(lambda: master.server.objects.watches == 2)
            # From now on its kernel drops every segment, as if the machine had lost its power.
            attach_filter(dead, [(RETURN, 0, 0, 0)])
            await master.client.create(core.ConfigMap(metadata={"name": "a", "namespace": "default"}))
            await until(lambda: master.server.objects.watches == 1)

            session = "/orchestra.agent.v1.Agents/Session"
            agent = stack.enter_context(stopped_caller(master.port, session, None))
            began = asyncio.get_running_loop().time()
            await until(lambda: not is_connected(agent))
            assert asyncio.get_running_loop().time() - began >= for_agents.timeout_ms / 1000
            assert (is_connected(paused), master.server.objects.watches) == (True, 1)


async def test_an_agent_is_found_sooner_than_a_user_would_be_pinged(monkeypatch):
    monkeypatch.setattr(
        "orchestra.api.grpc.server.USER_KEEPALIVE", USER_KEEPALIVE._replace(interval_ms=3_600_000)
    )
    for engine in (HTTP2, GRPCIO):
        monkeypatch.setenv(ENGINE_VARIABLE, engine)
        async with serving(keepalive=SESSION_KEEPALIVE._replace(interval_ms=50, timeout_ms=100)) as master:
            with stopped_caller(master.port, "/orchestra.agent.v1.Agents/Session", None) as agent:
                await until(lambda agent=agent: not is_connected(agent))


async def test_a_slow_agent_gets_the_longer_ping_timeout(monkeypatch):
    monkeypatch.setenv(ENGINE_VARIABLE, HTTP2)
    brief = SESSION_KEEPALIVE._replace(interval_ms=20, timeout_ms=20)
    async with serving(keepalive=brief, node_ping_timeout_ms=800) as master:
        began = asyncio.get_running_loop().time()
        with stopped_caller(master.port, "/orchestra.agent.v1.Agents/Session", None) as agent:
            await until(lambda: not is_connected(agent))
        assert asyncio.get_running_loop().time() - began >= 0.8
