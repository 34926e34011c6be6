"""A client with the addresses of several masters."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Any

import pytest

from orchestra.aio.rpc.server import RpcServer
from orchestra.base.errors import ApiError, Unavailable
from orchestra.client import Client
from orchestra.objects.kinds import wrap
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import api_v1_pb2_grpc as api_grpc
from orchestra.pb import core, meta
from tests.waiting import until

SECONDS = 30
NO_NODE = "127.0.0.1:1"
NO_LEADER = Unavailable("there is no leader", not_done=True)


class Master(api_grpc.ObjectsServicer):
    """Answers every Get, that of "slow" only when released, and each Create with the next of `answers`."""

    def __init__(self, *answers: ApiError | None) -> None:
        self.answers = list(answers)
        self.calls: list[str] = []
        self.asked = asyncio.Event()
        self.go = asyncio.Event()
        self.address = ""

    async def Get(self, request: Any, context: Any) -> Any:
        self.calls.append(request.name)
        self.asked.set()
        if request.name == "slow":
            await self.go.wait()
        return wrap(pod(request.name))

    async def Create(self, request: Any, context: Any) -> Any:
        self.calls.append("create")
        answer = self.answers.pop(0) if self.answers else None
        if answer is not None:
            raise answer
        return request.object

    async def Watch(self, request: Any, context: Any) -> AsyncGenerator[Any, None]:
        self.calls.append("watch")
        yield api.WatchResponse(resource_version="5", initial_events_end=True)
        await self.go.wait()
        event = api.WatchEvent(type=api.WatchEvent.ADDED, object=wrap(pod("web")))
        yield api.WatchResponse(events=[event], resource_version="6")


@contextlib.asynccontextmanager
async def serving(*masters: Master) -> AsyncIterator[str]:
    """Yields their addresses."""
    servers = []
    for master in masters:
        server = RpcServer()
        server.add(api.DESCRIPTOR.services_by_name["Objects"], master)
        master.address = f"127.0.0.1:{await server.start('127.0.0.1:0')}"
        servers.append(server)
    try:
        yield ",".join(master.address for master in masters)
    finally:
        for server in servers:
            await server.stop(0)


def pod(name: str) -> core.Pod:
    return core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default"))


async def test_a_masters_answer_outranks_connection_errors_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("orchestra.client.connection.ELECTION_SECONDS", 0.3)
    refusing = Master(*[NO_LEADER] * 100)
    async with serving(refusing) as address, Client(f"{address},{NO_NODE}", retry_seconds=0.3) as client:
        with pytest.raises(Unavailable, match="there is no leader"):
            await client.create(pod("web"))


async def test_a_failed_call_does_not_end_others_on_the_same_channel() -> None:
    one, two = Master(NO_LEADER), Master()
    async with serving(one, two) as addresses, asyncio.timeout(SECONDS), Client(addresses) as client:
        slow = asyncio.create_task(client.get("pods", "default", "slow"))
        await one.asked.wait()
        watch = client.watch("pods", bookmarks=True)
        await anext(watch)
        await client.create(pod("web"))
        assert (one.calls, two.calls) == (["slow", "watch", "create"], ["create"])
        # New calls go to the other master; those under way end where they began.
        await client.get("pods", "default", "quick")
        assert two.calls == ["create", "quick"]
        one.go.set()
        assert (await slow).metadata.name == "slow"
        assert (await anext(watch)).obj.metadata.name == "web"
        watch.close()
        connection = client._connection
        assert len(connection._retired) <= 1
        await until(lambda: not connection._retired)


async def test_an_unreachable_address_causes_no_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    # Longer than the call's time, so that any back-off would fail it.
    monkeypatch.setattr("orchestra.client.connection.BACKOFF_MS_MIN", 10 * SECONDS * 1000)
    monkeypatch.setattr("orchestra.client.connection.BACKOFF_MS_MAX", 10 * SECONDS * 1000)
    one = Master()
    addresses = f"{NO_NODE},{NO_NODE}"
    async with serving(one) as address, Client(f"{addresses},{address}", retry_seconds=SECONDS) as client:
        await client.create(pod("web"))
    assert one.calls == ["create"]


async def test_a_write_that_certainly_had_no_effect_is_retried() -> None:
    one, two = Master(NO_LEADER, NO_LEADER), Master(NO_LEADER)
    async with serving(one, two) as addresses, Client(addresses, retry_seconds=0.01) as client:
        assert (await client.create(pod("web"))).metadata.name == "web"
    assert len(one.calls) + len(two.calls) == 4


async def test_a_write_with_an_unknown_outcome_is_not_retried() -> None:
    one, two = Master(Unavailable("whether it is kept is not known")), Master()
    async with serving(one, two) as addresses, Client(addresses) as client:
        with pytest.raises(Unavailable, match="not known"):
            await client.create(pod("web"))
    assert (one.calls, two.calls) == (["create"], [])


async def test_a_call_fails_soon_when_all_masters_are_down(monkeypatch: pytest.MonkeyPatch) -> None:
    # That would take as long as an election may.
    monkeypatch.setattr("orchestra.client.connection.ELECTION_SECONDS", 10 * SECONDS)
    async with asyncio.timeout(SECONDS), Client(f"{NO_NODE},127.0.0.1:2", retry_seconds=0.1) as client:
        with pytest.raises(Unavailable, match="cannot reach"):
            await client.get("pods", "default", "web", timeout=10 * SECONDS)


@contextlib.asynccontextmanager
async def silent() -> AsyncIterator[str]:
    """An address that accepts connections and never answers, like a machine that lost power."""
    gone = asyncio.Event()

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await gone.wait()
        writer.close()

    server = await asyncio.start_server(connected, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        gone.set()
        server.close()
        await server.wait_closed()


async def test_a_silent_master_does_not_delay_the_others() -> None:
    one = Master()
    async with silent() as off, serving(one) as on, Client(f"{off},{on}", retry_seconds=0.01) as client:
        async with asyncio.timeout(SECONDS):
            calls = (
                client.create(pod("web")),
                client.get("pods", "default", "web"),
                client.get("pods", "default", "db"),
            )
            await asyncio.gather(*calls)
            assert client._connection._endpoint is not None
            assert client._connection._endpoint.address == on
            watch = client.watch("pods", bookmarks=True)
            await anext(watch)
            watch.close()


async def test_a_call_ends_in_time_while_every_master_is_silent() -> None:
    async with silent() as one, silent() as two, Client(f"{one},{two}") as client:
        with pytest.raises(Unavailable, match="cannot reach any master"):
            await client.get("pods", "default", "web", timeout=0.3)


@pytest.mark.parametrize("method", ["watch", "logs"])
async def test_closing_a_stream_ends_an_iteration_that_waits_for_a_master(method: str) -> None:
    with socket.socket() as first, socket.socket() as second:
        # Their ports refuse connections, because the sockets do not listen.
        first.bind(("127.0.0.1", 0))
        second.bind(("127.0.0.1", 0))
        target = ",".join(f"127.0.0.1:{each.getsockname()[1]}" for each in (first, second))
        async with Client(target, retry_seconds=SECONDS) as client:
            stream = client.watch("pods") if method == "watch" else client.logs("default", "web")
            reading = asyncio.ensure_future(anext(stream, None))
            await asyncio.sleep(0)
            stream.close()
            assert await asyncio.wait_for(reading, SECONDS / 6) is None
